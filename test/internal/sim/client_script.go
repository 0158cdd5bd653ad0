package sim

import (
	"slices"
	"strings"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/test/internal/history"
)

// There are few namespaces, so that clients compete for their locks.
var namespaces = []string{"jobs", "deploy", "storage"}

// pacedLockName is a lock in every namespace with lock-delays after releases and with
// changing limits. The history does not have its operations; the reference model checks
// them.
const pacedLockName = "paced"

// isPaced also recognizes the other locks of jobs with a minimum hold, which the history does not have either.
func isPaced(lock string) bool { return strings.HasPrefix(lock, pacedLockName) }

// pacedPool names the slots of the paced lock.
var pacedPool = [maxSimulatedLimit]string{"a", "b", "c", "d"}

// runScript is the usual script: the work of a user, batches, and some requests that only the reference
// model can check. It ends when clientsEnding is set.
func (c *simulatedClient) runScript() {
	for !c.sim.clientsEnding {
		c.pauseIfRequested()
		switch x := c.sim.rng.Float64(); {
		case x < 0.04:
			c.usePacedLock()
		case x < 0.09:
			c.listAndCheckNamespaces()
		case x < 0.21:
			c.useLane()
		case x < 0.25:
			c.releaseAndReacquire()
		case x < 0.4:
			c.useBriefMultilock()
		default:
			c.user.Step()
		}
	}
}

// usePacedLock acquires a lock in any mode, and gives it back in one of the ways that leave
// a part of the lock taken.
func (c *simulatedClient) usePacedLock() {
	s := c.sim
	want := &leasepb.LockRequest{Namespace: s.randomNamespace(), Lock: pacedLockName, Permits: 1}
	switch s.rng.IntN(4) {
	case 0:
		want.Mode = leasepb.Mode_MODE_SHARED
	case 1, 2:
		want.Mode = leasepb.Mode_MODE_PERMIT
		want.Limit, want.Resize = 1+s.rng.Int64N(maxSimulatedLimit), s.randomChance(0.7)
		want.Permits = 1 + s.rng.Int64N(want.Limit)
		want.Slots = s.randomChance(0.7)
		if want.Slots && s.randomChance(0.3) {
			want.Pool = pacedPool[:want.Limit]
		}
	}
	owner, wait := c.user.NewOwner(), s.randomDuration(0, 2*time.Second).Truncate(time.Millisecond)
	o := c.sendCommand(c.randomNodeIndex(), &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: &leasepb.Acquire{
		OneShot: &leasepb.NewLease{Owner: owner, TtlMs: 1000 + s.rng.Int64N(3000)}, Locks: []*leasepb.LockRequest{want}, WaitMs: wait.Milliseconds(),
	}}}, wait, 0, owner)
	if o.kind != history.OutcomeGranted {
		return
	}
	id, token := lease.IDFromBytes(o.result.Lease), o.result.Grants[0].Token
	if s.randomChance(0.5) {
		c.changeTTL(id, s.randomDuration(time.Second, 5*time.Second).Truncate(time.Millisecond))
	}
	c.Sleep(s.randomDuration(0, 500*time.Millisecond))
	delay := s.rng.Int64N(1500)
	var forcedDelay *int64 // nil: the default
	if s.randomChance(0.7) {
		forcedDelay = new(delay * s.rng.Int64N(2))
	}
	cmd := &leasepb.Command{}
	switch s.rng.IntN(4) {
	case 0: // the client vanishes
		return
	case 1:
		cmd.Ending = s.drawReport()
		cmd.Op = &leasepb.Command_Release{Release: &leasepb.Release{
			Lease: id[:], Locks: []*leasepb.ReleaseRef{{Namespace: want.Namespace, Lock: want.Lock, Token: token}}, LockDelayMs: delay,
		}}
	case 2:
		cmd.Op = &leasepb.Command_ForceRelease{ForceRelease: &leasepb.ForceRelease{
			Lock: &leasepb.LockRef{Namespace: want.Namespace, Lock: want.Lock}, Reason: "test", LockDelayMs: forcedDelay,
		}}
	default:
		cmd.Op = &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: id[:], Forced: true, LockDelayMs: forcedDelay}}
	}
	c.sendCommand(c.randomNodeIndex(), cmd, 0, 0, "paced")
}

// listAndCheckNamespaces lists all namespaces page by page. The list must have no
// duplicates, and must contain each namespace in which a lock kept its exclusive holder
// meanwhile.
func (c *simulatedClient) listAndCheckNamespaces() {
	s := c.sim
	held, moved := s.reference.exclusiveHolds(), s.reference.lastMoveStepAt
	limit := 1 + s.rng.IntN(3)
	var listed []string
	for after, more := "", true; more; more = after != "" {
		at := c.randomNodeIndex() // the number of nodes may have changed since the last page
		o := c.listNamespaces(at, after, limit)
		if o.kind != history.OutcomeDone {
			return
		}
		listed, after = append(listed, o.names...), o.nextPage
	}
	for i := 1; i < len(listed); i++ {
		if listed[i-1] >= listed[i] {
			s.reportViolation("a list is not sorted: namespace %s comes after %s", listed[i], listed[i-1])
		}
	}
	still := s.reference.exclusiveHolds()
	for h := range held {
		if still[h] && !slices.Contains(listed, h.lock.namespace) {
			s.reportViolation("%v was held by %s during the whole list, and its namespace is missing in %v", h.lock, h.lease, listed)
		}
	}
	if s.reference.lastMoveStepAt != moved {
		s.eventCounts["lists while namespaces moved"]++
	}
}
