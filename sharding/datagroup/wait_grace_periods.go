package datagroup

import (
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// An attempt is attached while its serving node has a call open for it at this leader, and detached otherwise.
// The leader cancels an attempt that stays detached for a grace period. If it has granted the locks meanwhile, the
// Cancel takes them back (R13).
//
// The timers only decide when to propose a Cancel. Whether it has an effect is decided in the log: a node
// reattaches an attempt with a later send, and a client with a retry under its key. If that entry comes first,
// the Cancel leaves the wait or the grant alone. Otherwise the request begins anew.

// minGracePeriod leaves a client the time to connect to another node.
const minGracePeriod = time.Second

// detachment is the grace period of a detached attempt.
type detachment struct {
	reason leasepb.CancelReason
	period time.Duration
	// endsAt is 0 until startTimers has run. A call is closed between two events, when the leader does not
	// know the time.
	endsAt time.Duration
	// isInherited is set if the attempt was sent to an earlier leader, or to another group.
	isInherited bool
	cancel      *leasepb.Command
	grantedAt   time.Duration // 0 while the attempt waits
}

// gracePeriods are the detached attempts of a leader.
type gracePeriods struct {
	leader      *shardLeader
	detachments map[lease.AttemptID]*detachment
	unstarted   []lease.AttemptID
	timers      timerHeap[lease.AttemptID]
	// reattachedAt is when each process, by its boot, has last reattached an inherited attempt.
	reattachedAt map[uint64]time.Duration
}

func newGracePeriods(l *shardLeader) gracePeriods {
	return gracePeriods{
		leader: l, detachments: make(map[lease.AttemptID]*detachment), reattachedAt: make(map[uint64]time.Duration),
	}
}

func (g *gracePeriods) period() time.Duration {
	return max(minGracePeriod, 2*g.leader.shard.config.ElectionTimeout)
}

// afterClosedCall returns the grace period of a request that its serving node has given up. Only a client with a
// key can come back.
func (g *gracePeriods) afterClosedCall(hasKey bool) *detachment {
	d := &detachment{reason: leasepb.CancelReason_CANCEL_CLIENT_GONE}
	if hasKey {
		d.period = g.period()
	}
	return d
}

func (g *gracePeriods) afterLostLink() *detachment {
	return &detachment{reason: leasepb.CancelReason_CANCEL_NODE_GONE, period: g.period()}
}

// afterTakeover returns the grace period of an inherited attempt. It is longer, because a node needs a little more
// than one period to notice that the previous leader has gone silent.
func (g *gracePeriods) afterTakeover() *detachment {
	return &detachment{reason: leasepb.CancelReason_CANCEL_NODE_GONE, period: g.period() * 3 / 2, isInherited: true}
}

// cancelWaitAfter begins the grace period of a waiting attempt, unless it is detached already.
func (g *gracePeriods) cancelWaitAfter(d *detachment, w lease.WaitingAttempt) {
	if g.detachments[w.Attempt] != nil {
		return
	}
	d.cancel = cancelCommand(w, d.reason)
	g.add(w.Attempt, d)
}

// takeBackAfter takes back a grant of this leader when a grace period ends, which may have begun earlier. The
// caller must be certain that the result has reached no node.
func (g *gracePeriods) takeBackAfter(d detachment, a lease.AttemptID, cancel *leasepb.Command, now time.Duration) {
	d.cancel, d.grantedAt = cancel, now
	g.add(a, &d)
}

func (g *gracePeriods) add(a lease.AttemptID, d *detachment) {
	g.remove(a)
	g.detachments[a] = d
	g.unstarted = append(g.unstarted, a)
}

// remove ends the grace period of an attempt without a Cancel, and returns it, or nil if there is none.
func (g *gracePeriods) remove(a lease.AttemptID) *detachment {
	d := g.detachments[a]
	delete(g.detachments, a)
	g.timers.stopTimer(a)
	return d
}

// reattach ends the grace period of an attempt whose later send was queued or granted.
func (g *gracePeriods) reattach(now time.Duration, a lease.AttemptID) {
	if d := g.remove(a); d != nil && d.isInherited {
		g.reattachedAt[a.Boot] = now
	}
}

func (g *gracePeriods) startTimers(now time.Duration) {
	for _, a := range g.unstarted {
		d := g.detachments[a]
		if d == nil {
			continue
		}
		if d.endsAt == 0 {
			d.endsAt = now + d.period
		}
		g.timers.applyChange(now, a, lease.TimerChange{Duration: max(0, d.endsAt-now)})
	}
	g.unstarted = nil
}

// cancelOverdue proposes the Cancels of the attempts whose grace period is over.
func (g *gracePeriods) cancelOverdue(resumed time.Duration) {
	l := g.leader
	g.startTimers(l.now)
	g.timers.resumedAt = resumed
	for _, tm := range g.timers.fireExpired(l.now, maxCancels-l.openEntries.cancels) {
		d := g.detachments[tm.id]
		switch reattachedAt, isBusy := g.reattachedAt[tm.id.Boot]; {
		case d.grantedAt != 0 && l.now-d.grantedAt > lease.KeyRetention/2:
			g.remove(tm.id) // the group may have forgotten a later send by the time that the Cancel is applied (R27)
		case d.isInherited && isBusy && l.now < reattachedAt+g.period():
			g.timers.rearmTimer(tm, reattachedAt+g.period()) // the process is still resending a long queue
		default:
			g.proposeCancel(tm, d)
		}
	}
}

func (g *gracePeriods) proposeCancel(tm *leaderTimer[lease.AttemptID], d *detachment) {
	g.leader.proposeCancel(d.cancel, func(err error) {
		switch {
		case g.detachments[tm.id] != d: // the wait has ended, or the attempt was reattached
		case err == nil && d.grantedAt != 0:
			g.remove(tm.id)
		default:
			g.leader.rearmTimers(&g.timers, []*leaderTimer[lease.AttemptID]{tm}, err)
		}
	})
}
