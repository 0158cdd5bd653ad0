package lease

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"lockd/internal/testing/soak"
	"lockd/lease/leasepb"
)

// forSeeds runs a random test with several seeds.
func forSeeds(t *testing.T, run func(*testing.T, *rand.Rand)) {
	first := soak.Seed(1)
	for i := range uint64(soak.Size(20, 2000)) {
		seed := first + i
		if !t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { run(t, rand.New(rand.NewPCG(seed, 31))) }) {
			return
		}
	}
}

func oneOf[T any](r *rand.Rand, list ...T) T { return list[r.IntN(len(list))] }

// TestBatchEqualsSingleCommands applies batches amid waiters, transactions, remote leases, barriers and lock-delays.
// A twin applies their operations as single commands, and a follower applies them without results.
func TestBatchEqualsSingleCommands(t *testing.T) {
	seen := make(map[leasepb.Code]int)
	forSeeds(t, func(t *testing.T, r *rand.Rand) {
		s := newScript(t)
		s.own("jobs")
		s.command("create l")
		s.command("create m")
		for _, remote := range []string{"f", "g"} {
			s.lease(parseCall(t, "lease ns=far "+remote))
		}
		for step := 1; step <= 40; step++ {
			s.command(randomBackground(r, s, step))
			if r.IntN(2) == 0 {
				for _, o := range compareWithSingles(t, s.state, s.build(parseCall(t, randomBatch(r, s, step)))) {
					seen[o.Code]++
				}
			}
		}
	})
	for _, code := range []leasepb.Code{
		leasepb.Code_OK, leasepb.Code_LOCK_HELD, leasepb.Code_NOT_HOLDER, leasepb.Code_NOT_BATCHABLE,
		leasepb.Code_MODE_CONFLICT, leasepb.Code_TOO_MANY_LEASES,
	} {
		if seen[code] == 0 && !t.Failed() {
			t.Errorf("no operation had the outcome %v", code)
		}
	}
}

func randomLockName(r *rand.Rand) string { return oneOf(r, "jobs/x", "jobs/y", "jobs/z") }

func randomMode(r *rand.Rand) string {
	return oneOf(r, "", ":shared", ":shared", ":permit:1/3", ":permit:2/3", ":permit:1/2")
}

// randomBackground returns a line of a script with another command than a batch.
func randomBackground(r *rand.Rand, s *script, step int) string {
	lock, local := randomLockName(r)+randomMode(r), oneOf(r, "l", "m")
	wait := fmt.Sprintf(" wait=9s attempt=1/%d", step)
	lines := []string{
		"acquire " + lock + " " + local + wait,
		fmt.Sprintf("acquire %s w%d oneshot%s", lock, step, wait),
		"acquire jobs/x:shared,jobs/y:shared " + local + wait,
		"acquire " + lock + ",far/x " + local + wait,
		fmt.Sprintf("prepare %d %s %s%s", step, lock, oneOf(r, "f", "g"), wait),
		"release-all " + local,
		"force " + randomLockName(r) + oneOf(r, "", " noted=99999"),
	}
	for x := range s.state.derived.intents.Scan {
		if x.lease.HomeHash() == HashNamespace("far") {
			const finish = "finish commit %d jobs %s locks=%v:%d decision=%d"
			line := fmt.Sprintf(finish, x.transactionID.Number, s.names[x.lease], x.lock, x.token, step)
			lines = append(lines, line, line, line)
		}
	}
	for d := range s.state.derived.lockDelays.Scan {
		lines = append(lines, fmt.Sprintf("open %v index=%d", d.name, d.index))
	}
	return oneOf(r, lines...)
}

