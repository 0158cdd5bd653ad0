package routing

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/api"
	"lockd/consensus"
	"lockd/internal/formats"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/ring"
	"lockd/sharding/shardpb"
)

// batchRig drives batches as a simulator does. At first, group 1 has all namespaces.
type batchRig struct {
	*Requests
	t   *testing.T
	now time.Duration
}

var ledThere = consensus.ReplicaStatus{Leader: there, Term: 2}

func newBatchRig(t *testing.T) *batchRig {
	r := &batchRig{Requests: routingCore(ring.New([]ring.GroupWeight{{Group: 1, Weight: 1}})), t: t}
	r.Now = func() time.Duration { return r.now }
	r.WallClock = func() time.Time { return rigToday }
	return r
}

func (r *batchRig) changeTopology(change func(*Topology)) {
	topology := *r.Topology()
	change(&topology)
	r.AdoptedTopology.Publish(&topology)
}

func rangesOf(namespace string) []*leasepb.HashRange {
	hash := lease.HashNamespace(namespace)
	return []*leasepb.HashRange{{First: hash, Last: hash}}
}

func (r *batchRig) move(namespace string, to consensus.GroupID) {
	r.changeTopology(func(t *Topology) { t.Ring = t.Ring.WithRanges(rangesOf(namespace), to) })
}

// batchOf returns a batch without a lane. "+a" acquires a lock in the namespace a, and "-a" releases one.
func batchOf(operations ...string) *leasepb.Command {
	batch := &leasepb.Batch{NewLease: &leasepb.NewLease{TtlMs: 1000}}
	for i, text := range operations {
		op := &leasepb.BatchOperation{Position: uint32(i), Namespace: text[1:], Lock: "l", Permits: 1}
		if id := leaseID(i); text[0] == '-' {
			op.IsRelease, op.Lease, op.Permits = true, id[:], 0
		}
		batch.Operations = append(batch.Operations, op)
	}
	return &leasepb.Command{Op: &leasepb.Command_Batch{Batch: batch}}
}

func withLane(cmd *leasepb.Command) *leasepb.Command {
	batch := cmd.GetBatch()
	batch.Lane, batch.Sequence, batch.BodyHash = aKey(1).Hash, 7, aKey(2).Hash
	return cmd
}

func (r *batchRig) start(cmd *leasepb.Command) (*Batch, []*LeaderRequest) {
	r.t.Helper()
	b, err := r.NewBatch(cmd)
	if err != nil {
		r.t.Fatal(err)
	}
	return b, b.Start()
}

// send lets the time pass until a request is sent, and returns its command.
func (r *batchRig) send(e *LeaderRequest) *leasepb.Command {
	r.t.Helper()
	for {
		switch a := e.Step(r.now, ledThere, RequestEvent{}); {
		case a.Send:
			return sentCommand(r.t, e.job, e.target)
		case !a.AwaitLeader:
			r.t.Fatalf("the request is not sent: %+v", a)
		default:
			r.now = a.Until
		}
	}
}

// respond delivers an event while the group has no leader, so that nothing is sent again yet.
func (r *batchRig) respond(e *LeaderRequest, ev RequestEvent) (isDone bool) {
	return e.Step(r.now, consensus.ReplicaStatus{}, ev).Done
}

// exhaust lets the time pass without a leader or a response, until a request ends.
func (r *batchRig) exhaust(e *LeaderRequest) {
	for {
		a := e.Step(r.now, consensus.ReplicaStatus{}, RequestEvent{})
		if a.Done {
			return
		}
		r.now = a.Until
	}
}

func outcomes(codes ...leasepb.Code) RequestEvent {
	applied := &leasepb.Result{}
	for _, code := range codes {
		applied.Outcomes = append(applied.Outcomes, &leasepb.BatchOutcome{Code: code})
	}
	return RequestEvent{HasResponse: true, Response: applied}
}

func failure(err error) RequestEvent { return RequestEvent{HasResponse: true, Err: err} }

