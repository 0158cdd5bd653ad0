package sim

import (
	"strings"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// This file checks in true time that keys, numbered requests and lanes last as long as clients were promised (R37).

// recordSlack is how much later than other timers a record may end: its retention starts and ends with an entry that
// a leader proposes once a second.
const recordSlack = 2 * time.Second

// keyBudget returns the budget for a new key. In one of five runs it has room for about five, until the faults end.
func (s *Sim) keyBudget() int64 {
	if s.cfg.Seed%5 != 4 || s.cfg.WithoutFaults || s.cfg.startFaults != nil || s.healedAt > 0 {
		return 0
	}
	return 1 << 10
}

func isFullOfKeys(err error) bool {
	return err != nil && strings.Contains(err.Error(), "idempotency keys fill their budget")
}

func (s *Sim) checkKeyRefusal(cmd *leasepb.Command, err error) {
	if !isFullOfKeys(err) {
		return
	}
	s.eventCounts["keys without room"]++
	if cmd.Key == nil || cmd.MaxKeyBytes == 0 {
		s.reportViolation("R8: a command without a key or a budget is refused: %v", err)
	}
}

func isRecord(id lease.TimerID) bool {
	return id.Kind == lease.TimerIdempotencyKey || id.Kind == lease.TimerLane
}

// ownTimerID tells apart the copies of a record in different groups.
func (r *groupRecord) ownTimerID(id lease.TimerID) lease.TimerID {
	if isRecord(id) {
		id.Boot = uint64(r.id)
	}
	return id
}

// checkRecordLifetimes checks an entry whose timers are already tracked.
func (w *referenceModel) checkRecordLifetimes(r *groupRecord, cmd *leasepb.Command, o *lease.Outcome) {
	for _, c := range o.Timers {
		if isRecord(c.ID) {
			w.noteRecordChange(r, cmd, c)
		}
	}
	if age := cmd.GetAgeRecords(); age != nil && certainDuration(time.Duration(age.ClockNs)) > w.sim.now {
		w.sim.reportViolation("R37: the clock of group %d is ahead of true time: %v", r.id, age)
	}
	c := w.followedMoves[moveOfCommand(cmd).GetNumber()]
	switch {
	case c == nil || !o.ActiveRangesChanged:
	case cmd.GetFreeze() != nil:
		c.frozenKeys = keysIn(c.move.Ranges, r.fullState, c.frozenState)
	default:
		w.checkMovedKeys(r, c, o)
	}
}

func (w *referenceModel) noteRecordChange(r *groupRecord, cmd *leasepb.Command, c lease.TimerChange) {
	id, isLane := c.ID, c.ID.Kind == lease.TimerLane
	if isLane {
		id = r.ownTimerID(id)
	}
	promisedUntil, isKnown := w.recordPromises[id]
	isMoved := !isLane && (cmd.GetCopyRecords() != nil || moveOfCommand(cmd) != nil && isKnown)
	switch {
	case isMoved:
	case !c.Stop:
		w.recordPromises[id] = w.sim.now + certainDuration(c.Duration)
	case cmd.GetAgeRecords() == nil:
		w.recordPromises[id] = 0 // a request has replaced it, or no longer needs it
	case isLane || r.fullState.OwnsHash(id.HomeHash):
		w.sim.eventCounts["records expired"]++
		if early := promisedUntil - w.sim.now; early > 0 {
			w.sim.reportViolation("R37: group %d forgets %+v %s early", r.id, id, early)
		}
	}
}

func keysIn(ranges []*leasepb.HashRange, states ...*lease.State) map[lease.TimerID]bool {
	keys := make(map[lease.TimerID]bool)
	for _, state := range states {
		for c := range state.Timers {
			if c.ID.Kind == lease.TimerIdempotencyKey && lease.InRanges(ranges, c.ID.HomeHash) {
				keys[c.ID] = true
			}
		}
	}
	return keys
}

// checkMovedKeys compares the keys after an Activate or a Thaw with those at the Freeze.
func (w *referenceModel) checkMovedKeys(r *groupRecord, c *followedMove, o *lease.Outcome) {
	s, arrived := w.sim, keysIn(c.move.Ranges, r.fullState)
	if c.move.CopiesAhead && c.isActivated {
		s.eventCounts["moved: keys ahead of the freeze"] += len(arrived)
	}
	changed := make(map[lease.TimerID]bool)
	for _, timer := range o.Timers {
		changed[timer.ID] = true
	}
	for id := range c.frozenKeys {
		tm, promisedUntil := w.runningTimers[r.ownTimerID(id)], w.recordPromises[id]
		switch {
		case !arrived[id] && !changed[id] && promisedUntil > s.now:
			s.reportViolation("R37: move %d loses the key %+v", c.move.Number, id)
		case arrived[id] && tm.startedAt+tm.timeLeft() < promisedUntil:
			s.reportViolation("R37: move %d leaves the key %+v only %s", c.move.Number, id, tm.timeLeft())
		}
	}
	for id := range arrived {
		if !c.frozenKeys[id] && !changed[id] {
			s.reportViolation("R37: move %d brings back the deleted key %+v", c.move.Number, id)
		}
	}
}