func randomBatch(r *rand.Rand, s *script, step int) string {
	line := fmt.Sprintf("batch p %d%s", step, oneOf(r, "", "", " delay=1s", " leases=4", " bytes=3000"))
	entries := s.state.derived.lockEntries.Items()
	for i := range 1 + r.IntN(5) {
		switch choice := r.IntN(5); {
		case choice < 2:
			line += fmt.Sprintf(" %d,acquire,%s%s,n%d.%d", i, randomLockName(r), randomMode(r), step, i)
		case choice < 4 && len(entries) > 0:
			p := oneOf(r, entries...)
			line += fmt.Sprintf(" %d,release,%v,%s,%d", i, p.lock, s.names[p.lease], oneOf(r, 0, p.token, p.token+1))
		default:
			line += fmt.Sprintf(" %d,release,%s,%s", i, randomLockName(r), oneOf(r, "l", "m", "f", "g"))
		}
	}
	return line
}

// singleCommand returns the command that the route for one lock proposes.
func singleCommand(batch *leasepb.Command, op *leasepb.BatchOperation) *leasepb.Command {
	cmd := proto.CloneOf(batch)
	if op.IsRelease {
		cmd.Op = &leasepb.Command_Release{Release: &leasepb.Release{
			Lease: op.Lease, LockDelayMs: op.LockDelayMs,
			Locks: []*leasepb.ReleaseRef{{Namespace: op.Namespace, Lock: op.Lock, Token: op.Token}},
		}}
		return cmd
	}
	lock := &leasepb.LockRequest{
		Namespace: op.Namespace, Lock: op.Lock, Mode: op.Mode, Permits: op.Permits, Limit: op.Limit,
	}
	of := batch.GetBatch().NewLease
	cmd.Op = &leasepb.Command_Acquire{Acquire: &leasepb.Acquire{
		Lease: op.Lease, OneShot: of, Metadata: of.Metadata, IsFinal: true, Locks: []*leasepb.LockRequest{lock},
	}}
	return cmd
}

// entryEffects are what the leader learns from entries, besides their results.
type entryEffects struct {
	events       []Event
	timers       []TimerChange
	answers      []string
	changedLocks []string
	emptyLeases  []EmptyRemoteLease
	decided      []TransactionID
}

func (e *entryEffects) add(o Outcome) {
	e.events = append(e.events, o.Events...)
	for _, timer := range o.Timers {
		if timer.ID.Kind != TimerLane {
			e.timers = append(e.timers, timer)
		}
	}
	for _, a := range o.AttemptResults {
		e.answers = append(e.answers, fmt.Sprint(a.Attempt, a.Result()))
	}
	for _, lock := range o.ChangedLocks {
		e.changedLocks = append(e.changedLocks, lock)
	}
	e.emptyLeases = append(append(e.emptyLeases, o.EmptyRemoteLeases...), o.IdleRemoteLeases...)
	e.decided = append(e.decided, o.DecidedTransactions...)
}

func compareWithSingles(t *testing.T, s *State, cmd *leasepb.Command) []*leasepb.BatchOutcome {
	cmd.GetBatch().NewLease.Metadata = []*leasepb.MetadataPair{{Key: "k", Value: "v"}}
	twin, follower := mustDecode(t, s.Snapshot()), mustDecode(t, s.Snapshot())
	var got, want entryEffects
	applied := s.Apply(1, 1, cmd)
	got.add(applied)
	for i, op := range cmd.GetBatch().Operations {
		outcome, single := applied.Result.Outcomes[i], singleCommand(cmd, op)
		if outcome.Code == leasepb.Code_NOT_BATCHABLE {
			if !needsOwnCommand(mustDecode(t, twin.Snapshot()), single) {
				t.Fatalf("%v is not batchable without a reason", op)
			}
			continue
		}
		o := twin.Apply(1, 1, single)
		want.add(o)
		var token uint64
		for _, g := range slices.Concat(o.Result.Grants, o.Result.Released) {
			token = g.Token
		}
		if outcome.Code != o.Result.Code || outcome.Token != token || cancelsRequest(o) {
			t.Fatalf("%v: the outcome is %v, and the result of the single command %v", op, outcome, o.Result)
		}
	}
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("%v: the effects are\n%+v, want\n%+v", cmd, got, want)
	}
	must(t, s)
	twin.storeLane(*s.lanes.Items()[0])
	follower.ApplyWithoutResult(1, 1, cmd)
	state := encodeState(t, s)
	if !bytes.Equal(state, encodeState(t, twin)) || !bytes.Equal(state, encodeState(t, follower)) {
		t.Fatalf("%v: the twin or the follower has another state", cmd)
	}
	return applied.Result.Outcomes
}