// describeResults returns the group of each result, with the code of its outcome or the reason why it has none.
func describeResults(b *Batch) string {
	var all []string
	for _, r := range b.Results() {
		text := fmt.Sprint(r.Outcome, " with ", r.Err)
		switch {
		case r.Outcome != nil && (r.Outcome.Code == leasepb.Code_OK) == (r.Err == nil):
			text = r.Outcome.Code.String()
		case r.Outcome == nil && errors.Is(r.Err, api.ErrOutcomeUnknown):
			text = "unknown"
		case r.Outcome == nil && (errors.As(r.Err, new(*api.UnavailableError)) || errors.Is(r.Err, context.Canceled)):
			text = "undone"
		}
		all = append(all, fmt.Sprint(r.Group, ":", text))
	}
	return strings.Join(all, " ")
}

func (r *batchRig) expectResults(b *Batch, want string) {
	r.t.Helper()
	if got := describeResults(b); got != want {
		r.t.Errorf("the results are %q, want %q", got, want)
	}
}

// expectSend is send for an entry with the given group and positions.
func (r *batchRig) expectSend(e *LeaderRequest, group consensus.GroupID, positions ...uint32) *leasepb.Command {
	r.t.Helper()
	cmd := r.send(e)
	var got []uint32
	for _, op := range cmd.GetBatch().Operations {
		got = append(got, op.Position)
	}
	if e.Group() != group || !slices.Equal(got, positions) {
		r.t.Fatalf("sent %v to group %d, want %v to group %d", got, e.Group(), positions, group)
	}
	return cmd
}

// finish gives a request its last response.
func (r *batchRig) finish(b *Batch, e *LeaderRequest, ev RequestEvent) {
	r.t.Helper()
	if !r.respond(e, ev) || len(b.Continue(e, nil)) > 0 {
		r.t.Fatal("the request continues")
	}
}

const (
	codeOK         = leasepb.Code_OK
	codeHeld       = leasepb.Code_LOCK_HELD
	codeWrongGroup = leasepb.Code_WRONG_GROUP
)

func TestBatchIsOneEntryForEachGroup(t *testing.T) {
	r := newBatchRig(t)
	r.move("b", 2)
	b, requests := r.start(withLane(batchOf("+a", "+b", "-c", "-b", "+a")))
	if len(requests) != 2 {
		t.Fatalf("%d requests", len(requests))
	}
	for _, cmd := range []*leasepb.Command{r.expectSend(requests[0], 1, 0, 2, 4), r.expectSend(requests[1], 2, 1, 3)} {
		entry := cmd.GetBatch()
		hasLane := bytes.Equal(entry.Lane, aKey(1).Hash) && entry.Sequence == 7 &&
			bytes.Equal(entry.BodyHash, aKey(2).Hash)
		if !hasLane || entry.NewLease.TtlMs != 1000 || cmd.Format != formats.Oldest || cmd.AtUnixMs == 0 {
			t.Errorf("sent %v", cmd)
		}
	}
	r.finish(b, requests[1], outcomes(codeHeld, leasepb.Code_NOT_BATCHABLE))
	r.finish(b, requests[0], outcomes(codeOK, leasepb.Code_NOT_HOLDER, codeHeld))
	r.expectResults(b, "1:OK 2:LOCK_HELD 1:NOT_HOLDER 2:NOT_BATCHABLE 1:LOCK_HELD")
}

