package sim

import (
	"fmt"
	"testing"
	"time"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/test/internal/history"
	"lockd/test/internal/users"
)

// In a cluster without faults every request gets a certain answer. The reference model
// checks that a lease without keepalives ends within a second after its TTL.
func TestHealthyCluster(t *testing.T) {
	for seed := range seedCount(10) {
		r, err := simulate(t, Config{Seed: seed, FaultDuration: 30 * time.Second, WithoutFaults: true})
		if err != nil {
			report(t, r, err)
			continue
		}
		if r.EventCounts["expiries"] == 0 || r.EventCounts["grants to waiters"] == 0 {
			t.Errorf("seed %d: %d leases expired, %d locks passed to a waiter: the test exercised nothing", seed, r.EventCounts["expiries"], r.EventCounts["grants to waiters"])
		}
		if n := r.EventCounts["unanswered"]; n > 0 {
			t.Errorf("seed %d: %d requests got no answer", seed, n)
		}
	}
}

// A group with long turns is busy, but its process has not stood still. If a leader
// confused the two, it would never end leases, waits, lock-delays and keys (R-time). The
// reference model checks that they end in time.
func TestBusyGroupsExpireInTime(t *testing.T) {
	for seed := range seedCount(10) {
		r, err := simulate(t, Config{Seed: seed, FaultDuration: 30 * time.Second, WithoutFaults: true, turnDuration: busyTurnDuration})
		if err != nil {
			report(t, r, err)
			continue
		}
		if r.EventCounts["expiries"] == 0 {
			t.Errorf("seed %d: no lease expired: the test exercised nothing", seed)
		}
	}
}

// All nodes are paused for longer than the TTLs. Keepalives that arrived meanwhile wait
// in the sockets, so no lease may expire when the nodes resume (R-time).
func TestPauseOfAllEndsNoLease(t *testing.T) {
	for seed := range seedCount(30) {
		held := 0
		var pausedAt time.Duration
		r, err := Run(Config{
			Seed: seed, FaultDuration: 15 * time.Second, WithoutFaults: true,
			clientScript: func(c *simulatedClient) { held += c.keepOne(20 * time.Second) },
			startFaults: func(s *Sim) {
				s.scheduleAfter(8*time.Second, func() {
					pausedAt = s.now
					for _, n := range s.nodes {
						s.pauseForDuration(n, 5*time.Second+s.randomDuration(0, 20*time.Millisecond))
					}
				})
			},
		})
		if err != nil {
			report(t, r, err)
		}
		if pausedAt == 0 || held == 0 {
			t.Errorf("seed %d: %d leases were held, all paused at %s: the test exercised nothing", seed, held, pausedAt)
		}
		if n := r.EventCounts["expiries"]; n > 0 {
			t.Errorf("seed %d: %d leases expired though their clients kept them alive", seed, n)
		}
	}
}

// keepOne acquires a lock, keeps it for a while and releases it. It returns 1 if it got
// the lock.
func (c *simulatedClient) keepOne(d time.Duration) (held int) {
	c.Sleep(3 * time.Second) // the groups have leaders by then
	l, acquired := c.acquireOwnLock(2 * time.Second)
	if acquired == nil {
		return 0
	}
	stop := c.user.KeepAlive(l)
	c.Sleep(d)
	stop()
	c.user.Release(l, acquired)
	c.lookUntilHealed()
	return 1
}

// acquireOwnLock acquires a lock that no other client wants, with a new lease.
func (c *simulatedClient) acquireOwnLock(ttl time.Duration) (users.Lease, []history.Operation) {
	l := users.Lease{Home: namespaces[c.user.ID%len(namespaces)], TTL: ttl}
	lock := users.ExclusiveLock(l.Home, fmt.Sprint("own-", c.user.ID))
	held := c.user.Acquire(&l, []history.Operation{lock}, users.AcquireOptions{Owner: c.user.NewOwner()})
	return l, held
}

// lookUntilHealed reads locks until the client has got enough answers after the faults.
func (c *simulatedClient) lookUntilHealed() {
	for c.sim.healedAt == 0 || c.certainAnswers < minAnswersPerClient {
		c.user.Look(namespaces[0])
		c.Sleep(100 * time.Millisecond)
	}
}