// needsOwnCommand reports whether a single command has to wait, cancels a request or continues in another group.
func needsOwnCommand(s *State, cmd *leasepb.Command) bool {
	o := s.Apply(1, 1, cmd)
	isRemote := cmd.GetRelease() != nil && !s.OwnsHash(IDFromBytes(cmd.GetRelease().Lease).HomeHash())
	return o.Result.Code == leasepb.Code_RESERVED || cancelsRequest(o) || isRemote && o.Result.Code != leasepb.Code_OK
}

func cancelsRequest(o Outcome) bool {
	isCancel := func(e Event) bool { return e.Type == leasepb.EventType_EVENT_CANCELLED }
	return len(o.DecidedTransactions) > 0 || slices.ContainsFunc(o.Events, isCancel)
}

// laneWorld has clients that send batches to three groups, among which namespaces move.
type laneWorld struct {
	*script
	random *rand.Rand
	owners map[string]string // group by namespace
	// moveSteps are the remaining lines of the move under way.
	moveSteps  []string
	moveNumber int
	batches    []*sentBatch // all that were ever sent
	current    map[string]*sentBatch
	leaseCount int
}

type sentBatch struct {
	lane       string
	sequence   int
	operations []string                // without position and lease
	outcomes   []*leasepb.BatchOutcome // the first final ones
}

var laneNamespaces = []string{"jobs", "other", "far", "near"}

// TestR31OperationsTakeEffectOnce delivers parts of current and old batches to any group at any time, between
// snapshots and the steps of moves. Only the outcomes and the events show what was applied.
func TestR31OperationsTakeEffectOnce(t *testing.T) {
	forSeeds(t, func(t *testing.T, r *rand.Rand) {
		w := &laneWorld{script: newScript(t), random: r, owners: map[string]string{}, current: map[string]*sentBatch{}}
		for i, owned := range []string{"jobs,other", "far", "near"} {
			group := string(rune('a' + i))
			w.command("group " + group)
			w.own(owned)
			if r.IntN(4) == 0 {
				w.command("lane-budget 700")
			}
			for namespace := range strings.SplitSeq(owned, ",") {
				w.owners[namespace] = group
				w.command(fmt.Sprintf("create %s ns=%[1]s", namespace))
			}
		}
		for range 300 {
			w.step()
		}
	})
}

func (w *laneWorld) step() {
	r := w.random
	switch choice := r.IntN(10); {
	case choice < 2:
		w.advanceMove()
	case choice < 3: // the lease of the releases gets its lock again, which a late copy must not release
		namespace := oneOf(r, laneNamespaces...)
		w.command("group " + w.owners[namespace])
		w.command(oneOf(r, "force "+namespace+"/x", fmt.Sprintf("acquire %s/y %[1]s", namespace), "snapshot"))
	case choice < 7 || len(w.batches) == 0:
		w.deliver(w.currentBatch(oneOf(r, "p", "q", "r")))
	default:
		w.deliver(oneOf(r, w.batches...))
	}
}

func (w *laneWorld) advanceMove() {
	if len(w.moveSteps) == 0 {
		w.moveNumber++
		namespace, to := oneOf(w.random, laneNamespaces...), oneOf(w.random, "a", "b", "c")
		from, move := w.owners[namespace], fmt.Sprint(w.moveNumber, " ", namespace)
		w.moveSteps = []string{from + ":freeze " + move, from + ":thaw " + move}
		if to != from {
			w.moveSteps = []string{
				from + ":freeze " + move, from + ":export " + move, to + ":import " + move, to + ":activate " + move,
				from + ":purge " + move,
			}
			w.owners[namespace] = to
		}
	}
	group, line, _ := strings.Cut(w.moveSteps[0], ":")
	w.moveSteps = w.moveSteps[1:]
	w.command("group " + group)
	w.command(line)
}