// R20: an operation is "not done" only if no send of it may have had an effect. The node uses its lane again exactly
// if no send can still arrive.
func TestR20ResultOfAnOperation(t *testing.T) {
	type events = []RequestEvent
	lost, silence, gone := failure(consensus.ErrLinkLost), RequestEvent{}, RequestEvent{Cancelled: context.Canceled}
	refusedEntry := RequestEvent{HasResponse: true, Response: &leasepb.Result{Code: leasepb.Code_UNAVAILABLE}}
	for name, c := range map[string]struct {
		operation string
		responses events // to one send each; afterwards, the group has no leader
		want      string
		wantAfter string // if the response to an earlier send was lost
		isOpen    bool   // the last send may still arrive
	}{
		"granted":            {"+a", events{outcomes(codeOK)}, "OK", "OK", false},
		"held":               {"+a", events{outcomes(codeHeld)}, "LOCK_HELD", "LOCK_HELD", false},
		"no leader":          {"+a", nil, "undone", "unknown", false},
		"not the leader":     {"+a", events{failure(&consensus.NotLeaderError{})}, "undone", "unknown", false},
		"overloaded":         {"+a", events{failure(consensus.ErrOverloaded)}, "undone", "unknown", false},
		"an old leader":      {"+a", events{failure(ErrMalformed)}, "undone", "unknown", false},
		"no room":            {"+a", events{outcomes(leasepb.Code_UNAVAILABLE)}, "undone", "unknown", false},
		"a refused entry":    {"+a", events{refusedEntry}, "undone", "unknown", false},
		"an endless move":    {"-a", events{outcomes(codeWrongGroup)}, "undone", "unknown", false},
		"a move that ends":   {"-a", events{outcomes(codeWrongGroup), outcomes(codeOK)}, "OK", "OK", false},
		"a later batch":      {"-a", events{outcomes(leasepb.Code_STALE_SEQUENCE)}, "STALE_SEQUENCE", "unknown", false},
		"nothing to release": {"-a", events{outcomes(leasepb.Code_NOT_HOLDER)}, "NOT_HOLDER", "NOT_HOLDER", false},
		"an ended grant":     {"+a", events{outcomes(leasepb.Code_NOT_HOLDER)}, "NOT_HOLDER", "unknown", false},
		"no response":        {"+a", events{silence}, "unknown", "unknown", true},
		"the client leaves":  {"+a", events{gone}, "unknown", "unknown", true},
		"too many outcomes":  {"+a", events{outcomes(codeOK, codeOK)}, "unknown", "unknown", true},
		"no result":          {"+a", events{{HasResponse: true, Response: &shardpb.Adopted{}}}, "unknown", "unknown", true},
		"another body": {
			"-a", events{outcomes(leasepb.Code_IDEMPOTENCY_MISMATCH)}, "IDEMPOTENCY_MISMATCH", "unknown", false,
		},
	} {
		for _, isLost := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, lost=%t", name, isLost), func(t *testing.T) {
				r, responses, want := newBatchRig(t), c.responses, c.want
				if isLost {
					responses, want = append(events{lost}, responses...), c.wantAfter
				}
				b, requests := r.start(batchOf(c.operation))
				e, isDone := requests[0], false
				for _, ev := range responses {
					r.send(e)
					isDone = r.respond(e, ev)
				}
				if !isDone {
					r.exhaust(e)
				}
				b.Continue(e, nil)
				r.expectResults(b, "1:"+want)
				if r.now > ResponseTimeout {
					t.Errorf("the batch took %v", r.now)
				}
				if isReused := len(r.lanes.idle) > 0; isReused != (!isLost && !c.isOpen) {
					t.Errorf("the lane is used again: %t", isReused)
				}
			})
		}
	}
}

// A client with a lane may have the grant from an earlier request, and must learn that it has ended.
func TestR31EndedGrantIsReportedToItsLane(t *testing.T) {
	r := newBatchRig(t)
	b, requests := r.start(withLane(batchOf("+a")))
	r.send(requests[0])
	r.respond(requests[0], failure(consensus.ErrLinkLost))
	r.send(requests[0])
	r.finish(b, requests[0], outcomes(leasepb.Code_NOT_HOLDER))
	r.expectResults(b, "1:NOT_HOLDER")
}

