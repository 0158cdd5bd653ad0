package lease

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"lockd/lease/leasepb"
)

// smallGroup applies commands with a small quota.
type smallGroup struct {
	*State
	quota int64
}

func newSmallGroup(leases, locksEach int) smallGroup {
	return smallGroup{State: loaded(leases, locksEach), quota: 20_000}
}

// apply applies a command with a key, or without one if key is "".
func (g smallGroup) apply(key string, cmd *leasepb.Command) *leasepb.Result {
	cmd = proto.CloneOf(cmd)
	cmd.MaxGroupBytes = g.quota
	if hash := hashOfKey(key); key != "" {
		cmd.Key = &leasepb.IdempotencyKey{Hash: hash[:], BodyHash: hash[:]}
	}
	return proto.CloneOf(g.Apply(1, 1, cmd).Result)
}

func hashOfKey(key string) KeyHash { return partKey(KeyHash{}, ID{}, HashNamespace(key)) }

// repeatUntilRefused sends a command with new keys, and returns the refusal.
func (g smallGroup) repeatUntilRefused(t *testing.T, prefix string, cmd *leasepb.Command) *leasepb.Result {
	t.Helper()
	for n := range 1000 {
		if r := g.apply(fmt.Sprint(prefix, n), cmd); r.Code != leasepb.Code_OK && r.Code != leasepb.Code_WITHDRAWN {
			return r
		}
	}
	t.Fatalf("%v is never refused: %+v", cmd, g.Stats())
	return nil
}

func (g smallGroup) fillBudget(t *testing.T) {
	t.Helper()
	requireFullOfKeys(t, g.repeatUntilRefused(t, "budget", createCommand(numberedLease(0))))
}

func (g smallGroup) fillSpare(t *testing.T) {
	t.Helper()
	requireFullOfKeys(t, g.repeatUntilRefused(t, "spare", forceCommand("free")))
}

func requireFullOfKeys(t *testing.T, r *leasepb.Result) {
	t.Helper()
	if r.Code != leasepb.Code_GROUP_FULL || !strings.Contains(r.Detail, "idempotency keys") {
		t.Fatalf("%v, want the refusal of a group that is full of keys", r)
	}
}

func forceCommand(lock string) *leasepb.Command {
	force := &leasepb.ForceRelease{Lock: &leasepb.LockRef{Namespace: "jobs", Lock: lock}, LockDelayMs: new(int64(0))}
	return &leasepb.Command{Op: &leasepb.Command_ForceRelease{ForceRelease: force}}
}

// multiRelease releases locks of the first lease. A part has the number 1.
func multiRelease(step leasepb.ReleaseStep, locks ...string) *leasepb.Command {
	id := numberedLease(0)
	release := &leasepb.Release{Lease: id[:], Multi: true, Step: step}
	for _, lock := range locks {
		release.Locks = append(release.Locks, &leasepb.ReleaseRef{Namespace: "jobs", Lock: lock})
	}
	if step == leasepb.ReleaseStep_RELEASE_STEP_PART {
		release.ReleaseNumber, release.Namespaces = 1, []string{"jobs"}
	}
	return &leasepb.Command{Op: &leasepb.Command_Release{Release: release}}
}

// Clients send a key with every release. A table with the greatest number of keys must not refuse it.
func TestR8FullTableAllowsARelease(t *testing.T) {
	s, id := loaded(1, 0), numberedLease(0)
	s.Apply(1, 1, acquireCommand(id, "x", 0))
	for n := range maxRememberedKeys {
		var hash KeyHash
		binary.BigEndian.PutUint64(hash[:], uint64(n))
		s.keyRecords.Load(&keyRecord{hash: hash, state: keyDone, replayRule: replayAlways, index: 1})
	}
	if r := (smallGroup{State: s}).apply("release", releaseCommand(id, "x")); r.Code != leasepb.Code_OK {
		t.Errorf("the release gets %v", r)
	}
}

func TestR8KeysLeaveTheRoomForLocks(t *testing.T) {
	g, id := newSmallGroup(1, 0), numberedLease(0)
	before := g.Stats().Bytes
	g.fillBudget(t)
	g.fillSpare(t)
	requireFullOfKeys(t, g.apply("new", acquireCommand(id, "x", 0)))
	if stats := g.Stats(); stats.Bytes != before || stats.KeyBytes < g.quota*3/2 || stats.KeyBytes > g.quota*3/2+2*keyBytes {
		t.Errorf("%+v", stats)
	}
	for n := 0; g.Stats().Bytes < g.quota-keyBytes; n++ {
		if r := g.apply("", acquireCommand(id, fmt.Sprint(n), 0)); r.Code != leasepb.Code_OK {
			t.Fatalf("lock %d: %v", n, r)
		}
	}
}

