package routing

import (
	"crypto/rand"
	"errors"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/lease"
	"lockd/sharding/ring"
	"lockd/sharding/shardpb"
)

const (
	isUnknown = shardpb.Holding_HOLDING_UNKNOWN
	isHeld    = shardpb.Holding_HOLDING_HELD
	isNotHeld = shardpb.Holding_HOLDING_NOT_HELD
)

func twoChecks() []*lease.LockCheck {
	return []*lease.LockCheck{{Namespace: "jobs", Lock: "x", Token: 7}, {Namespace: "jobs", Lock: "y"}}
}

func TestR24RenewalWithoutHoldingsDecidesNothing(t *testing.T) {
	b := &KeepaliveBatch{results: []*lease.KeepaliveResult{{Lease: leaseID(1)}}, Checks: twoChecks()}
	q := b.buildRequest(0, Target{})
	raw, err := q.Encode(4, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, arrived, err := DecodeRequest(raw); err != nil || !proto.Equal(arrived, q.Query) {
		t.Fatalf("%v arrived as %v, %v", q.Query, arrived, err)
	}
	if err := b.takeAnswer(&shardpb.Renewals{Renewals: []*shardpb.Renewal{{TtlMs: 1000}}}, 0); err != nil {
		t.Fatal(err)
	}
	if !b.Checks[0].IsOpen() || !b.Checks[1].IsOpen() {
		t.Errorf("the checks are %+v and %+v", b.Checks[0], b.Checks[1])
	}
}

func TestR24ResponsesToALockCheck(t *testing.T) {
	found := func(holdings ...shardpb.Holding) RequestEvent {
		return RequestEvent{HasResponse: true, Response: &shardpb.HeldLocks{Holdings: holdings}}
	}
	failed := func(err error) RequestEvent { return RequestEvent{HasResponse: true, Err: err} }
	for _, c := range []struct {
		name      string
		responses []RequestEvent
		want      [2]string
	}{
		{"all held", []RequestEvent{found(isHeld, isHeld)}, [2]string{"held", "held"}},
		{"one has moved", []RequestEvent{found(isUnknown, isHeld), found(isHeld)}, [2]string{"held", "held"}},
		{"lost after a move", []RequestEvent{found(isHeld, isUnknown), found(isNotHeld)}, [2]string{"held", "lost"}},
		{"a loss decides", []RequestEvent{found(isUnknown, isNotHeld)}, [2]string{"open", "lost"}},
		{"new leader", []RequestEvent{failed(ErrLeaderChanged), found(isHeld, isHeld)}, [2]string{"held", "held"}},
		{"not understood", []RequestEvent{failed(ErrMalformed)}, [2]string{"in doubt", "in doubt"}},
		{"too short", []RequestEvent{found(isHeld)}, [2]string{"in doubt", "in doubt"}},
		{"cancelled", []RequestEvent{found(isHeld, isUnknown), {Cancelled: errors.New("gone")}}, [2]string{"held", "in doubt"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			now, checks, groups := time.Second, twoChecks(), ring.New([]ring.GroupWeight{{Group: 1, Weight: 1}})
			core := NewRequests(Config{
				Self: here, Boot: selfBoot, RandomSource: rand.Reader, Now: func() time.Duration { return now },
			})
			core.AdoptedTopology.Publish(&Topology{Ring: groups, ClusterFormat: lease.Format})
			b := SplitLockChecks(groups, leaseID(1), checks)[0]
			request := core.NewRequestByHash(b.Hash(), b)
			action := request.Step(now, leading, RequestEvent{})
			for _, response := range c.responses {
				for !action.Send && !action.Done {
					now = action.Until
					action = request.Step(now, leading, RequestEvent{})
				}
				if action.Done {
					t.Fatal("the request has ended too early")
				}
				action = request.Step(now, leading, response)
			}
			if got := [2]string{describeCheck(checks[0]), describeCheck(checks[1])}; !action.Done || got != c.want {
				t.Errorf("done: %v, with %q; want %q", action.Done, got, c.want)
			}
		})
	}
}

func describeCheck(c *lease.LockCheck) string {
	switch {
	case c.IsHeld:
		return "held"
	case c.IsLoss():
		return "lost"
	case c.IsOpen():
		return "open"
	}
	return "in doubt"
}