// currentBatch returns the batch that a lane has in flight. The next one begins when all its outcomes are final.
func (w *laneWorld) currentBatch(lane string) *sentBatch {
	if b := w.current[lane]; b != nil && slices.Contains(b.outcomes, nil) {
		return b
	}
	b := &sentBatch{lane: lane, sequence: len(w.batches) + 1}
	b.outcomes = make([]*leasepb.BatchOutcome, 1+w.random.IntN(3))
	for range b.outcomes {
		namespace := oneOf(w.random, laneNamespaces...)
		b.operations = append(b.operations,
			oneOf(w.random, "acquire,"+namespace+"/x", "acquire,"+namespace+"/x:shared", "release,"+namespace+"/y"))
	}
	w.batches, w.current[lane] = append(w.batches, b), b
	return b
}

// deliver applies some operations of a batch in a random group.
func (w *laneWorld) deliver(b *sentBatch) {
	line := fmt.Sprintf("batch %s %d body=%[2]d", b.lane, b.sequence)
	always := w.random.IntN(len(b.operations))
	for position, op := range b.operations {
		kind, lock, _ := strings.Cut(op, ",")
		lease, _, _ := strings.Cut(lock, "/")
		if kind == "acquire" {
			w.leaseCount++
			lease = fmt.Sprint("n", w.leaseCount)
		}
		if w.random.IntN(10) == 0 {
			kind = "rate"
		}
		if position == always || w.random.IntN(4) > 0 {
			line += fmt.Sprintf(" %d,%s,%s,%s", position, kind, lock, lease)
		}
	}
	w.command("group " + oneOf(w.random, "a", "b", "c"))
	cmd := w.build(parseCall(w.t, line))
	o := w.state.Apply(1, 1, cmd)
	successes := 0
	for i, op := range cmd.GetBatch().Operations {
		if w.checkOutcome(b, op, o.Result.Outcomes[i]) {
			successes++
		}
	}
	if len(o.Events) != successes {
		w.t.Fatalf("%s: %d events for %d new successes", line, len(o.Events), successes)
	}
	must(w.t, w.state)
}

// checkOutcome compares an outcome with the first one of its operation, and reports whether it is a new success.
func (w *laneWorld) checkOutcome(b *sentBatch, op *leasepb.BatchOperation, got *leasepb.BatchOutcome) bool {
	first := b.outcomes[op.Position]
	switch {
	case got.Code == leasepb.Code_WRONG_GROUP:
		return false
	case got.Code == leasepb.Code_STALE_SEQUENCE && w.current[b.lane] != b:
		return false
	case got.Code == leasepb.Code_UNAVAILABLE && first == nil:
		return false
	case first == nil && !got.Repeated && got.Code != leasepb.Code_STALE_SEQUENCE:
		b.outcomes[op.Position] = got
		return got.Code == leasepb.Code_OK
	case first == nil:
		w.t.Fatalf("lane %s, batch %d: the first outcome of %v is %v", b.lane, b.sequence, op, got)
	}
	want := proto.CloneOf(first)
	isHolder := func(h *leasepb.Holder) bool { return h.Token == first.Token }
	if len(first.Lease) > 0 && !slices.ContainsFunc(w.state.Lock(op.Namespace, op.Lock).Holders, isHolder) {
		want = &leasepb.BatchOutcome{Code: leasepb.Code_NOT_HOLDER}
	}
	want.Repeated, want.Detail = true, got.Detail
	if !proto.Equal(got, want) {
		w.t.Fatalf("lane %s, batch %d: a copy of %v has the outcome %v, want %v", b.lane, b.sequence, op, got, want)
	}
	return false
}