// A node that is full of locks lowers only the room for locks, and one that is full of keys only their budget.
func TestR8FullNodeLowersOneBudget(t *testing.T) {
	g, id := newSmallGroup(1, 0), numberedLease(0)
	g.fillBudget(t)

	cmd := acquireCommand(id, "x", 0)
	cmd.MaxKeyBytes = 2 * g.quota
	if r := (smallGroup{g.State, 2000}).apply("x", cmd); r.Code != leasepb.Code_OK {
		t.Errorf("with little room for locks: %v", r)
	}
	cmd = acquireCommand(id, "y", 0)
	cmd.MaxKeyBytes, cmd.NodeFullOfKeys = 1, "n1"
	if r := g.apply("y", cmd); r.Code != leasepb.Code_GROUP_FULL || !strings.Contains(r.Detail, "max-node-bytes on node n1") {
		t.Errorf("with a key: %v", r)
	}
	if r := g.apply("", cmd); r.Code != leasepb.Code_OK {
		t.Errorf("without a key: %v", r)
	}
}

// Each kind of release succeeds in a group without any room, and its late copy does not end a newer grant.
func TestR8ReleaseNeedsNoRoom(t *testing.T) {
	id, withdrawal := numberedLease(0), acquireCommand(numberedLease(0), "x", 0)
	MakeWithdrawal(withdrawal.GetAcquire())
	for name, release := range map[string]*leasepb.Command{
		"single":     releaseCommand(id, "x"),
		"multi":      multiRelease(leasepb.ReleaseStep_RELEASE_STEP_NONE, "not held", "x"),
		"all":        multiRelease(leasepb.ReleaseStep_RELEASE_STEP_NONE),
		"begin":      multiRelease(leasepb.ReleaseStep_RELEASE_STEP_BEGIN, "x", "not held"),
		"part":       multiRelease(leasepb.ReleaseStep_RELEASE_STEP_PART, "x", "not held"),
		"revocation": {Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: id[:]}}},
		"forced":     forceCommand("x"),
		"withdrawal": withdrawal,
	} {
		t.Run(name, func(t *testing.T) {
			g, key := newSmallGroup(1, 0), "release"
			if release == withdrawal {
				key = "acquire"
			}
			g.apply("acquire", acquireCommand(id, "x", 0))
			g.fillBudget(t)
			g.fillSpare(t)
			full := smallGroup{g.State, 1}
			first := full.apply(key, release)
			if g.Stats().HeldLocks != 0 {
				t.Fatalf("the lock is still held: %v", first)
			}
			if named := len(release.GetRelease().GetLocks()); named == 2 && len(first.NotHeld) != 1 {
				t.Errorf("%v, want one lock that is not held", first)
			}

			restored, err := DecodeSnapshot(bytes.NewReader(encode(t, g.Snapshot())))
			if err != nil || restored.Stats() != g.Stats() {
				t.Fatalf("the snapshot differs: %v", err)
			}
			roomy := smallGroup{State: restored}
			roomy.apply("", createCommand(id))
			roomy.apply("", acquireCommand(id, "x", 0))
			if late := roomy.apply(key, release); !proto.Equal(late, first) || restored.Stats().HeldLocks != 1 {
				t.Errorf("the late copy gets %v, and the first %v; %d locks are held", late, first, restored.Stats().HeldLocks)
			}
		})
	}
}

// A part that finds nothing is remembered in the spare. Without room there it is refused, and never applied unprotected.
func TestR8ReleaseThatEndsNothingUsesTheSpare(t *testing.T) {
	g, id := newSmallGroup(1, 0), numberedLease(0)
	part := multiRelease(leasepb.ReleaseStep_RELEASE_STEP_PART, "x")
	g.fillBudget(t)
	if r := g.apply("release", part); r.Code != leasepb.Code_OK || len(r.NotHeld) != 1 {
		t.Fatal(r)
	}
	requireFullOfKeys(t, g.repeatUntilRefused(t, "part", part))
	g.apply("", acquireCommand(id, "x", 0))
	if r := g.apply("release", part); r.Code != leasepb.Code_OK || g.Stats().HeldLocks != 1 {
		t.Errorf("the late copy gets %v", r)
	}
}

