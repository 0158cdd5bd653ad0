package sim

import (
	"errors"
	"fmt"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/lease/lockhistory"
	"lockd/test/internal/history"
)

// jobPeriod is the time between two due times of the simulated job.
const jobPeriod = 2 * time.Second

// runScheduledJob starts the job of a namespace as a host in some time zone does, or repeats it. The job's lock is the
// paced one, so other kinds of holders leave their lock-delays on it. reference_jobs.go checks the outcome.
// hold is 0 for a host that leaves its minimum hold to the release.
func (c *simulatedClient) runScheduledJob(hold time.Duration) {
	s, owner, name := c.sim, c.user.NewOwner(), lockName{c.sim.randomNamespace(), pacedLockName}
	zoneOffset := s.randomDuration(0, 2*jobPeriod)
	job := jobStart{due: fmt.Sprint("night ", int64((s.now-zoneOffset)/jobPeriod)), isRepeat: s.randomChance(0.4)}
	s.trackedAcquire(owner).job = job
	cmd := &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: &leasepb.Acquire{
		OneShot:  &leasepb.NewLease{Owner: owner, TtlMs: 1000, HoldMs: hold.Milliseconds()},
		Locks:    []*leasepb.LockRequest{{Namespace: name.namespace, Lock: name.lock, Permits: 1}},
		Metadata: []*leasepb.MetadataPair{{Key: lockhistory.DueKey, Value: job.due}},
		Again:    job.isRepeat,
	}}}
	if s.randomChance(0.5) {
		cmd.Key = &leasepb.IdempotencyKey{Hash: s.randomHash(), BodyHash: s.randomHash()}
	}
	o := c.sendCommand(c.randomNodeIndex(), cmd, 0, 0, owner)
	if held, isHeld := errors.AsType[*lease.LockHeldError](o.err); isHeld {
		s.reference.checkJobRefusal(name, job, held.JobRefusal)
	}
	c.Sleep(s.randomDuration(time.Millisecond, 200*time.Millisecond))
	hasCrashed := s.randomChance(0.1)
	if o.kind != history.OutcomeGranted || hasCrashed {
		return
	}
	release := &leasepb.Release{
		Lease: o.result.Lease, LockDelayMs: s.rng.Int64N(2) * s.rng.Int64N(1500),
		Locks: []*leasepb.ReleaseRef{{Namespace: name.namespace, Lock: name.lock, Token: o.result.Grants[0].Token}},
	}
	report := &leasepb.Ending{ExitStatus: new(s.rng.Uint32N(3))}
	cmd = &leasepb.Command{Ending: report, Op: &leasepb.Command_Release{Release: release}}
	c.sendCommand(c.randomNodeIndex(), cmd, 0, 0, "release")
}
