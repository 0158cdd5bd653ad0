package lease

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"lockd/lease/leasepb"
)

// TestProperties applies random commands to two states and to the simple model. After
// each command, the rules hold, the timers, tokens and waiting attempts reported by the
// outcomes agree with the state, and the model agrees. One of the states is sometimes
// replaced by its restored snapshot. In the end both states have the same bytes, and so
// have their snapshots.
func TestProperties(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		h := newHistory()
		h.budget(t)
		var taken []takenSnapshot
		steps := rapid.IntRange(1, 120).Draw(t, "steps")
		for range steps {
			cmd := drawCommand(t, h)
			h.apply(t, cmd)
			switch rapid.IntRange(0, 15).Draw(t, "snapshot") {
			case 0:
				taken = append(taken, takenSnapshot{snapshot: h.state.Snapshot(), want: encode(t, h.state.Snapshot())})
			case 1:
				restored, err := DecodeSnapshot(bytes.NewReader(encode(t, h.twin.Snapshot())))
				if err != nil {
					t.Fatal(err)
				}
				restored.recordBudget = h.twin.recordBudget
				h.twin = restored
			}
		}
		if !bytes.Equal(encode(t, h.state.Snapshot()), encode(t, h.twin.Snapshot())) {
			t.Fatal("one log, two states")
		}
		for _, s := range taken {
			if !bytes.Equal(encode(t, s.snapshot), s.want) {
				t.Fatal("a snapshot has changed since it was taken")
			}
		}
	})
}

// TestPropertiesBetweenPieces applies commands while earlier ones are done only in part.
// The model cannot predict the grants then, but the rules hold, and both states are
// equal.
func TestPropertiesBetweenPieces(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		h := newHistory()
		h.budget(t)
		for range rapid.IntRange(1, 120).Draw(t, "steps") {
			cmd := proceedCommand()
			if rapid.IntRange(0, 2).Draw(t, "proceeds") > 0 {
				cmd = drawCommand(t, h)
			}
			h.enter(t, cmd)
			if rapid.IntRange(0, 9).Draw(t, "restart") == 0 {
				restored, err := DecodeSnapshot(bytes.NewReader(encode(t, h.twin.Snapshot())))
				if err != nil {
					t.Fatal(err)
				}
				restored.recordBudget = h.twin.recordBudget
				h.twin = restored
			}
		}
		for n := 0; h.state.HasUnfinishedWork(); n++ {
			h.enter(t, proceedCommand())
			if n > 10_000 {
				t.Fatal("the unfinished work does not end")
			}
		}
		if !bytes.Equal(encode(t, h.state.Snapshot()), encode(t, h.twin.Snapshot())) {
			t.Fatal("one log, two states")
		}
	})
}

func proceedCommand() *leasepb.Command {
	return &leasepb.Command{Op: &leasepb.Command_ContinueUnfinished{ContinueUnfinished: &leasepb.ContinueUnfinished{}}}
}

type takenSnapshot struct {
	snapshot *Snapshot
	want     []byte
}

type failer interface {
	Fatal(args ...any)
	Fatalf(format string, args ...any)
}