// Requests that no budget refuses directly must not grow a group without bound either.
func TestR8NoPatternOutgrowsTheBudgets(t *testing.T) {
	id, withdrawal := numberedLease(0), acquireCommand(numberedLease(0), "x", 0)
	MakeWithdrawal(withdrawal.GetAcquire())
	names := []string{"x"}
	for n := range 10 {
		names = append(names, fmt.Sprintf("%0100d", n))
	}
	remote := multiRelease(leasepb.ReleaseStep_RELEASE_STEP_BEGIN, "x")
	remote.GetRelease().Locks[0].Namespace = "far"
	for name, keyed := range map[string]*leasepb.Command{
		"releases":                 releaseCommand(id, "x"),
		"releases with long lists": multiRelease(leasepb.ReleaseStep_RELEASE_STEP_NONE, names...),
		"withdrawals":              withdrawal,
		"releases elsewhere":       remote,
		"empty parts":              multiRelease(leasepb.ReleaseStep_RELEASE_STEP_PART, "y"),
		"forced releases":          forceCommand("y"),
	} {
		g := smallGroup{State: atHome(), quota: 20_000}
		for n := range 1000 {
			g.apply("", acquireCommand(id, "x", 0))
			g.apply(fmt.Sprint(n), keyed)
		}
		if stats := g.Stats(); stats.KeyBytes < g.quota || stats.Bytes+stats.KeyBytes > 2*g.quota+lockEntryBytes {
			t.Errorf("%s: %+v", name, stats)
		}
	}
}

// The locks that a release names in vain have no room reserved.
func TestR8KeyOfAReleaseFitsIntoTheRoomOfItsLock(t *testing.T) {
	g := newSmallGroup(1, 2)
	g.fillBudget(t)
	before := g.Stats()
	g.apply("release", multiRelease(leasepb.ReleaseStep_RELEASE_STEP_NONE, "lock-0000000", strings.Repeat("x", 500)))
	if after := g.Stats(); after.HeldLocks != 1 || after.Bytes+after.KeyBytes > before.Bytes+before.KeyBytes {
		t.Errorf("%+v, and before %+v", after, before)
	}
}

// Replicas of format 5 count keys among the locks, and so must all that replay their log.
func TestR8EarlierFormatCountsKeysAmongLocks(t *testing.T) {
	g, claim, id := smallGroup{State: New(), quota: 20_000}, ownAll(), numberedLease(0)
	claim.Format = uint64(oldKeysAmongLocks)
	g.Apply(1, 1, claim)
	g.apply("", createCommand(id))
	before := g.Stats().Bytes
	g.apply("acquire", acquireCommand(id, "x", 0))
	g.apply("release", releaseCommand(id, "x"))
	if stats := g.Stats(); stats.Bytes != before+1000 || stats.KeyBytes != 0 {
		t.Errorf("%+v, and %d bytes before", stats, before)
	}
}

// commandsBeyondTheKeyBudget leave a key in the spare, a key without the locks that were not held, and a refusal.
func commandsBeyondTheKeyBudget() []*leasepb.Command {
	id := numberedLease(0)
	keyed := []*leasepb.Command{
		forceCommand("free"), multiRelease(leasepb.ReleaseStep_RELEASE_STEP_NONE, "beyond", "not held"),
		acquireCommand(id, "refused", 0),
	}
	for i, cmd := range keyed {
		hash := hashOfKey(fmt.Sprint(i))
		cmd.MaxKeyBytes, cmd.Key = 2*keyBytes, &leasepb.IdempotencyKey{Hash: hash[:], BodyHash: hash[:]}
		cmd.KeyReserveIsFull = true
	}
	return append([]*leasepb.Command{createCommand(id), acquireCommand(id, "beyond", 0)}, keyed...)
}

// These sizes decide which request a full table refuses, so all releases of a format must agree on them.
func TestSizeOfAKeyCountsItsNames(t *testing.T) {
	name := lockName{namespace: "jobs", lock: "nightly"}
	for what, c := range map[string]struct {
		key  keyRecord
		want int64
	}{
		"a grant":            {keyRecord{lockEntries: []*lockEntry{{lock: name, owner: "ann"}}}, keyEntryBytes + 14},
		"a lock not held":    {keyRecord{notHeldLocks: []lockName{name}}, 13},
		"a remote namespace": {keyRecord{remoteNamespaces: []string{"far"}}, 4},
	} {
		if got := c.key.sizes().bytes - keyBytes; got != c.want {
			t.Errorf("%s adds %d bytes, want %d", what, got, c.want)
		}
	}
}
