package lease

import (
	"reflect"
	"testing"

	"pgregory.net/rapid"

	"lockd/lease/leasepb"
)

// keyRoomModel is the naive model of the budget for keys. It counts keys, so its tests use a budget that one key fills.
type keyRoomModel struct{ inBudget, inSpare int }

func keyRoomOf(s *State) (room keyRoomModel) {
	for k := range s.keyRecords.Scan {
		if k.isInSpare {
			room.inSpare++
		} else {
			room.inBudget++
		}
	}
	return room
}

// refuses reports whether a command with a new key is refused for lack of room.
func (room keyRoomModel) refuses(m *model, cmd *leasepb.Command) bool {
	if room.inBudget == 0 || cmd.GetRelease() != nil || cmd.GetEndLease() != nil {
		return false
	}
	force := cmd.GetForceRelease()
	if force == nil {
		return cmd.KeyReserveIsFull // the few keys of a test leave every namespace small (R36)
	}
	for _, c := range m.claims {
		if c.held && c.want.lock == lockNameOf(force.Lock) {
			return false
		}
	}
	for _, c := range m.delayed {
		if c.want.lock == lockNameOf(force.Lock) && force.LockDelayMs != nil && *force.LockDelayMs == 0 {
			return false
		}
	}
	return room.inSpare > 0
}

// With hardly any room for keys, a command either behaves as the model does without a limit, or is refused as
// keyRoomModel predicts and changes no lock (R8).
func TestPropertiesWithoutRoomForKeys(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		h := newHistory()
		for range rapid.IntRange(1, 80).Draw(t, "steps") {
			cmd := drawCommand(t, h)
			if cmd.Key != nil {
				cmd.MaxKeyBytes, cmd.KeyReserveIsFull = 2, rapid.Bool().Draw(t, "reserve is full")
			}
			isNewKey := cmd.Key != nil && h.state.keyRecord(keyHomeHash(cmd), storedHash(cmd)) == nil
			if !isNewKey || !keyRoomOf(h.state).refuses(h.model, cmd) {
				h.apply(t, cmd)
			} else if r := h.enter(t, cmd).Result; r.Code != leasepb.Code_GROUP_FULL || h.state.describe() != h.model.describe() {
				t.Fatalf("%v gets %v, and must be refused without an effect", cmd, r)
			}

			var sizes keySizes
			for k := range h.state.keyRecords.Scan {
				sizes.add(k.sizes(), indexed)
			}
			if sizes != h.state.keyRecords.keySizes {
				t.Fatalf("the keys have %+v, and their table counts %+v", sizes, h.state.keyRecords.keySizes)
			}
		}
	})
}

func TestKeyTableKeepsEveryField(t *testing.T) {
	name := lockName{namespace: "jobs", lock: "x"}
	k := &keyRecord{
		hash: KeyHash{1}, bodyHash: KeyHash{2}, homeHash: 3, replayRule: replayAlways, lease: ID{4},
		attemptID: AttemptID{Boot: 5, Number: 6}, state: keyVoid, index: 7, remainingMillis: 8,
		lockEntries: []*lockEntry{{lease: ID{4}, lock: name}, {
			lease: ID{9}, mode: modePermit, permits: 10, permitLimit: 11, lock: name, owner: "ann", token: 12,
			grantedAtMillis: -13, metadata: []metadataPair{{key: "k", value: "v"}},
		}},
		notHeldLocks: []lockName{name}, cancelled: true, lastToken: 14,
		remoteNamespaces: []string{"far"}, releaseNumber: 15, isRepeated: true, wasReplayed: true, wasForced: true, isInSpare: true,
		omitsNotHeld: true, sendCount: 16, waitMillis: 17, retention: retention{serial: 20, endsAt: 21},
		startNumber: 18, successor: &successor{lease: ID{19}, owner: "bob"},
	}
	for field, value := range reflect.ValueOf(*k).Fields() {
		if value.IsZero() {
			t.Errorf("the test does not set %s", field.Name)
		}
	}
	table := newKeyTable()
	table.Set(k)
	if got := table.Get(k.summary().keyRef); !reflect.DeepEqual(got, k) {
		t.Errorf("%+v, want %+v", got, k)
	}
	if got, _ := table.Summary(k.summary().keyRef); got != k.summary() {
		t.Errorf("%+v, want %+v", got, k.summary())
	}
}