func encode(t failer, s interface{ Encode(io.Writer) error }) []byte {
	var b bytes.Buffer
	if err := s.Encode(&b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// history has two states with the same log, and the reports of their outcomes.
type history struct {
	told
	twin          *State
	model         *model
	index         uint64
	attempts      uint64
	keyed         map[KeyHash]*leasepb.Command // the first command with each key
	shown         shown
	grants        grantCounts
	grantsByToken map[uint64]modelGrant
	drawLock      func(*rapid.T, lockName) *leasepb.LockRequest
}

// told is a state, with the timers, attempts and tokens that its outcomes have reported.
type told struct {
	state   *State
	timers  map[TimerID]TimerChange
	waiting map[AttemptID]bool
	tokens  map[lockName]uint64
	events  uint64 // index of the last event
}

func newTold() told {
	return told{
		state:   New(),
		timers:  make(map[TimerID]TimerChange),
		waiting: make(map[AttemptID]bool),
		tokens:  make(map[lockName]uint64),
	}
}

func newHistory() *history {
	h := &history{
		told:  newTold(),
		twin:  New(),
		model: newModel(),
		keyed: make(map[KeyHash]*leasepb.Command),
		shown: make(shown),

		grants: make(grantCounts), grantsByToken: make(map[uint64]modelGrant),
		drawLock: drawLockRequest,
	}
	h.state.Apply(1, 1, ownAll())
	h.twin.Apply(1, 1, ownAll())
	return h
}

// budget gives entries a small budget in two of three histories, so that most commands
// need several entries.
func (h *history) budget(t *rapid.T) {
	h.state.recordBudget = rapid.SampledFrom([]int{defaultRecordBudget, 2, 7}).Draw(t, "budget")
	h.twin.recordBudget = h.state.recordBudget
}

// enter applies a command to both states.
func (h *history) enter(t *rapid.T, cmd *leasepb.Command) Outcome {
	h.index++
	data, err := proto.Marshal(cmd)
	if err != nil {
		t.Fatal(err)
	}
	decoded, err := DecodeCommand(data)
	if err != nil {
		t.Fatal(err)
	}
	o := h.state.Apply(h.index, 1, cmd)
	applyToTwin, hasResult := h.twin.Apply, h.index%3 > 0
	if !hasResult {
		applyToTwin = h.twin.ApplyWithoutResult
	}
	twin := applyToTwin(h.index+1000, 1, decoded)
	if hasResult && !proto.Equal(o.Result, twin.Result) {
		t.Fatalf("%v:\n%v on one state\n%v on the other", cmd, o.Result, twin.Result)
	}
	if err := h.state.Check(); err != nil {
		t.Fatalf("after %v: %v", cmd, err)
	}
	h.follow(t, cmd, o)
	h.shown.follow(t, h.state, lockNames, cmd, o)
	if spent, most := h.state.scratch.touchedRecords, h.state.recordBudget+mostHere; spent > most {
		t.Fatalf("%v touches %d records, more than %d", cmd, spent, most)
	}
	for _, e := range o.Events {
		if e.Type == leasepb.EventType_EVENT_ACQUIRED && e.Token != e.Index {
			t.Fatalf("%v: token %d of event %d", cmd, e.Token, e.Index)
		}
		if e.Type == leasepb.EventType_EVENT_ACQUIRED {
			h.grantsByToken[e.Token] = h.grants.next(e.Lease, lockName{e.Namespace, e.Lock})
		}
	}
	if o.Result.Code == leasepb.Code_INVALID {
		t.Fatalf("%v: %s", cmd, o.Result.Detail)
	}
	return o
}

// mostHere replaces maxBudgetOverrun, because these commands have few locks and attempts.
const mostHere = 40

// apply applies a command, and repeats it until its work is complete, as the leader does.
func (h *history) apply(t *rapid.T, cmd *leasepb.Command) {
	known := cmd.Key != nil && h.state.keyRecord(keyHomeHash(cmd), storedHash(cmd)) != nil
	before := h.state.describe()
	ended := h.positionsOfLockDelays(cmd.GetEndLockDelay())
	o := h.enter(t, cmd)
	result := proto.CloneOf(o.Result)
	for more := result; more.More; {
		more = proto.CloneOf(h.enter(t, RemainingCommand(cmd, more)).Result)
	}
	for h.state.HasUnfinishedWork() {
		h.enter(t, proceedCommand())
	}
	if result.Code == leasepb.Code_RELEASE_PENDING {
		result.Code = leasepb.Code_OK
	}
	switch {
	case known && h.state.keyRecord(keyHomeHash(cmd), storedHash(cmd)) != nil && result.Code != leasepb.Code_QUEUED:
		// R8: a repeat with an idempotency key changes no lock.
		if h.state.describe() != before {
			t.Fatalf("the repeated %v changed the state", cmd)
		}
		return
	}
	applied := proto.CloneOf(cmd)
	if a := applied.GetAcquire(); a != nil && result.Code == leasepb.Code_QUEUED {
		a.Lease = result.Lease // a repeat with a key has the lease of the first request
	}
	h.model.ended, h.model.repeatsKey = ended, known
	code := h.model.apply(applied)
	if code != result.Code {
		t.Fatalf("%v: %v, by the model %v, in\n%s", cmd, result.Code, code, before)
	}
	if got, want := h.state.describe(), h.model.describe(); got != want {
		t.Fatalf("after %v:\n%sby the model\n%s", cmd, got, want)
	}
	if got, want := h.state.Stats().LockDelays, len(h.model.delayed); got != want {
		t.Fatalf("after %v: %d lock-delays, by the model %d", cmd, got, want)
	}
	if want := h.model.waiting(); !maps.Equal(h.waiting, want) {
		t.Fatalf("after %v: %v wait, by the model %v", cmd, h.waiting, want)
	}
	if cmd.GetCancel() != nil && result.Cancelled != h.model.cancelled {
		t.Fatalf("%v: cancelled %v, by the model %v", cmd, result.Cancelled, h.model.cancelled)
	}
}

// positionsOfLockDelays returns which lock-delays a command ends. The model does not know
// their indexes.
func (h *history) positionsOfLockDelays(cmd *leasepb.EndLockDelay) (all []lockDelayPosition) {
	for _, ref := range cmd.GetLocks() {
		name := lockNameOf(ref.Lock)
		ended := lockDelayPosition{lock: name, holdOf: h.grantsByToken[ref.Index]}
		for _, d := range h.state.lockRecord(name).lockDelays {
			if _, isHold := h.grantsByToken[d.index]; !isHold && d.index < ref.Index {
				ended.position++
			}
		}
		all = append(all, ended)
	}
	return all
}

// follow compares an outcome with earlier reports and with the state.
func (h *told) follow(t *rapid.T, cmd *leasepb.Command, o Outcome) {
	for _, e := range o.Events {
		if e.Index <= h.events {
			t.Fatalf("event %d after %d", e.Index, h.events)
		}
		h.events = e.Index
		name := lockName{namespace: e.Namespace, lock: e.Lock}
		if e.Type == leasepb.EventType_EVENT_ACQUIRED {
			if e.Token <= h.tokens[name] || e.Token > e.Index {
				t.Fatalf("lock %v: token %d after %d", name, e.Token, h.tokens[name]) // S2
			}
			h.tokens[name] = e.Token
		}
	}
	for name, token := range h.tokens {
		if last := h.state.Lock(name.namespace, name.lock).LastToken; last < token && h.state.ownsNamespace(name.namespace) {
			t.Fatalf("lock %v: last token %d, but %d was granted", name, last, token)
		}
	}
	for _, c := range o.Timers {
		if _, runs := h.timers[c.ID]; c.Stop && !runs {
			t.Fatalf("timer %v is stopped, and does not run", c.ID)
		}
		if c.Stop {
			delete(h.timers, c.ID)
		} else {
			h.timers[c.ID] = c
		}
	}
	checkpoint := func(id TimerID, remainingMillis int64) {
		if c, runs := h.timers[id]; runs {
			c.Remaining = milliseconds(remainingMillis)
			h.timers[id] = c
		}
	}
	for _, c := range cmd.GetCheckpointTimers().GetLeases() { // R25
		checkpoint(TimerID{Kind: TimerLease, Lease: IDFromBytes(c.Lease)}, c.RemainingMs)
	}
	for _, c := range cmd.GetCheckpointTimers().GetLockDelays() {
		ref := c.LockDelay
		checkpoint(TimerID{Kind: TimerLockDelay, Namespace: ref.Lock.Namespace, Lock: ref.Lock.Lock, Number: ref.Index}, c.RemainingMs)
	}
	for _, c := range cmd.GetCheckpointTimers().GetKeys() {
		id := TimerID{Kind: TimerIdempotencyKey, Key: KeyHash(c.Key.Hash), HomeHash: c.Key.HomeHash, Number: c.Key.Index}
		checkpoint(id, c.RemainingMs)
	}
	full := make(map[TimerID]TimerChange)
	h.state.Timers(func(c TimerChange) bool {
		full[c.ID] = c
		return true
	})
	if !maps.Equal(h.timers, full) { // R-time
		t.Fatalf("after %v: timers %v, as told %v", cmd, full, h.timers)
	}
	if found := timersOfNewLeader(h.state); !maps.Equal(found, full) {
		t.Fatalf("after %v: a new leader finds the timers %v, want %v", cmd, found, full)
	}
	if o.Result.Code == leasepb.Code_QUEUED {
		h.waiting[attemptIDOf(o.Result.Attempt)] = true
	}
	// Every queued attempt gets one result. After a resize, it can come from the entry that queued the attempt.
	for _, a := range o.AttemptResults {
		if !h.waiting[a.Attempt] {
			t.Fatalf("attempt %v is answered, and does not wait", a.Attempt)
		}
		delete(h.waiting, a.Attempt)
		if a.Result().Code == leasepb.Code_QUEUED {
			t.Fatal("QUEUED is no answer")
		}
	}
	waits := make(map[AttemptID]bool)
	h.state.WaitingAttempts(func(w WaitingAttempt) bool {
		waits[w.Attempt] = true
		return true
	})
	if !maps.Equal(h.waiting, waits) {
		t.Fatalf("after %v: %v wait, as told %v", cmd, waits, h.waiting)
	}
}

func drawCommand(t *rapid.T, h *history) *leasepb.Command {
	kind := rapid.SampledFrom([]string{
		"create", "acquire", "acquire", "acquire", "acquire", "acquire", "acquire", "release", "release", "release",
		"join", "join", "join", "cancel", "cancel", "end", "expire", "open", "open", "force", "ttl", "checkpoint", "forget", "again",
	}).Draw(t, "kind")
	id := drawLease(t)
	cmd := &leasepb.Command{AtUnixMs: int64(h.index)}
	switch kind {
	case "again":
		hash := drawKey(t)
		if first := h.keyed[hash]; first != nil {
			again := proto.CloneOf(first)
			if a := again.GetAcquire(); a != nil {
				a.Attempt = h.attempt()
			}
			return again
		}
		return &leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: id[:]}}}
	case "create":
		cmd.Op = &leasepb.Command_CreateLease{CreateLease: &leasepb.CreateLease{
			Lease: id[:], Namespace: "jobs", New: drawNewLease(t),
		}}
	case "acquire":
		a := &leasepb.Acquire{Lease: id[:], Attempt: h.attempt()}
		for _, name := range rapid.SliceOfNDistinct(rapid.SampledFrom(lockNames), 1, 3, rapid.ID[lockName]).Draw(t, "locks") {
			a.Locks = append(a.Locks, h.drawLock(t, name))
		}
		if l := a.Locks[0]; len(a.Locks) == 1 && l.Mode == modePermit && h.state.recordBudget == defaultRecordBudget {
			l.Resize = rapid.Bool().Draw(t, "resize") // with a small budget, some requests are refused later than by the model
		}
		if rapid.Bool().Draw(t, "waits") && !slices.ContainsFunc(a.Locks, func(l *leasepb.LockRequest) bool {
			return l.Namespace != a.Locks[0].Namespace // otherwise the acquire would begin a transaction
		}) {
			a.WaitMs = 5000
		}
		if a.Locks[0].Namespace == "jobs" && rapid.IntRange(0, 2).Draw(t, "one-shot") == 0 {
			a.OneShot = drawNewLease(t)
		}
		cmd.Op = &leasepb.Command_Acquire{Acquire: a}
	case "join":
		r := h.drawRequest(t)
		if r == nil {
			cmd.Op = &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: id[:]}}
			break
		}
		// A new attempt, or an earlier, the same or a later send of a waiting one.
		a := &leasepb.Acquire{Lease: r.lease[:], Attempt: h.attempt(), WaitMs: rapid.Int64Range(0, 9).Draw(t, "wait") * 1000}
		if rapid.IntRange(0, 2).Draw(t, "try") == 0 {
			a.Attempt = drawTry(t, rapid.SampledFrom(r.attempts).Draw(t, "of"))
		}
		for _, w := range rapid.Permutation(r.requestedLocks).Draw(t, "order") {
			w.resizes = false
			a.Locks = append(a.Locks, w.message())
		}
		cmd.Op = &leasepb.Command_Acquire{Acquire: a}
	case "release":
		r := &leasepb.Release{Lease: id[:], Multi: rapid.Bool().Draw(t, "multi"), Namespace: "jobs", LockDelayMs: rapid.SampledFrom([]int64{0, 0, 0, 3000}).Draw(t, "delay")}
		if !r.Multi || rapid.Bool().Draw(t, "named") {
			name := rapid.SampledFrom(lockNames).Draw(t, "lock")
			r.Locks = []*leasepb.ReleaseRef{{Namespace: name.namespace, Lock: name.lock}}
		}
		cmd.Op = &leasepb.Command_Release{Release: r}
	case "cancel":
		var waits []WaitingAttempt
		h.state.WaitingAttempts(func(w WaitingAttempt) bool {
			waits = append(waits, w)
			return true
		})
		h.state.derived.lockEntries.Scan(func(p *lockEntry) bool {
			for _, r := range p.recipients {
				if r.attemptID.Boot > 3 {
					continue // not of the three processes, but a key, which no node cancels as an attempt
				}
				waits = append(waits, WaitingAttempt{Attempt: r.attemptID, SendCount: r.sendCount, Lease: p.lease, Namespace: p.lock.namespace, Lock: p.lock.lock})
			}
			return true
		})
		w := WaitingAttempt{Lease: id, Namespace: "jobs", Lock: "x"}
		if len(waits) > 0 {
			w = rapid.SampledFrom(waits).Draw(t, "wait")
		}
		cmd.Term = 1
		cmd.Op = &leasepb.Command_Cancel{Cancel: &leasepb.Cancel{
			Lease: w.Lease[:], Lock: lockName{namespace: w.Namespace, lock: w.Lock}.lockRefMessage(),
			Attempt: drawTry(t, trackedAttempt{attemptID: w.Attempt, sendCount: w.SendCount}),
			Reason:  rapid.SampledFrom([]leasepb.CancelReason{leasepb.CancelReason_CANCEL_WAIT_OVER, leasepb.CancelReason_CANCEL_NODE_GONE}).Draw(t, "reason"),
		}}
	case "end":
		end := &leasepb.EndLease{Lease: id[:]}
		if end.Forced = rapid.Bool().Draw(t, "forced"); end.Forced {
			end.LockDelayMs = drawLockDelay(t)
		}
		cmd.Op = &leasepb.Command_EndLease{EndLease: end}
	case "ttl":
		cmd.Term = 1
		cmd.Op = &leasepb.Command_ChangeLease{ChangeLease: &leasepb.ChangeLease{Lease: id[:], TtlMs: 7000, PromisedMs: 9000}}
	case "checkpoint":
		cmd.Term = 1
		c := &leasepb.CheckpointTimers{Leases: []*leasepb.LeaseCheckpoint{{Lease: id[:], RemainingMs: rapid.Int64Range(0, 9000).Draw(t, "left")}}}
		h.state.derived.lockDelays.Scan(func(d *lockDelay) bool {
			ref := &leasepb.LockDelayRef{Lock: d.name.lockRefMessage(), Index: d.index}
			c.LockDelays = append(c.LockDelays, &leasepb.LockDelayCheckpoint{LockDelay: ref, RemainingMs: 1000})
			return true
		})
		for k := range h.state.keyRecords.Scan {
			ref := &leasepb.RememberedKeyRef{Hash: k.hash[:], Index: k.index, HomeHash: k.homeHash}
			c.Keys = append(c.Keys, &leasepb.KeyCheckpoint{Key: ref, RemainingMs: 1000})
		}
		cmd.Op = &leasepb.Command_CheckpointTimers{CheckpointTimers: c}
	case "expire":
		second := drawLease(t)
		cmd.Term = 1
		cmd.Op = &leasepb.Command_Expire{Expire: &leasepb.Expire{Leases: [][]byte{id[:], second[:]}}}
	case "open":
		cmd.Term = 1
		open := new(leasepb.EndLockDelay)
		var running []*lockDelay
		h.state.derived.lockDelays.Scan(func(c *lockDelay) bool {
			running = append(running, c)
			return true
		})
		if len(running) > 0 {
			c := rapid.SampledFrom(running).Draw(t, "lock-delay")
			open.Locks = append(open.Locks, &leasepb.LockDelayRef{Lock: c.name.lockRefMessage(), Index: c.index})
		}
		cmd.Op = &leasepb.Command_EndLockDelay{EndLockDelay: open}
	case "force":
		cmd.Op = &leasepb.Command_ForceRelease{ForceRelease: &leasepb.ForceRelease{
			Lock: rapid.SampledFrom(lockNames).Draw(t, "lock").lockRefMessage(), Reason: "test", LockDelayMs: drawLockDelay(t),
		}}
	case "forget":
		cmd.Term = 1
		forget := new(leasepb.ForgetKeys)
		h.state.keyRecords.Scan(func(k *keyRecord) bool {
			forget.Keys = append(forget.Keys, &leasepb.RememberedKeyRef{Hash: k.hash[:], Index: k.index, HomeHash: k.homeHash})
			return len(forget.Keys) < 2
		})
		cmd.Op = &leasepb.Command_ForgetKeys{ForgetKeys: forget}
	}
	if created := cmp.Or(cmd.GetCreateLease().GetNew(), cmd.GetAcquire().GetOneShot()); created != nil {
		created.HoldMs = rapid.SampledFrom([]int64{0, 0, 4000, 60_000}).Draw(t, "hold")
	}
	if r := cmd.GetRelease(); r != nil && (r.LockDelayMs > 0 || rapid.IntRange(0, 3).Draw(t, "names delay") == 0) {
		cmd.Ending = &leasepb.Ending{EndsHold: true}
	}
	if a := cmd.GetAcquire(); a != nil {
		a.ForLockGroup = IsForOneNamespace(a) && rapid.Bool().Draw(t, "for the lock's group")
		a.Owner = rapid.SampledFrom([]string{"", "", "ann", "robert"}).Draw(t, "owner")
		if value := rapid.SampledFrom([]string{"", "", "1", "never"}).Draw(t, "metadata"); value != "" {
			a.Metadata = []*leasepb.MetadataPair{{Key: "overdue_after", Value: value}}
		}
	}
	if _, isKeyed := operationOf(cmd).(keyedOperation); isKeyed && rapid.IntRange(0, 3).Draw(t, "keyed") == 0 {
		h.withKey(t, cmd)
	}
	return cmd
}

