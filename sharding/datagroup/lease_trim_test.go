package datagroup

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// registerIn lists a namespace of the other group for lease 1.
func (h *homeRig) registerIn(name string) {
	h.t.Helper()
	id := leaseID(1)
	op := &leasepb.Register{Lease: id[:], Namespace: h.namespaceNamed(name), Ticket: 1}
	if rep := h.do(&leasepb.Command{Op: &leasepb.Command_Register{Register: op}}); rep.code() != leasepb.Code_OK {
		h.t.Fatalf("register: %+v", rep)
	}
}

// trimQueryAfter expects one IdleLeasesQuery after a time, and not before.
func (h *homeRig) trimQueryAfter(d time.Duration) (*sentRequest, []*leasepb.EmptyRemoteLease) {
	h.t.Helper()
	h.pass(0)
	h.pass(d - time.Millisecond)
	h.expect()
	if _, wake := h.s.CollectProposals(h.now, 0); wake != h.now+time.Millisecond {
		h.t.Errorf("at %v, the leader sleeps until %v", h.now, wake)
	}
	h.pass(time.Millisecond)
	sent := h.next()
	return sent, slices.Clone(sent.query.(*shardpb.IdleLeasesQuery).Leases)
}

func (h *homeRig) expectListed(want ...string) {
	h.t.Helper()
	v, _ := h.s.State.Lease(leaseID(1))
	var got []string
	for _, namespace := range v.RemoteNamespaces {
		got = append(got, namespaceLabel(namespace))
	}
	if !slices.Equal(got, want) {
		h.t.Errorf("the lease lists %q, want %q", got, want)
	}
}

func TestR11TrimmingUnlistsOnlyUnchangedNamespaces(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	for _, name := range []string{"busy", "idle", "again"} {
		h.registerIn(name)
	}
	query, listed := h.trimQueryAfter(trimInterval)
	h.registerIn("again")
	isBusy := func(d *leasepb.EmptyRemoteLease) bool { return namespaceLabel(d.Namespace) == "busy" }
	h.answer(query, &leasepb.Result{Trimmed: slices.DeleteFunc(listed, isBusy)})
	h.expectListed("again", "busy")
}

func TestR11TrimmingSurvivesFailuresAndElections(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	h.registerIn("a")
	query, _ := h.trimQueryAfter(trimInterval)
	h.fail(query)
	h.trimQueryAfter(trimInterval)
	h.depose()
	h.elect()
	query, listed := h.trimQueryAfter(trimInterval)
	h.answer(query, &leasepb.Result{Trimmed: listed})
	h.expectListed()
	h.pass(2 * trimInterval)
	h.expect()
}

func TestR11TrimmingGoesPageByPage(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	for n := range trimPageSize + 1 {
		h.registerIn(fmt.Sprint("n", n, "-"))
	}
	query, _ := h.trimQueryAfter(trimInterval)
	h.fail(query)
	h.pass(trimPagePause)
	h.expect() // the rest of the pass skips the silent group
	query, first := h.trimQueryAfter(trimInterval)
	h.answer(query, &leasepb.Result{})
	_, second := h.trimQueryAfter(trimPagePause)
	isSecond := func(d *leasepb.EmptyRemoteLease) bool { return proto.Equal(d, second[0]) }
	if len(first) != trimPageSize || len(second) != 1 || slices.ContainsFunc(first, isSecond) {
		t.Errorf("pages of %d and %d namespaces, the second begins with %v", len(first), len(second), second[0])
	}
}

func TestR11OnlyAnEntryDeclaresALeaseIdle(t *testing.T) {
	h := newHomeRig(t)
	h.finish(1, 5, "x", h.reserves(1, 5, "x"))
	ask := func(n byte) *reply {
		id, rep := h.remoteLeaseID(n), &reply{}
		call := &routing.ReplicaCall{Respond: func(answer proto.Message, err error) {
			rep.result, _ = answer.(*leasepb.Result)
			rep.err, rep.heard = err, true
		}}
		listed := &leasepb.EmptyRemoteLease{Lease: id[:], Namespace: "jobs", DecisionNumber: 41}
		h.Query(&shardpb.IdleLeasesQuery{Leases: []*leasepb.EmptyRemoteLease{listed}}, call.Applied)
		return rep
	}
	if holder := ask(1); holder.code() != leasepb.Code_OK || len(holder.result.Trimmed) > 0 || len(h.turn(0)) > 0 {
		t.Errorf("for a holder: %+v after %v", holder, h.log)
	}
	unknown, overtaken := ask(2), ask(3)
	if unknown.heard {
		t.Fatalf("answered without an entry: %+v", unknown)
	}
	h.reserves(3, 6, "y")
	h.pass(0)
	if trimmed := unknown.result.GetTrimmed(); len(trimmed) != 1 || trimmed[0].DecisionNumber != 41 {
		t.Errorf("for a lease without a record: %+v", unknown)
	}
	if overtaken.code() != leasepb.Code_OK || len(overtaken.result.Trimmed) > 0 {
		t.Errorf("for a lease that got an intent before the entry: %+v", overtaken)
	}
}