// whenLed calls do with the leader of group 1 after a while. It tries again while the
// group has no leader, as during a hand-over.
func (s *Sim) whenLed(d time.Duration, do func(leader *simulatedNode)) {
	s.scheduleAfter(d, func() {
		for _, n := range s.nodes {
			if g := n.hostedGroups[1]; g != nil && g.status.IsLeading {
				do(n)
				return
			}
		}
		s.whenLed(10*time.Millisecond, do)
	})
}

// When a leader dies, its group must serve requests again within two seconds.
func TestDeadLeaderIsReplaced(t *testing.T) {
	for seed := range seedCount(30) {
		var died, serves time.Duration
		r, err := Run(Config{
			Seed: seed, FaultDuration: 12 * time.Second, WithoutFaults: true, GroupCount: 1,
			startFaults: func(s *Sim) {
				s.whenLed(6*time.Second, func(n *simulatedNode) {
					died = s.now
					n.crashProcess("killed")
					var checkLeader func()
					checkLeader = func() {
						for _, n := range s.nodes {
							if g := n.hostedGroups[1]; n.bootID != 0 && g != nil && g.status.IsLeading && serves == 0 {
								serves = s.now
							}
						}
						s.scheduleAfter(10*time.Millisecond, checkLeader)
					}
					checkLeader()
				})
			},
		})
		if err != nil {
			report(t, r, err)
		}
		if died == 0 || serves == 0 || serves-died > 2*time.Second {
			t.Errorf("seed %d: the leader was killed at %s, the next one granted a lock at %s", seed, died, serves)
		}
	}
}

// A leader with a hung disk must hand over its leadership, and clients continue with the
// new leader (R21).
func TestHungDiskOfTheLeader(t *testing.T) {
	for seed := range seedCount(30) {
		var hung *simulatedNode
		var served bool
		r, err := Run(Config{
			Seed: seed, FaultDuration: 14 * time.Second, WithoutFaults: true, GroupCount: 1,
			startFaults: func(s *Sim) {
				s.whenLed(6*time.Second, func(n *simulatedNode) {
					hung = n
					n.disk.isHung = true
					answers := func() int { return s.eventCounts["answer granted"] + s.eventCounts["answer done"] }
					before := answers()
					s.scheduleAfter(4*time.Second, func() { served = answers() > before+5 && !hung.hostedGroups[1].status.IsLeading })
				})
			},
		})
		if err != nil {
			report(t, r, err)
		}
		if hung == nil || !served {
			t.Errorf("seed %d: a disk hung: %v; the others served: %v", seed, hung != nil, served)
		}
	}
}

// The reference model and the checks of answers must notice each broken promise.
func TestReferenceModelReportsViolations(t *testing.T) {
	id := lease.NewID("jobs", [12]byte{1})
	other := lease.NewID("jobs", [12]byte{2})
	acquired := func(index, token uint64, id lease.ID, mode leasepb.Mode) *lease.Event {
		return &lease.Event{Index: index, Type: leasepb.EventType_EVENT_ACQUIRED, Namespace: "jobs", Lock: "a", Lease: id, Token: token, Mode: mode}
	}
	queued := func(index uint64, id lease.ID) *lease.Event {
		return &lease.Event{Index: index, Type: leasepb.EventType_EVENT_QUEUED, Namespace: "jobs", Lock: "a", Lease: id}
	}
	const exclusive = leasepb.Mode_MODE_EXCLUSIVE
	for name, events := range map[string][]*lease.Event{
		"two holders":             {acquired(1, 1, id, exclusive), acquired(2, 2, other, exclusive)},
		"a repeated token":        {acquired(1, 1, id, leasepb.Mode_MODE_SHARED), acquired(2, 1, other, leasepb.Mode_MODE_SHARED)},
		"an index goes back":      {acquired(2, 1, id, exclusive), queued(1, other)},
		"a queue entry overtaken": {queued(1, id), acquired(2, 2, other, exclusive)},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSimulation(Config{})
			s.reference = newReferenceModel(s)
			r := s.reference.groupRecord(consensus.GroupID(1))
			grantAll(r, id, other)
			for i, e := range events {
				if s.violation != nil {
					t.Fatalf("event %d of %d was reported as a violation: %v", i-1, len(events), s.violation)
				}
				s.reference.checkEvent(r, e)
			}
			if s.violation == nil {
				t.Error("the reference model reported no violation")
			}
		})
	}
	s := newSimulation(Config{})
	s.reference = newReferenceModel(s)
	s.now = time.Minute
	l := s.reference.leaseLifetime(id)
	l.ttlStarted, l.ttl, l.runsSince = true, 2*time.Second, time.Minute-time.Second
	s.reference.checkExpiry(id)
	if s.violation == nil {
		t.Error("an early expiry was not reported")
	}
	if o := toRequestOutcome(nil, lease.ErrNotHolder); o.kind != history.OutcomeNotHolder {
		t.Errorf("%v", o)
	}
}