func TestR31EachSendHasNewLeases(t *testing.T) {
	r := newBatchRig(t)
	_, requests := r.start(batchOf("-a", "+a", "+b", "+a"))
	seen, lanes := make(map[lease.ID]bool), make(map[string]bool)
	for range 3 {
		entry := r.send(requests[0]).GetBatch()
		lanes[fmt.Sprint(entry.Lane, entry.Sequence, entry.BodyHash)] = true
		if id := lease.IDFromBytes(entry.Operations[0].Lease); id != leaseID(0) {
			t.Errorf("the release names the lease %v", id)
		}
		for _, op := range entry.Operations[1:] {
			id := lease.IDFromBytes(op.Lease)
			if seen[id] || id.HomeHash() != lease.HashNamespace(op.Namespace) {
				t.Errorf("position %d has the lease %v", op.Position, id)
			}
			seen[id] = true
		}
		r.respond(requests[0], failure(consensus.ErrOutcomeUnknown))
	}
	if len(lanes) != 1 {
		t.Errorf("the sends differ in their lanes: %v", lanes)
	}
}

// The operations that a move has refused are divided again. They keep their doubt and their deadline.
func TestR31MoveDividesABatchAgain(t *testing.T) {
	for isLost, want := range map[bool]string{false: "1:OK 2:undone 3:OK 1:OK", true: "1:OK 2:unknown 3:OK 1:OK"} {
		r := newBatchRig(t)
		b, requests := r.start(batchOf("+a", "+b", "+c", "-d"))
		e := requests[0]
		if isLost {
			r.send(e)
			r.respond(e, failure(consensus.ErrLinkLost))
		}
		r.expectSend(e, 1, 0, 1, 2, 3)
		r.respond(e, outcomes(codeOK, codeWrongGroup, codeWrongGroup, codeWrongGroup))
		r.move("a", 4) // it has its result
		r.expectSend(e, 1, 1, 2, 3)
		r.now += time.Second
		r.move("b", 2)
		r.move("c", 3)
		if !r.respond(e, outcomes(codeWrongGroup, codeWrongGroup, codeWrongGroup)) {
			t.Fatal("the request stays with its group")
		}
		parts := b.Continue(e, nil)
		if len(parts) != 3 {
			t.Fatalf("%d requests after the move", len(parts))
		}
		r.expectSend(parts[1], 3, 2)
		r.finish(b, parts[1], outcomes(codeOK))
		r.expectSend(parts[2], 1, 3)
		r.finish(b, parts[2], outcomes(codeOK))
		if len(r.lanes.idle) > 0 {
			t.Error("the lane is free before the end of its batch")
		}
		r.exhaust(parts[0])
		b.Continue(parts[0], nil)
		r.expectResults(b, want)
		if r.now != ResponseTimeout {
			t.Errorf("the batch has ended after %v", r.now)
		}
	}
}

// R20: a request that cannot start in the new group says nothing about the sends to the old one.
func TestR20ErrorOfTheRunnerOfABatch(t *testing.T) {
	for _, c := range []struct {
		before, runner error
		want           string
	}{
		{consensus.ErrUnreachable, ErrNotStarted, "2:undone"},
		{consensus.ErrUnreachable, api.ErrOutcomeUnknown, "2:unknown"},
		{consensus.ErrLinkLost, ErrNotStarted, "2:unknown"},
		{consensus.ErrLinkLost, ErrStopping, "2:unknown"},
	} {
		r := newBatchRig(t)
		b, requests := r.start(batchOf("+a"))
		r.send(requests[0])
		r.move("a", 2)
		r.respond(requests[0], failure(c.before))
		b.Continue(b.Continue(requests[0], nil)[0], c.runner)
		r.expectResults(b, c.want)
	}
}

// R27: after a long pause of the process, the group may have forgotten the lane, and would apply the batch again.
func TestR31NoSendAfterALongPause(t *testing.T) {
	r := newBatchRig(t)
	b, requests := r.start(batchOf("-a"))
	r.send(requests[0])
	r.move("a", 2)
	r.respond(requests[0], failure(consensus.ErrLinkLost))
	r.now += lease.KeyRetention
	e := b.Continue(requests[0], nil)[0]
	if a := e.Step(r.now, ledThere, RequestEvent{}); !a.Done {
		t.Fatalf("the request continues: %+v", a)
	}
	b.Continue(e, nil)
	r.expectResults(b, "2:unknown")
}

