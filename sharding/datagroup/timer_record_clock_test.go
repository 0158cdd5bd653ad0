package datagroup

import (
	"fmt"
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// sleep lets time pass, and gives the leader only the turns that it requests.
func (r *rig) sleep(d time.Duration) {
	end := r.now + d
	for r.pass(0); r.now < end; {
		if _, wake := r.s.CollectProposals(r.now, 0); wake != 0 && wake <= end {
			r.pass(wake - r.now)
		} else {
			r.now = end
		}
	}
}

// storeRecords stores some keys and one lane.
func (r *rig) storeRecords(keys int) {
	r.doBatch(1, releaseOperation(1, "x"))
	for n := range keys {
		cmd := forceRelease("x", 0)
		cmd.Key = &leasepb.IdempotencyKey{Hash: fmt.Appendf(nil, "%016d", n), BodyHash: make([]byte, 16)}
		r.do(cmd)
	}
}

func (r *rig) requireRecords(want int) {
	r.t.Helper()
	if stats := r.s.State.Stats(); stats.IdempotencyKeys+stats.Lanes != want {
		r.t.Fatalf("%d keys and %d lanes at %v, want %d records", stats.IdempotencyKeys, stats.Lanes, r.now, want)
	}
}

func TestR37RecordsExpireOnTime(t *testing.T) {
	move := &leasepb.Move{Number: 1, Ranges: []*leasepb.HashRange{{Last: ^uint64(0)}}}
	const idlePause = lease.KeyRetention / idleAgingDivisor
	for name, c := range map[string]struct {
		disturb func(*rig)
		delay   time.Duration
	}{
		"one leader":  {func(*rig) {}, 0},
		"a hand-over": {(*rig).handOver, 0},
		"a failover":  {(*rig).replaceLeader, idlePause},
		"a cancelled move": {func(r *rig) {
			r.do(&leasepb.Command{Op: &leasepb.Command_Freeze{Freeze: &leasepb.Freeze{Move: move}}})
			r.do(&leasepb.Command{Op: &leasepb.Command_Thaw{Thaw: &leasepb.Thaw{Move: move}}})
		}, idlePause + agingInterval},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.storeRecords(2)
			r.sleep(lease.KeyRetention / 2)
			c.disturb(r)
			r.sleep(lease.KeyRetention/2 - 1)
			r.requireRecords(3)
			r.sleep(2*agingInterval + c.delay)
			r.requireRecords(0)
			r.proposed = nil
			if r.sleep(time.Minute); len(r.proposed) > 0 {
				t.Errorf("a group without records proposes %v", r.proposed)
			}
		})
	}
}

func TestR37BacklogNeedsNoPause(t *testing.T) {
	r := newRig(t)
	r.storeRecords(2500)
	r.sleep(agingInterval + lease.KeyRetention)
	r.requireRecords(0)
}

func TestR37ExpiryWaitsAfterAPauseAndARefusal(t *testing.T) {
	r := newRig(t)
	r.storeRecords(1)
	r.sleep(agingInterval)
	r.now += lease.KeyRetention
	resumed := r.now
	if proposed := r.turn(resumed); len(proposed) > 0 {
		t.Fatalf("proposed %v before reading the retries", proposed)
	}
	r.now += standstillGrace
	if proposed := r.turn(resumed); len(proposed) != 1 {
		t.Fatalf("proposed %v, want one entry", proposed)
	}
	r.refuse()
	r.sleep(proposalRetryPause - 1)
	r.requireRecords(2)
	r.sleep(1)
	r.requireRecords(0)
}