func keyHomeHash(cmd *leasepb.Command) uint64 {
	return operationOf(cmd).(keyedOperation).newKeyRecord().homeHash
}

// withKey sends a command with an idempotency key that no other command uses.
func (h *history) withKey(t *rapid.T, cmd *leasepb.Command) {
	hash := drawKey(t)
	inUse := false
	h.state.keyRecords.Scan(func(k *keyRecord) bool {
		inUse = inUse || k.hash == hash || k.bodyHash == hash // scopedKey changes only the first
		return true
	})
	if inUse {
		return
	}
	cmd.Key = &leasepb.IdempotencyKey{Hash: hash[:], BodyHash: hash[:]}
	h.keyed[hash] = proto.CloneOf(cmd)
}

func (h *history) attempt() *leasepb.Attempt {
	h.attempts++
	return &leasepb.Attempt{Boot: 1 + h.attempts%3, Id: h.attempts, SendCount: 1}
}

// drawTry returns a send of an attempt, rarely one before the latest.
func drawTry(t *rapid.T, w trackedAttempt) *leasepb.Attempt {
	return w.attemptID.attemptMessage(max(w.sendCount, 1) - 1 + rapid.SampledFrom([]uint64{0, 1, 1, 1, 2}).Draw(t, "try"))
}

// drawRequest returns a waiting request, or nil.
func (h *history) drawRequest(t *rapid.T) *queuedRequest {
	var all []*queuedRequest
	h.state.queuedRequests.Scan(func(r *queuedRequest) bool {
		all = append(all, r)
		return true
	})
	if len(all) == 0 {
		return nil
	}
	return rapid.SampledFrom(all).Draw(t, "request")
}

