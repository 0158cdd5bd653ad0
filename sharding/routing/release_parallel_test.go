package routing

import (
	"context"
	"errors"
	"testing"

	"lockd/api"
	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
)

func TestReleaseWithTokensAsksAllGroupsTogether(t *testing.T) {
	key := &leasepb.IdempotencyKey{Hash: make([]byte, 16), BodyHash: make([]byte, 16)}
	r := newReleaseRig(t, key, "a/x:1", "jobs/x:2", "far/x:3", "a/y:4")
	for i, want := range []string{"release jobs/x:2", "release a/x:1 a/y:4", "release far/x:3"} {
		if cmd := r.parts[i].expect(want); cmd.Key == nil {
			t.Errorf("%q has no key", want)
		}
	}
	r.parts[2].hears(notHolder)
	r.parts[1].hears(r.released("a/x", "a/y"))
	if r.action.Done {
		t.Fatal("the release is done before its last part")
	}
	r.parts[0].hears(r.released("jobs/x"))
	r.expectReleased([]string{"jobs/x", "a/x", "a/y"}, []string{"far/x"}, false)
}

// A holder whose lease has ended must learn that from the response, also if a part has overtaken the Drop.
func TestParallelReleaseOfAnEndedLease(t *testing.T) {
	r := newReleaseRig(t, nil, "jobs/x:1", "a/x:2")
	r.parts[0].hears(leaseNotFound)
	r.parts[1].hears(r.released("a/x"))
	r.expectReleased([]string{"a/x"}, []string{"jobs/x"}, false)
}

func TestParallelReleaseAsksTheHomeOnlyIfNothingWasHeld(t *testing.T) {
	r := newReleaseRig(t, nil, "a/x:1", "far/x:2")
	r.parts[0].hears(notHolder)
	r.parts[1].hears(r.released("far/x"))
	r.expectReleased([]string{"far/x"}, []string{"a/x"}, false)

	r = newReleaseRig(t, nil, "a/x:1", "far/x:2")
	r.parts[0].hears(notHolder)
	r.parts[1].hears(notHolder)
	r.expect("read the lease")
	r.fails(lease.ErrLeaseNotFound)
	if _, err := r.done(); !errors.Is(err, lease.ErrLeaseNotFound) {
		t.Errorf("got %v", err)
	}
}

// R8: a move has put two namespaces into one group since the first try, which reached only one of them.
func TestR8RetriedReleaseAsksTheNamespacesThatARecordLacks(t *testing.T) {
	r := newReleaseRig(t, aKey(1), "a/x:1", "b/x:2", "a/y:3", "b/y:4")
	r.parts[0].expect("release a/x:1 b/x:2 a/y:3 b/y:4")
	r.parts[0].hears(r.released("a/x")) // the record of a
	if cmd := r.parts[1].expect("release b/x:2 b/y:4"); cmd.Key == nil || len(r.parts) != 2 {
		t.Fatalf("%d parts, of which the second is %v", len(r.parts), cmd)
	}
	r.parts[1].hears(r.released("b/x", "b/y"))
	r.expectReleased([]string{"a/x", "b/x", "b/y"}, []string{"a/y"}, false)
}

// R8: a move has separated two namespaces since the first try, whose record has the locks of both.
func TestR8RetriedReleaseListsEachLockOnce(t *testing.T) {
	r := newReleaseRig(t, aKey(1), "jobs/x:1", "a/x:2")
	r.parts[0].hears(r.released("jobs/x", "a/x"))
	r.parts[1].hears(notHolder)
	r.expectReleased([]string{"jobs/x", "a/x"}, nil, false)
}

// S6: the whole is refused or not done only if no part can have had an effect.
func TestS6ErrorOfAParallelRelease(t *testing.T) {
	type outcome func(*releaseRig)
	hears := func(r *leasepb.Result) outcome { return func(part *releaseRig) { part.hears(r) } }
	released := hears(&leasepb.Result{Released: []*leasepb.Grant{{}}})
	mismatch := hears(&leasepb.Result{Code: leasepb.Code_IDEMPOTENCY_MISMATCH})
	var overloaded outcome = func(part *releaseRig) { part.fails(consensus.ErrOverloaded) }
	var unknown outcome = func(part *releaseRig) { part.step(RequestEvent{Cancelled: context.Canceled}) }
	var notStarted outcome = func(part *releaseRig) { part.onDone(ErrNotStarted) }
	for name, c := range map[string]struct {
		home, other outcome
		want        error
	}{
		"nothing is held":               {hears(notHolder), hears(notHolder), lease.ErrNotHolder},
		"the lease has ended":           {hears(leaseNotFound), hears(notHolder), lease.ErrLeaseNotFound},
		"ended, and one is not done":    {hears(leaseNotFound), overloaded, lease.ErrLeaseNotFound},
		"ended, and one is unknown":     {hears(leaseNotFound), unknown, api.ErrOutcomeUnknown},
		"the key was used before":       {mismatch, mismatch, lease.ErrIdempotencyMismatch},
		"used before, and one released": {mismatch, released, lease.ErrIdempotencyMismatch},
		"ended, and used before":        {hears(leaseNotFound), mismatch, lease.ErrIdempotencyMismatch},
		"refused, and one released":     {released, hears(&leasepb.Result{Code: leasepb.Code_INVALID}), api.ErrOutcomeUnknown},
		"none is done":                  {overloaded, overloaded, ErrOverloaded},
		"not held, and one is not done": {hears(notHolder), overloaded, ErrOverloaded},
		"not done, and one is unknown":  {overloaded, unknown, api.ErrOutcomeUnknown},
		"unknown, and one is not done":  {unknown, overloaded, api.ErrOutcomeUnknown},
		"only the home has released":    {released, overloaded, api.ErrOutcomeUnknown},
		"only the other has released":   {overloaded, released, api.ErrOutcomeUnknown},
		"released, and one never began": {released, notStarted, api.ErrOutcomeUnknown},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReleaseRig(t, nil, "jobs/x:1", "a/x:2")
			c.home(r.parts[0])
			c.other(r.parts[1])
			if _, err := r.done(); !errors.Is(err, c.want) {
				t.Errorf("got %v, want %v", err, c.want)
			}
		})
	}
}

func TestS6AbandonedParallelReleaseHasAnUnknownOutcome(t *testing.T) {
	r := newReleaseRig(t, nil, "jobs/x:1", "a/x:2")
	r.step(RequestEvent{Cancelled: context.Canceled})
	if _, err := r.done(); !errors.Is(err, api.ErrOutcomeUnknown) {
		t.Errorf("got %v", err)
	}
}
