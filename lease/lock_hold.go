package lease

import (
	"cmp"
	"slices"

	"lockd/lease/leasepb"
)

// A job must run once, although some hosts start it late. So its lease can have a minimum hold, and each of its grants
// starts a lock-delay of that length. While the holder is there, that delay takes nothing from the lock. When the holder
// goes, the delay takes over its share, and the leader's timer simply continues. No clock is read.
//
// The delay has the holder's token as its index, by which each finds the other.

// HoldFormat is the first format with minimum holds. An older replica would ignore them, and diverge.
const HoldFormat = uint64(oldNoHolds) + 1

// MaxLimitWithHold is the greatest limit of a semaphore whose holders have a minimum hold.
const MaxLimitWithHold = maxLockDelays

// maxOutageMillis bounds the outage that a job survives after its hold.
const maxOutageMillis = 5 * 60 * 1000

// knownHold returns the minimum hold that a command names, or 0 if it is malformed or the format has none.
func (s *State) knownHold(millis int64) int64 {
	if s.followsOldRule(oldNoHolds) || millis < 0 || millis > maxOrdinaryTTLMillis {
		return 0
	}
	return millis
}

// outageMillis returns how much time each keepalive promises at least, so that a job survives an outage.
func (l *lease) outageMillis() int64 { return min(l.holdMillis/2, maxOutageMillis) }

// setPromise never lets a promise fall below what keepalives promise without an entry. So whatever waits for a promise
// covers them too: a new leader, a forced release, a reset and an old lease key (R6).
func (l *lease) setPromise(millis int64) {
	l.promisedMillis = millis
	if least := l.outageMillis(); least > max(millis, l.ttlMillis) {
		l.promisedMillis = least
	}
}

// startHold starts the minimum hold of a new holder.
func (s *State) startHold(l *lockRecord, p *lockEntry, holdMillis int64) {
	s.addLockDelayAt(p.token, l, &lockEntry{mode: p.mode, permitLimit: p.permitLimit}, holdMillis)
	// A transaction's token is older than the lock-delays that have started since its intent.
	slices.SortFunc(l.lockDelays, func(a, b *lockDelay) int { return cmp.Compare(a.index, b.index) })
}

// settleHold is called when a holder has gone. It returns the minimum hold that now keeps its share closed, or nil.
func (s *State) settleHold(l *lockRecord, p *lockEntry, how endCause) *lockDelay {
	hold, isRunning := s.derived.lockDelays.Get(&lockDelay{index: p.token, name: l.name})
	if !isRunning {
		return nil
	}
	isForced := how.eventType == leasepb.EventType_EVENT_FORCED
	if isForced || how.lockDelayMillis > 0 || how.report.endsHold || how.report.isTakenBack {
		s.endLockDelay(l, hold)
		return nil
	}
	closing := *hold
	if p.mode == modePermit {
		closing.permits += p.permits
		l.usedPermits += p.permits
	}
	s.keepSlots(l, &closing, p.slots)
	l.lockDelays = slices.Clone(l.lockDelays)
	l.lockDelays[slices.Index(l.lockDelays, hold)] = &closing
	s.derived.lockDelays.Set(&closing)
	return &closing
}

// isBesideHolder reports whether a lock-delay is the minimum hold of a holder that is still there.
func (l *lockRecord) isBesideHolder(d *lockDelay) bool {
	return l.holders.entryWithNumber(d.index) != nil
}

// showLockDelay adds the oldest lock-delay that closes the lock to its view, if there is one.
func (l *lockRecord) showLockDelay(v *leasepb.LockView) {
	for _, d := range l.lockDelays {
		if !l.isBesideHolder(d) {
			v.InLockDelay, v.LockDelayLeftMs, v.LockDelayIndex = true, unknownMillis, d.index
			return
		}
	}
}