var lockNames = []lockName{{"jobs", "x"}, {"jobs", "y"}, {"jobs", "z"}, {"other", "x"}}

// drawLockDelay returns the lock-delay of a forced release, nil for the default.
func drawLockDelay(t *rapid.T) *int64 {
	return rapid.SampledFrom([]*int64{nil, new(int64(0)), new(int64(3000))}).Draw(t, "forced delay")
}

func drawKey(t *rapid.T) KeyHash {
	return hashText(fmt.Sprintf("key %d", rapid.IntRange(1, 4).Draw(t, "key")))
}

func drawLease(t *rapid.T) ID {
	var random [12]byte
	copy(random[:], rapid.SampledFrom([]string{"a", "b", "c", "d", "e", "f"}).Draw(t, "lease"))
	return NewID("jobs", random)
}

func drawNewLease(t *rapid.T) *leasepb.NewLease {
	return &leasepb.NewLease{
		Owner:       rapid.SampledFrom([]string{"", "ann", "bob"}).Draw(t, "owner"),
		MadeBy:      rapid.SampledFrom([]string{"", "ci"}).Draw(t, "made by"),
		TtlMs:       rapid.Int64Range(1000, 9000).Draw(t, "ttl"),
		LockDelayMs: rapid.SampledFrom([]int64{0, 0, 0, 2000}).Draw(t, "delay"),
		Metadata:    []*leasepb.MetadataPair{{Key: "k", Value: "v"}},
	}
}

