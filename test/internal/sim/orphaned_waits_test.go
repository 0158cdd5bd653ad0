package sim

import (
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/test/internal/history"
	"lockd/test/internal/users"
)

// Clients give up their waits during outages, when no node can cancel them, and do not retry. The lock is held for so
// long that the waits would stay until the next release. checkAllWaits reports them.
func TestWaitsEndWithTheirRequests(t *testing.T) {
	outages := []func(*Sim){
		func(s *Sim) { s.crashAndRestart(s.randomNode()) },
		func(s *Sim) { s.cutOff(s.randomNode()) },
		func(s *Sim) {
			survivor := s.randomNode()
			s.CrashNodes(func(n *simulatedNode) bool { return n != survivor })
		},
		func(s *Sim) { s.CrashNodes(func(*simulatedNode) bool { return true }) },
	}
	orphans := 0
	for seed := range seedCount(20) {
		r, err := simulate(t, Config{
			Seed: seed, FaultDuration: time.Minute, WithoutFaults: true, NodeCount: 3, GroupCount: 3, ClientCount: 8,
			startFaults: func(s *Sim) {
				for i, outage := range outages {
					s.scheduleFault(time.Duration(6+14*i)*time.Second, func() { outage(s) })
				}
			},
			clientScript: func(c *simulatedClient) {
				c.Sleep(3 * time.Second) // the groups have leaders by then
				for c.sim.healedAt == 0 {
					c.waitImpatiently()
				}
				c.lookUntilHealed()
			},
		})
		if err != nil {
			report(t, r, err)
		}
		orphans += r.EventCounts["orphaned waits"]
	}
	if orphans < atLeast(100) {
		t.Errorf("%d waits were seen without a request: the test exercised nothing", orphans)
	}
}

// waitImpatiently requests a busy lock with a long wait, and leaves after a few seconds.
func (c *simulatedClient) waitImpatiently() {
	u := c.user
	l := users.Lease{Home: namespaces[0], TTL: 10 * time.Second}
	if u.Chance(0.6) {
		if l.Home = namespaces[u.IntN(len(namespaces))]; !u.Create(&l) {
			c.Sleep(time.Second)
			return
		}
		stop := u.KeepAlive(l)
		defer func() { // the end of the lease must not be what ends the wait
			c.sim.scheduleAfter(3*maxOrphanedWait, stop)
		}()
	}
	locks := []history.Operation{users.ExclusiveLock(namespaces[0], "busy")}
	if u.Chance(0.2) {
		locks = append(locks, users.ExclusiveLock(namespaces[1], "other"))
	}
	o := users.AcquireOptions{Owner: u.NewOwner(), Wait: time.Minute, LeavesAfter: u.Between(time.Second, 6*time.Second)}
	if u.Chance(0.5) {
		o.IdempotencyKey = o.Owner
	}
	held := u.Acquire(&l, locks, o)
	if held == nil {
		c.Sleep(time.Second)
		return
	}
	c.Sleep(l.TTL - time.Second)
	u.Release(l, held)
}

func TestReferenceModelReportsOrphanedWaits(t *testing.T) {
	id, name := lease.NewID("jobs", [12]byte{1}), lockName{"jobs", "one"}
	acquireOf := func(owner string) *leasepb.Command {
		return &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: &leasepb.Acquire{Lease: id[:], Owner: owner}}}
	}
	for _, c := range []struct {
		name        string
		meanwhile   func(*Sim)
		isViolation bool
	}{
		{"nothing", func(*Sim) {}, true},
		{"another request of the lease", func(s *Sim) { s.noteOpenCall(acquireOf("other")) }, false},
		{"a late Prepare", func(s *Sim) { s.noteLatePrepare(&leasepb.Prepare{Acquire: acquireOf("").GetAcquire()}) }, false},
		{"an election", func(s *Sim) { s.reference.groupRecord(1).lastLeaderAt = s.now }, false},
		{"a fault", func(s *Sim) { s.reference.lastDisturbedAt = s.now }, false},
	} {
		for check, run := range map[string]func(*referenceModel){
			"queue": (*referenceModel).checkAllWaits,
			"grant": func(w *referenceModel) { w.checkGrantedWait(name, w.lockHistories[name], id) },
		} {
			s := newIdleSimulation()
			grantAll(s.reference.groupRecord(1), id)
			queue := []queueEntry{{lease: id, acquire: s.trackedAcquire("first")}}
			s.reference.lockHistories[name] = &lockHistory{queue: queue}
			end := s.noteOpenCall(acquireOf("first"))
			end()
			s.now += maxOrphanedWait
			c.meanwhile(s)
			s.now += time.Second
			if run(s.reference); (s.violation != nil) != c.isViolation {
				t.Errorf("%s after %s: violation %v, want one: %t", check, c.name, s.violation, c.isViolation)
			}
		}
	}
}
