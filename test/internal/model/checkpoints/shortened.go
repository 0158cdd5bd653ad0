package checkpoints

import "lockd/test/internal/model"

// PromiseRule is a rule for a changed TTL (R6) that ExploreChangedTTL can leave out.
type PromiseRule string

// The rules.
const (
	LogsPromise          PromiseRule = "the entry with a shorter TTL has the time that was promised before"
	ShortensAtProposal   PromiseRule = "keepalives use a shorter TTL from its proposal on"
	RenewsBeforeChange   PromiseRule = "a TTL changes only while the lease has no checkpoint"
	NoCheckpointInChange PromiseRule = "no checkpoint of the lease is proposed behind a change"
	NoLoweringInChange   PromiseRule = "no checkpoint of the promise is proposed behind a change"
	SuccessorKeeps       PromiseRule = "a new leader waits for the promise"
	StartsFromSmaller    PromiseRule = "a new leader starts from the smaller of the checkpoint and the promise" // R25
	HandOverLowers       PromiseRule = "a hand-over logs what is left of the promise"
	HandOverCheckpoints  PromiseRule = "a hand-over logs what is left of the lease"
)

// The violations.
const (
	endsEarly  = "S3: a leader that is elected now ends the lease before the time that its client was told"
	startsAnew = "R25: a hand-over adds time to the lease or to its promise"
)

const longestTTL = 4 // ticks

// record is the lease in the log. Times are in ticks, and 0 stands for none.
type record struct{ ttl, promised, remaining uint8 }

type changeKind uint8

const (
	changesTTL changeKind = iota + 1
	checkpointsLease
	renewsLease
	lowersPromise
)

type change struct {
	kind      changeKind
	ttl, time uint8
}

func (r *record) apply(c change) {
	switch c.kind {
	case changesTTL:
		*r = record{ttl: c.ttl, promised: c.time}
	case checkpointsLease, renewsLease:
		r.remaining = c.time
	case lowersPromise:
		if r.promised = min(r.promised, c.time); r.promised <= r.ttl {
			r.promised = 0
		}
	}
}

// timer is the current leader's timer of the lease.
type timer struct {
	ttl, expiresIn, promiseEndsIn               uint8
	hasCheckpoint, isCheckpointOpen, isChanging bool
}

type changedTTLState struct {
	record      record
	uncommitted [3]change
	timer       timer
	reliedOnFor uint8 // the longest time that the client was told
	hasGained   bool  // in a hand-over
}

// ExploreChangedTTL visits all states of a lease whose TTL changes any number of times, under any number of leaders.
// It leaves out a rule, unless without is "".
func ExploreChangedTTL(without PromiseRule) model.Report {
	start := changedTTLState{record: record{ttl: longestTTL}}
	start.timer = startTimer(start.record, without)
	return model.Model[changedTTLState]{
		StartState: start,
		CheckState: func(s changedTTLState, _ bool) string {
			switch {
			case startTimer(s.record, without).expiresIn < s.reliedOnFor:
				return endsEarly
			case s.hasGained:
				return startsAnew
			}
			return ""
		},
		NextSteps: func(s changedTTLState, emit func(model.Step, changedTTLState)) {
			x := changedTTLStepper{model.NewStepper(s, emit), without}
			x.clusterSteps()
			if s.timer.expiresIn > 0 { // otherwise the leader proposes the end, as in Config.Explore
				x.clientSteps()
				x.checkpointSteps()
			}
		},
	}.Explore()
}

func startTimer(r record, without PromiseRule) timer {
	t := timer{ttl: r.ttl, expiresIn: max(r.ttl, r.promised), hasCheckpoint: r.remaining > 0}
	if without == SuccessorKeeps {
		t.expiresIn = r.ttl
	}
	if t.hasCheckpoint && (r.remaining < t.expiresIn || without == StartsFromSmaller) {
		t.expiresIn = r.remaining
	}
	if r.promised > 0 {
		t.promiseEndsIn = t.expiresIn
	}
	return t
}

type changedTTLStepper struct {
	model.Stepper[changedTTLState]
	without PromiseRule
}

func (x *changedTTLStepper) keeps(r PromiseRule) bool { return x.without != r }

// propose emits a step that appends an entry, if the log has room for it.
func (x *changedTTLStepper) propose(isPossible bool, text string, entry func(*changedTTLState) change) {
	for i, c := range x.From.uncommitted {
		if c.kind == 0 {
			x.Step(isPossible, model.Step{Text: text}, func(s *changedTTLState) { s.uncommitted[i] = entry(s) })
			return
		}
	}
}

