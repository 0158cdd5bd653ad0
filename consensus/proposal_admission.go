package consensus

import (
	"slices"
	"time"

	"lockd/internal/overload"
)

const (
	// minWindowEntries is how many proposals fit into the window, however large they are. Large ones have long values,
	// which cost little to apply.
	minWindowEntries = 16
	// shedsPerMaxAge is how often the queue is searched for overdue proposals within overload.Policy.MaxAge.
	shedsPerMaxAge = 8
)

// admission keeps the log short ahead of a keepalive (R35).
//
// A linearizable query waits until all committed entries are applied, and a heartbeat travels behind the appends. An
// entry cannot be refused or overtaken once it is in the log. So clients' proposals enter the log only through a
// window, and the rest wait here, in order, where a refusal still means "certainly not done" (R20). The state
// machine's own proposals do not wait, because a keepalive can depend on one (R25). The policy names the exceptions.
type admission struct {
	policy      *overload.Policy // nil: no proposal waits
	waiting     []waitingProposal
	window      []windowEntry // appended in term, and not applied
	windowBytes int
	term        uint64
	clock       overload.Clock
	nextShedAt  time.Duration // on clock
}

type waitingProposal struct {
	Proposal
	examination
	queuedAt time.Duration // on admission.clock
}

type windowEntry struct {
	examination
	index uint64
	data  []byte
}

// examination saves decoding a proposal in each search.
type examination struct {
	isExamined bool
	keys       []string
}

func newAdmission(sm StateMachine) admission {
	if m, ok := sm.(overload.Machine); ok {
		return admission{policy: m.OverloadPolicy()}
	}
	return admission{}
}

func (r *Replica) queueProposals(proposals []Proposal) {
	a := &r.admission
	for _, p := range proposals {
		if a.mustWait(&p) {
			a.waiting = append(a.waiting, waitingProposal{Proposal: p, queuedAt: a.clock.Now()})
		} else {
			r.pendingProposals.queued = append(r.pendingProposals.queued, p)
		}
	}
}

func (a *admission) mustWait(p *Proposal) bool {
	if a.policy == nil || len(p.Data) == 0 {
		return false
	}
	if len(a.waiting) > 0 {
		switch a.policy.Precedence(p.Data) {
		case overload.Passes:
			return false
		case overload.Waits:
			return true
		}
	}
	return !p.fromStateMachine
}

// canAdmit reports whether the window has room for a waiting proposal, and appendProposals would take it.
func (r *Replica) canAdmit() bool {
	a := &r.admission
	if len(a.waiting) == 0 {
		return false
	}
	return r.leadership.leadingTerm == 0 ||
		a.windowBytes < a.policy.WindowBytes && len(r.durability.pendingWrites) < maxPendingWrites
}

// admitProposals refuses overdue new work, and passes on to appendProposals what fits into the window.
func (r *Replica) admitProposals(now time.Duration) {
	a := &r.admission
	r.advanceWindow(now)
	if r.leadership.isAnnounced { // before that, the state may lack requests that earlier leaders have appended
		a.shedOverdue()
	}
	if !r.canAdmit() {
		return
	}
	count := 0
	for size := a.windowBytes; count < len(a.waiting) && size < a.policy.WindowBytes; count++ {
		size += a.sizeOf(a.waiting[count].Data)
	}
	r.passWaiting(count)
}

// passWaiting moves the first waiting proposals to those that are appended or failed next.
func (r *Replica) passWaiting(count int) {
	a := &r.admission
	r.pendingProposals.queued = slices.Grow(r.pendingProposals.queued, count)
	for i := range count {
		r.pendingProposals.queued = append(r.pendingProposals.queued, a.waiting[i].Proposal)
	}
	a.waiting = withoutFirst(a.waiting, count)
}

// advanceWindow removes the entries that are applied, or that belong to an earlier leadership.
func (r *Replica) advanceWindow(now time.Duration) {
	a := &r.admission
	if a.term != r.leadership.leadingTerm {
		a.term, a.window, a.windowBytes = r.leadership.leadingTerm, nil, 0
	}
	count := 0
	for ; count < len(a.window) && a.window[count].index <= r.applied.Index; count++ {
		a.windowBytes -= a.sizeOf(a.window[count].data)
	}
	if count > 0 {
		a.window = withoutFirst(a.window, count)
		a.clock.NoteProgress(now)
	}
}

func (a *admission) noteAppended(index uint64, p *Proposal) {
	if a.policy != nil && !p.fromStateMachine && len(p.Data) > 0 {
		a.window = append(a.window, windowEntry{index: index, data: p.Data})
		a.windowBytes += a.sizeOf(p.Data)
	}
}

func (a *admission) sizeOf(data []byte) int {
	return max(1, min(len(data), a.policy.WindowBytes/minWindowEntries))
}

// queryBound returns the length of a queue from which a query is refused. Any goroutine may call it.
func (a *admission) queryBound(query any) int {
	if a.policy != nil && a.policy.IsUrgent(query) {
		return 3 * maxQueuedRequests // the others can fill the bound twice: in the current round and before it
	}
	return maxQueuedRequests
}

func (a *admission) isOverdue(position int) bool {
	return position < len(a.waiting) && a.clock.Now()-a.waiting[position].queuedAt > a.policy.MaxAge
}

// shedOverdue refuses the new work that has waited too long. It keeps a proposal that shares a key with an unapplied
// one ahead of it: that may be the first copy of the same request, which is about to take effect.
func (a *admission) shedOverdue() {
	if !a.isOverdue(0) || a.clock.Now() < a.nextShedAt {
		return
	}
	a.nextShedAt = a.clock.Now() + a.policy.MaxAge/shedsPerMaxAge
	ahead := a.keysInWindow()
	kept, next := 0, 0
	for ; a.isOverdue(next); next++ {
		p := &a.waiting[next]
		if !p.isExamined && a.shed(p, ahead) {
			p.Done(nil, ErrOverloaded)
			continue
		}
		for _, key := range p.keys {
			ahead[key] = true
		}
		a.waiting[kept] = *p
		kept++
	}
	a.waiting = slices.Delete(a.waiting, kept, next)
}

func (a *admission) keysInWindow() map[string]bool {
	keys := make(map[string]bool)
	for i := range a.window {
		e := &a.window[i]
		if !e.isExamined {
			e.examination = examination{isExamined: true, keys: a.policy.Examine(e.data).Keys}
		}
		for _, key := range e.keys {
			keys[key] = true
		}
	}
	return keys
}

// shed removes the new work from a proposal, and reports whether that was all of it.
func (a *admission) shed(p *waitingProposal, ahead map[string]bool) bool {
	request := a.policy.Examine(p.Data)
	p.examination = examination{isExamined: true, keys: request.Keys}
	if slices.ContainsFunc(request.Keys, func(key string) bool { return ahead[key] }) {
		return false
	}
	rest, complete := request.Shed()
	p.Data = rest
	if done := p.Done; complete != nil {
		p.Done = func(result any, err error) { done(complete(result), err) }
	}
	return rest == nil
}

// withoutFirst removes the first items of a queue, at a cost that does not depend on the others. A short queue keeps
// its memory.
func withoutFirst[T any](queue []T, count int) []T {
	if len(queue) <= 2*count {
		return slices.Delete(queue, 0, count)
	}
	clear(queue[:count])
	return queue[count:]
}