// grantAll makes a record's state own all hashes, and creates leases there.
func grantAll(r *groupRecord, ids ...lease.ID) {
	r.fullState.Apply(1, 1, &leasepb.Command{Format: lease.Format, Op: &leasepb.Command_ClaimInitialRanges{ClaimInitialRanges: &leasepb.ClaimInitialRanges{Ranges: []*leasepb.HashRange{{Last: ^uint64(0)}}}}})
	for i, id := range ids {
		r.fullState.Apply(uint64(i)+2, 1, &leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: &leasepb.CreateLease{
			Lease: id[:], Namespace: "jobs", New: &leasepb.NewLease{TtlMs: 1000},
		}}})
	}
}

// Clients die, and the leadership of their group is transferred again and again. The log has
// the remaining times of their leases, so these end nearly as soon as under one leader (R25).
func TestDeadClientsWhileLeadersChange(t *testing.T) {
	const (
		ttl   = 4 * time.Second
		limit = ttl*3/2 + time.Second
	)
	for seed := range seedCount(10) {
		ended, transfers := 0, 0
		var s *Sim
		r, err := Run(Config{
			Seed: seed, FaultDuration: 20 * time.Second, WithoutFaults: true, GroupCount: 1,
			clientScript: func(c *simulatedClient) {
				c.Sleep(3 * time.Second) // the groups have leaders by then
				c.acquireOwnLock(ttl)
				c.lookUntilHealed()
			},
			startFaults: func(simulation *Sim) {
				s = simulation
				var transfer func()
				transfer = func() {
					s.whenLed(s.randomDuration(500*time.Millisecond, ttl), func(leader *simulatedNode) {
						if s.healedAt > 0 {
							return
						}
						transfers++
						leader.transferLeader(1, s.randomNode().id)
						transfer()
					})
				}
				transfer()
			},
		})
		if err != nil {
			report(t, r, err)
			continue
		}
		for _, id := range s.sortedLeases() {
			l := s.reference.leaseLifetime(id)
			if l.endedByTTL {
				ended++
				if lived := l.endedAt - l.runsSince; lived > limit {
					t.Errorf("seed %d: lease %s ended %s after its grant, want %s at most", seed, id, lived, limit)
				}
			}
		}
		if ended == 0 || transfers < 5 {
			t.Errorf("seed %d: %d leases ended during %d transfers: the test exercised nothing", seed, ended, transfers)
		}
	}
}

// The disks of all nodes are slow, for example because they share one. A change of the leader would
// not help, and needs writes itself. So the leader stays, and renews leases (R21).
func TestSlowDisksOfAllNodes(t *testing.T) {
	for seed := range seedCount(30) {
		var before, after consensus.ReplicaStatus
		r, err := Run(Config{
			Seed: seed, FaultDuration: 14 * time.Second, WithoutFaults: true, GroupCount: 1,
			startFaults: func(s *Sim) {
				s.whenLed(6*time.Second, func(leader *simulatedNode) {
					before = leader.hostedGroups[1].status
					for _, n := range s.nodes {
						n.disk.slowSyncTime = time.Second
					}
					s.scheduleAfter(6*time.Second, func() {
						after = leader.hostedGroups[1].status
						for _, n := range s.nodes {
							n.disk.slowSyncTime = 0
						}
					})
				})
			},
		})
		if err != nil {
			report(t, r, err)
		}
		if !after.IsLeading || after.Term != before.Term {
			t.Errorf("seed %d: the leader of term %d was replaced: %+v", seed, before.Term, after)
		}
	}
}
