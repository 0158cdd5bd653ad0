package lease

import (
	"time"

	"lockd/internal/groupstats"
	"lockd/internal/private"
	"lockd/lease/leasepb"
)

type stateAccess = private.Access[*State, stateView]

var _ = State{}.stateAccess

// stateView has the methods of State that only this module may call.
type stateView struct{ Owner *State }

func (v stateView) NewWork(cmd *leasepb.Command) []bool { return v.Owner.newWork(cmd) }

func (v stateView) RefuseMisrouted(cmd *leasepb.Command) *leasepb.Result {
	return v.Owner.refuseMisrouted(cmd)
}

func (v stateView) Timer(id TimerID) (timer TimerChange, isRunning bool) { return v.Owner.timer(id) }

func (v stateView) ScanTimers(from TimerID, limit int, visit func(TimerChange)) (next TimerID) {
	return v.Owner.scanTimers(from, limit, visit)
}

func (v stateView) RequestTimers(yield func(TimerChange) bool) { v.Owner.requestTimers(yield) }

func (v stateView) NextAgeRecords() (*leasepb.AgeRecords, bool) { return v.Owner.nextAgeRecords() }

func (v stateView) AgingWork() (firstSerial int64, firstDeadline time.Duration) {
	return v.Owner.agingWork()
}

func (v stateView) NextMoveBatch(of []*leasepb.HashRange, most int) (p MoveBatch, copiesAhead bool) {
	return v.Owner.nextMoveBatch(of, most)
}

func (v stateView) RecordsToCopy(move *leasepb.Move, term, index uint64) *leasepb.CopyRecords {
	return v.Owner.recordsToCopy(move, term, index)
}

func (v stateView) CopyForScan() *State { return v.Owner.copyForScan() }

func (v stateView) ListWaits(o WaitListOptions, holdsOthers func(ID) bool) (waits []*leasepb.LockView, more bool) {
	return v.Owner.listWaits(o, holdsOthers)
}

func (v stateView) Usage(maxGroupBytes int64) groupstats.Usage { return v.Owner.usage(maxGroupBytes) }

// NewNamespaceScan returns the method advance of a new namespaceScan. Each step takes the group's current State,
// because a snapshot can replace it.
func (stateView) NewNamespaceScan() func(s *State, limit int, visit func(groupstats.Namespace)) (isDone bool) {
	return new(namespaceScan).advance
}

type attemptAccess = private.Access[*AttemptResult, attemptView]

var _ = AttemptResult{}.attemptAccess

// attemptView has the methods of AttemptResult that only this module may call.
type attemptView struct{ Owner *AttemptResult }

func (v attemptView) NewGrantWait() (queued time.Duration, isNew bool) { return v.Owner.newGrantWait() }
