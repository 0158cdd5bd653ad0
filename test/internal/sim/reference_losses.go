package sim

import (
	"slices"

	"lockd/lease"
)

// noteLoss records that a lease has lost a grant by force, or that its home was told so.
func (w *referenceModel) noteLoss(k grantKey) {
	l := w.lockHistory(k.lock)
	l.lostGrants = append(l.lostGrants, k)
}

// hasRegainedLock reports whether an acquire was granted a lock that its lease had lost. Its grant may stay (R24).
func (w *referenceModel) hasRegainedLock(a *trackedAcquire, id lease.ID) bool {
	return slices.ContainsFunc(a.grants, func(g grantKey) bool {
		isEarlier := func(lost grantKey) bool { return lost.lease == id && lost.token < g.token }
		return slices.ContainsFunc(w.lockHistory(g.lock).lostGrants, isEarlier)
	})
}
