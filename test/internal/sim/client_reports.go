package sim

import (
	"fmt"
	"time"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"

	"lockd/lease/leasepb"
	"lockd/test/internal/history"
)

// This file has the reports that clients send with releases. past_holds.go looks for them in the histories.

// drawReport returns the report for one send of a release, or nil. Each send has its own, so that the history shows
// which one has counted. A retry without one is that of a client whose report a proxy has refused.
//
// It uses no random numbers of the run, so that reports change nothing else in it.
func (s *Sim) drawReport() *leasepb.Ending {
	s.pastHolds.reportCount++
	reason := fmt.Sprint("report ", s.pastHolds.reportCount)
	x := xxhash.Sum64String(fmt.Sprint(s.cfg.Seed, reason))
	status := uint32(x >> 56)
	switch x % 8 {
	case 0, 1:
		return nil
	case 2:
		return &leasepb.Ending{Reason: reason}
	case 3:
		return &leasepb.Ending{ExitStatus: &status}
	case 4, 5:
		status = 0
	}
	return &leasepb.Ending{ExitStatus: &status, Reason: reason}
}

// runReportingJob holds locks in several namespaces, and releases them as the usual users never do: without tokens or
// even names, and again after the response, with another report.
func (c *simulatedClient) runReportingJob() {
	s, owner := c.sim, c.user.NewOwner()
	acquire := &leasepb.Acquire{OneShot: &leasepb.NewLease{Owner: owner, TtlMs: 3000}, WaitMs: 1000}
	for _, i := range s.rng.Perm(len(namespaces))[:2+s.rng.IntN(len(namespaces)-1)] {
		acquire.Locks = append(acquire.Locks, &leasepb.LockRequest{
			Namespace: namespaces[i], Lock: pacedLockName, Mode: leasepb.Mode_MODE_SHARED, Permits: 1,
		})
	}
	s.trackedAcquire(owner).mayBeTransaction = true
	cmd := &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: acquire}}
	granted := c.sendCommand(c.randomNodeIndex(), cmd, time.Second, 0, owner)
	c.Sleep(s.randomDuration(time.Millisecond, 500*time.Millisecond))
	if granted.kind != history.OutcomeGranted {
		return
	}

	release := &leasepb.Release{Lease: granted.result.Lease, Multi: true}
	if s.randomChance(0.6) {
		release.Namespace = acquire.Locks[0].Namespace
		for _, l := range acquire.Locks {
			release.Locks = append(release.Locks, &leasepb.ReleaseRef{Namespace: l.Namespace, Lock: l.Lock})
		}
	}
	cmd = &leasepb.Command{Op: &leasepb.Command_Release{Release: release}}
	if s.randomChance(0.7) {
		cmd.Key = &leasepb.IdempotencyKey{Hash: s.randomHash(), BodyHash: s.randomHash()}
	}
	for range 3 {
		send := proto.CloneOf(cmd)
		send.Ending = s.drawReport()
		c.sendCommand(c.randomNodeIndex(), send, 0, 0, "release")
	}
}