func (s *changedTTLState) commitFirst() change {
	c := s.uncommitted[0]
	s.uncommitted = [3]change{s.uncommitted[1], s.uncommitted[2]}
	s.record.apply(c)
	return c
}

func (x *changedTTLStepper) clusterSteps() {
	was := &x.From
	x.Step(true, model.Step{Text: "a tick"}, func(s *changedTTLState) {
		for _, left := range []*uint8{&s.reliedOnFor, &s.timer.expiresIn, &s.timer.promiseEndsIn} {
			*left = max(*left, 1) - 1
		}
	})
	x.Step(was.uncommitted[0].kind != 0, model.Step{Text: "an entry is applied"}, func(s *changedTTLState) {
		switch c := s.commitFirst(); c.kind {
		case changesTTL:
			s.timer = startTimer(s.record, x.without)
			s.reliedOnFor = max(s.reliedOnFor, s.timer.expiresIn)
		case checkpointsLease, renewsLease:
			s.timer.hasCheckpoint, s.timer.isCheckpointOpen = c.kind == checkpointsLease, false
		}
	})
	x.Step(true, model.Step{Text: "the leader fails, and its open entries are lost"}, func(s *changedTTLState) {
		s.uncommitted, s.timer = [3]change{}, startTimer(s.record, x.without)
	})
	mayHandOver := was.uncommitted[0].kind == 0 && was.timer.expiresIn > 0
	x.Step(mayHandOver, model.Step{Text: "the leader hands over"}, func(s *changedTTLState) {
		if x.keeps(HandOverLowers) {
			s.record.apply(change{kind: lowersPromise, time: s.timer.promiseEndsIn})
		}
		if x.keeps(HandOverCheckpoints) {
			s.record.apply(change{kind: checkpointsLease, time: s.timer.expiresIn})
		}
		s.timer = startTimer(s.record, x.without)
		s.hasGained = s.timer.expiresIn > was.timer.expiresIn || s.record.promised > was.timer.promiseEndsIn
	})
}

func (s *changedTTLState) renew() {
	s.timer.expiresIn = max(s.timer.expiresIn, s.timer.ttl)
	s.reliedOnFor = max(s.reliedOnFor, s.timer.expiresIn)
}

func (x *changedTTLStepper) clientSteps() {
	t := x.From.timer
	refuses := t.hasCheckpoint || t.isCheckpointOpen
	x.Step(!refuses, model.Step{Text: "a keepalive is acknowledged"}, (*changedTTLState).renew)
	x.propose(t.hasCheckpoint && !t.isCheckpointOpen, "a renewal is proposed", func(s *changedTTLState) change {
		s.timer.isCheckpointOpen = true
		return change{kind: renewsLease}
	})
	mayChange := !t.isChanging && (!refuses || !x.keeps(RenewsBeforeChange))
	for ttl := uint8(1); ttl <= longestTTL; ttl++ {
		x.propose(mayChange && ttl != t.ttl, "another TTL is proposed", func(s *changedTTLState) change {
			s.timer.isChanging, s.timer.ttl = true, min(t.ttl, ttl)
			s.renew()
			if !x.keeps(ShortensAtProposal) {
				s.timer.ttl = t.ttl
			}
			if s.timer.expiresIn <= ttl || !x.keeps(LogsPromise) {
				return change{kind: changesTTL, ttl: ttl}
			}
			return change{kind: changesTTL, ttl: ttl, time: s.timer.expiresIn}
		})
	}
}

func (x *changedTTLStepper) checkpointSteps() {
	t := x.From.timer
	mayCheckpoint := !t.isCheckpointOpen && (!t.isChanging || !x.keeps(NoCheckpointInChange))
	x.propose(mayCheckpoint, "a checkpoint of the lease is proposed", func(s *changedTTLState) change {
		s.timer.isCheckpointOpen = true
		return change{kind: checkpointsLease, time: t.expiresIn}
	})
	mayLower := x.From.record.promised > 0 && (!t.isChanging || !x.keeps(NoLoweringInChange))
	x.propose(mayLower, "a checkpoint of the promise is proposed", func(*changedTTLState) change {
		return change{kind: lowersPromise, time: t.promiseEndsIn}
	})
}
