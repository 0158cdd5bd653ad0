package sim

import (
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/test/internal/history"
	"lockd/test/internal/users"
)

// This file has jobs with a minimum hold. reference_minimum_holds.go checks their locks.

// maxSimulatedHold is shorter than the time for which the scenarios close a group that they reset.
const maxSimulatedHold = 5 * time.Second

// jobLocks are in every namespace. There are several, because a hold keeps its lock from all other jobs.
var jobLocks = []string{pacedLockName, pacedLockName + "-2", pacedLockName + "-3", pacedLockName + "-4"}

// laterLock is one that a job acquires while it runs.
const laterLock = pacedLockName + "-later"

// jobWithHold is an acquire with a minimum hold, and its grant.
type jobWithHold struct {
	users.Request
	hold    time.Duration
	resizes bool
	grant   *leasepb.Result
}

// hasJobsWithHolds selects a quarter of the random runs.
func (s *Sim) hasJobsWithHolds() bool {
	return s.isRandomRun() && s.cfg.clientScript == nil && s.cfg.Seed%8 >= 6
}

// startJobsWithHolds adds hosts that run jobs until the clients end.
func (s *Sim) startJobsWithHolds(hosts int) {
	for range hosts {
		s.startExtraUser(s.randomDuration(0, 3*time.Second), func(c *simulatedClient) {
			for !s.clientsEnding {
				c.pauseIfRequested()
				c.runAnyJob()
			}
		})
	}
}

// runAnyJob also has holders without a hold, which must respect the others.
func (c *simulatedClient) runAnyJob() {
	switch x := c.sim.rng.Float64(); {
	case x < 0.1:
		c.usePacedLock()
	case x < 0.35:
		c.runScheduledJob(c.drawHold())
	default:
		c.runJobWithHold()
	}
}

func (c *simulatedClient) drawHold() time.Duration {
	return c.sim.randomDuration(200*time.Millisecond, maxSimulatedHold).Truncate(time.Millisecond)
}

func (c *simulatedClient) newJobWithHold(hold time.Duration, locks ...history.Operation) *jobWithHold {
	return &jobWithHold{
		hold: hold, Operations: locks, Owner: c.user.NewOwner(), Lease: users.Lease{TTL: time.Second},
	}
}

func (c *simulatedClient) drawJobLocks() (locks []history.Operation) {
	s, count := c.sim, 1
	if s.randomChance(0.4) {
		count = 2 + s.rng.IntN(len(namespaces)-1)
	}
	for _, i := range s.rng.Perm(len(namespaces))[:count] {
		n := s.rng.IntN(len(jobLocks))
		lock := users.ExclusiveLock(namespaces[i], jobLocks[n])
		if s.randomChance(0.2) { // otherwise each lock has its usual mode, so that holders meet
			n = s.rng.IntN(len(jobLocks))
		}
		switch n {
		case 1:
			lock.Requested.Mode = historyMode(leasepb.Mode_MODE_SHARED)
		case 2:
			lock.Requested.Mode = historyMode(leasepb.Mode_MODE_PERMIT)
			lock.Requested.Permits, lock.Requested.PermitLimit = 1+s.rng.IntN(2), maxSimulatedLimit-s.rng.IntN(2)
			lock.WantsSlots = s.randomChance(0.5)
		}
		locks = append(locks, lock)
	}
	return locks
}

// runJobWithHold acquires locks with a hold, and ends them in any way. It may give up before the response.
func (c *simulatedClient) runJobWithHold() {
	s := c.sim
	defer func() { c.Sleep(s.randomDuration(time.Millisecond, 200*time.Millisecond)) }()
	job := c.newJobWithHold(c.drawHold(), c.drawJobLocks()...)
	job.resizes = s.randomChance(0.8)
	if s.randomChance(0.4) {
		job.Wait = s.randomDuration(0, 2*time.Second).Truncate(time.Millisecond)
	}
	if s.randomChance(0.6) {
		job.IdempotencyKey = job.Owner
	}
	if s.randomChance(0.25) {
		c.abandonJob(job, s.randomDuration(time.Millisecond, 15*time.Millisecond))
		return
	}
	if !c.acquireJob(job) {
		return
	}
	switch x := s.rng.Float64(); {
	case x < 0.15:
		c.renewJob(job, s.randomDuration(0, job.hold*3/2))
	case x < 0.3:
		c.acquireLater(job, users.ExclusiveLock(s.randomNamespace(), laterLock))
	case x < 0.6:
		c.Sleep(s.randomDuration(0, 300*time.Millisecond))
	}
	switch x := s.rng.Float64(); {
	case x < 0.2: // the host dies
	case x < 0.55:
		c.releaseJob(job, nil)
	case x < 0.7:
		c.releaseJob(job, new(s.rng.Int64N(2)*s.rng.Int64N(1500)))
	case x < 0.9:
		c.revokeJob(job, false)
	case x < 0.95:
		c.revokeJob(job, true)
	default:
		c.forceJob(job)
	}
}

