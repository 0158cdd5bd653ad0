package lease

import "errors"

// A lease can be alive although it has lost a lock, for example by a forced release. A successful renewal alone would
// let its client continue to work. So a keepalive can name locks, and fails unless the lease holds them (R24).

// LockCheck is a keepalive's check whether its lease holds a lock (R24), with the result. A new check is open. It is
// decided by setting either IsHeld or Err.
type LockCheck struct {
	Namespace, Lock string
	Token           uint64 // 0: any token

	IsHeld bool
	// Err is ErrNotHolder if the lease certainly lacks the grant. Any other error leaves that in doubt.
	Err error
}

// IsOpen reports whether the check has no result yet.
func (c *LockCheck) IsOpen() bool { return !c.IsHeld && c.Err == nil }

// IsLoss reports whether the lease certainly lacks the grant.
func (c *LockCheck) IsLoss() bool { return errors.Is(c.Err, ErrNotHolder) }

// HoldsGrant reports whether a lease holds a lock under a token, or under any if token is 0. Its cost does not depend
// on the lock's other holders and waiters.
//
// If the lease does not, met has the intent that would make it the holder, whose transaction may be committed already
// (R4). The intents of other leases change nothing, so a keepalive never depends on their home groups.
func (s *State) HoldsGrant(id ID, namespace, lock string, token uint64) (isHeld bool, met []Intent) {
	name := lockName{namespace: namespace, lock: lock}
	if entry := s.lockEntry(id, name); entry != nil && !entry.isWaiting() && (token == 0 || entry.token == token) {
		return true, nil
	}
	met = s.lockRecord(name).reservation()
	if len(met) > 0 && met[0].Lease == id && (token == 0 || met[0].Token == token) {
		return false, met
	}
	return false, nil
}