func TestR31LanesOfTheNode(t *testing.T) {
	r := newBatchRig(t)
	begin := func() (entry *leasepb.Batch, finish func()) {
		b, requests := r.start(batchOf("+a"))
		return r.send(requests[0]).GetBatch(), func() { r.finish(b, requests[0], outcomes(codeOK)) }
	}
	first, finish := begin()
	if second, _ := begin(); bytes.Equal(first.Lane, second.Lane) {
		t.Error("a lane has two batches in flight")
	}
	finish()
	if third, _ := begin(); !bytes.Equal(first.Lane, third.Lane) || first.Sequence != 1 || third.Sequence != 2 {
		t.Errorf("%v follows %v", third, first)
	}
}

func TestR26GrantPauseLetsReleasesOfABatchPass(t *testing.T) {
	r := newBatchRig(t)
	r.changeTopology(func(t *Topology) { t.GrantPauses.Open = []*shardpb.GrantPause{{Ranges: rangesOf("a")}} })
	b, requests := r.start(batchOf("+a", "-a", "+b"))
	r.expectSend(requests[0], 1, 1, 2)
	r.finish(b, requests[0], outcomes(codeOK, codeOK))
	r.expectResults(b, "1:undone 1:OK 1:OK")

	if b, requests = r.start(batchOf("+a")); len(requests) > 0 {
		t.Fatal("an entry without operations")
	}
	r.expectResults(b, "1:undone")
}

func TestBatchIsRefusedWhole(t *testing.T) {
	r := newBatchRig(t)
	for _, count := range []int{0, lease.MaxBatchOperations + 1} {
		if _, err := r.NewBatch(batchOf(slices.Repeat([]string{"+a"}, count)...)); !errors.Is(err, lease.ErrRefused) {
			t.Errorf("%d operations: %v", count, err)
		}
	}
}

// A full node lowers the quota only of the entries for its own groups.
func TestEntriesOfABatchCarryTheQuotas(t *testing.T) {
	r := newBatchRig(t)
	r.Quotas = Quotas{GroupBytes: 1000, LeasesPerCaller: 5}
	r.move("b", 2)
	r.changeTopology(func(t *Topology) {
		t.DataGroups = []*shardpb.Group{{Group: 1, Replicas: []uint64{1}}, {Group: 2, Replicas: []uint64{2}}}
	})
	r.NoteFullNode(2, GroupLimits{RecordBytes: 300})
	_, requests := r.start(batchOf("+a", "+b"))
	for i, want := range []int64{1000, 300} {
		if cmd := r.send(requests[i]); cmd.MaxGroupBytes != want || cmd.MaxLeasesPerCaller != 5 {
			t.Errorf("sent %v, want %d bytes", cmd, want)
		}
	}
}

func TestR36CommandsSayThatANodesKeyReserveIsFull(t *testing.T) {
	r := newBatchRig(t)
	r.move("b", 2)
	r.changeTopology(func(t *Topology) {
		t.DataGroups = []*shardpb.Group{{Group: 1, Replicas: []uint64{1}}, {Group: 2, Replicas: []uint64{1, 2}}}
	})
	r.NoteFullNode(1, GroupLimits{KeyBytes: 100})
	r.NoteFullNode(2, GroupLimits{KeyBytes: 300, IsKeyReserveFull: true})
	_, requests := r.start(batchOf("+a", "+b"))
	for i, want := range []bool{false, true} {
		if cmd := r.send(requests[i]); cmd.KeyReserveIsFull != want || cmd.MaxKeyBytes != 100 {
			t.Errorf("sent %v, want a full reserve: %t", cmd, want)
		}
	}
}