func (j *jobWithHold) acquireCommand() *leasepb.Command {
	cmd := newAcquireCommand(&j.Request)
	cmd.GetAcquire().OneShot.HoldMs = j.hold.Milliseconds()
	for _, l := range cmd.GetAcquire().Locks {
		l.Resize = j.resizes && l.Mode == leasepb.Mode_MODE_PERMIT
	}
	return cmd
}

// acquireJob reports whether the job has got its locks. With a key, it retries once after an unknown outcome.
func (c *simulatedClient) acquireJob(job *jobWithHold) bool {
	o := c.sendAcquire(c.randomNodeIndex(), &job.Request, job.acquireCommand())
	if o.kind == history.OutcomeUnknown && job.IdempotencyKey != "" {
		job.IsRepeated = true
		o = c.sendAcquire(c.randomNodeIndex(), &job.Request, job.acquireCommand())
	}
	job.grant = o.result
	return o.kind == history.OutcomeGranted
}

// acquireLater acquires one more lock under the lease of a job. That lock gets the hold too.
func (c *simulatedClient) acquireLater(job *jobWithHold, lock history.Operation) {
	r := &users.Request{Operations: []history.Operation{lock}, Owner: c.user.NewOwner()}
	r.Lease.ID = lease.IDFromBytes(job.grant.Lease).String()
	if c.sendAcquire(c.randomNodeIndex(), r, newAcquireCommand(r)).kind == history.OutcomeGranted {
		c.sim.eventCounts["holds of later locks"]++
	}
}

// abandonJob sends the acquire, and disconnects after a while. With a key, it then withdraws the acquire.
func (c *simulatedClient) abandonJob(job *jobWithHold, after time.Duration) {
	job.LeavesAfter = after
	if job.IdempotencyKey != "" {
		job.WithdrawsAfter = after
	}
	c.sendAcquire(c.randomNodeIndex(), &job.Request, job.acquireCommand())
	if job.IdempotencyKey != "" {
		c.sendWithdrawal(c.randomNodeIndex(), &job.Request, job.acquireCommand())
	}
}

// renewJob sends keepalives for a time.
func (c *simulatedClient) renewJob(job *jobWithHold, d time.Duration) {
	for end := c.Now() + d; c.Now() < end; {
		c.Sleep(job.Lease.TTL / 3)
		c.renewLease(c.randomNodeIndex(), lease.IDFromBytes(job.grant.Lease))
	}
}

// releaseJob releases all locks of a job as package httpapi does. lockDelayMs is nil if the release names none.
func (c *simulatedClient) releaseJob(job *jobWithHold, lockDelayMs *int64) {
	release := &leasepb.Release{Lease: job.grant.Lease, Multi: len(job.grant.Grants) > 1}
	for _, g := range job.grant.Grants {
		release.Locks = append(release.Locks, &leasepb.ReleaseRef{Namespace: g.Namespace, Lock: g.Lock, Token: g.Token})
	}
	if release.Multi {
		release.Namespace = release.Locks[0].Namespace
	}
	cmd := &leasepb.Command{Op: &leasepb.Command_Release{Release: release}}
	if lockDelayMs != nil {
		release.LockDelayMs, cmd.Ending = *lockDelayMs, &leasepb.Ending{EndsHold: true}
	}
	c.sendCommand(c.randomNodeIndex(), cmd, 0, 0, "release")
}

func (c *simulatedClient) revokeJob(job *jobWithHold, isForced bool) {
	end := &leasepb.EndLease{Lease: job.grant.Lease, Forced: isForced}
	c.sendCommand(c.randomNodeIndex(), &leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: end}}, 0, 0, "revoke")
}

// forceJob takes each lock from a job, with the default lock-delay.
func (c *simulatedClient) forceJob(job *jobWithHold) {
	for _, g := range job.grant.Grants {
		force := &leasepb.ForceRelease{Lock: &leasepb.LockRef{Namespace: g.Namespace, Lock: g.Lock}, Reason: "test"}
		cmd := &leasepb.Command{Op: &leasepb.Command_ForceRelease{ForceRelease: force}}
		c.sendCommand(c.randomNodeIndex(), cmd, 0, 0, "force")
	}
}