func drawLockRequest(t *rapid.T, name lockName) *leasepb.LockRequest {
	r := &leasepb.LockRequest{Namespace: name.namespace, Lock: name.lock, Permits: 1}
	switch rapid.SampledFrom([]leasepb.Mode{modeExclusive, modeExclusive, modeShared, modeShared, modePermit}).Draw(t, "mode") {
	case modeShared:
		r.Mode = modeShared
	case modePermit:
		r.Mode = modePermit
		r.Limit = rapid.SampledFrom([]int64{3, 3, 3, 4}).Draw(t, "limit")
		r.Permits = rapid.Int64Range(1, 3).Draw(t, "permits")
	}
	return r
}

// storedHash returns the hash under which the idempotency key of a command is stored.
func storedHash(cmd *leasepb.Command) KeyHash {
	if a := cmd.GetAcquire(); a != nil {
		return KeyHash(acquire{a}.scopedKey(cmd.Key).Hash)
	}
	return KeyHash(cmd.Key.Hash)
}

// timersOfNewLeader reads the timers as a leader does: those of requests in one piece, and the others in pages.
func timersOfNewLeader(s *State) map[TimerID]TimerChange {
	timers := make(map[TimerID]TimerChange)
	for c := range s.RequestTimers {
		timers[c.ID] = c
	}
	for _, next := range []TimerID{{Kind: TimerLease}, {Kind: TimerLockDelay}} {
		for next != (TimerID{}) {
			next = s.ScanTimers(next, 2, func(c TimerChange) { timers[c.ID] = c })
		}
	}
	return timers
}
