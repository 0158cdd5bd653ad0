package client

import "time"

const (
	// maxRequestWait is how long one request waits at most. Many proxies end a request
	// after a minute.
	maxRequestWait = 50 * time.Second
	// maxOverlap is how long before the end of a request its successor is sent.
	maxOverlap = 2 * time.Second
	// handoverPause is the pause between retries once that successor is due.
	handoverPause = 200 * time.Millisecond
	// endTolerance is how much later than its wait a call may end, so that it gets the response to its last request.
	endTolerance = 250 * time.Millisecond
)

// waitPlan divides a wait into requests that overlap. All of them have the same wait, because a retry must have the
// same body.
//
// A wait that has a spare keeps two requests open, at different nodes, so that one of them keeps the place in the queue
// if the other's node fails. Its last request ends with the whole wait: the refusal is then certain, and no grant can
// follow it. Any other wait has one request at a time, and withdraws the last one when the wait is over.
type waitPlan struct {
	requestWait time.Duration
	end         time.Duration // on the client's clock
}

// newWaitPlan plans a wait that begins now.
func newWaitPlan(now, total time.Duration) waitPlan {
	p := waitPlan{requestWait: total, end: now + total}
	if total > hedgeDelay {
		p.requestWait = min(total-min(total/3, hedgeDelay), maxRequestWait)
	}
	p.requestWait = p.requestWait.Truncate(time.Millisecond)
	return p
}

// rest plans what is left of the wait.
func (p waitPlan) rest(now time.Duration) waitPlan {
	start := min(now, p.end)
	return newWaitPlan(start, p.end-start)
}

// lastStart returns when a request has to be sent to end with the whole wait.
func (p waitPlan) lastStart() time.Duration { return p.end - p.requestWait }

// isLast reports whether a request lasts until the end of the wait. One that does not wait always does.
func (p waitPlan) isLast(sentAt time.Duration) bool {
	return p.requestWait == 0 || sentAt+time.Millisecond > p.lastStart()
}

// overshoots reports whether a request lasts much longer than the wait.
func (p waitPlan) overshoots(sentAt time.Duration) bool { return sentAt > p.lastStart()+endTolerance }

// secondAt returns when a request that is alone should get company, because its node may hang.
func (p waitPlan) secondAt(sentAt time.Duration) (at time.Duration, isWanted bool) {
	if !p.isLast(sentAt) {
		return min(sentAt+hedgeDelay, p.lastStart()), true
	}
	// A short request is about to end anyway, so it gets company only if its response is overdue.
	return sentAt + max(hedgeDelay, p.requestWait+hedgeDelay/2), p.requestWait <= hedgeDelay
}

// successorAt returns when the request is due that keeps the place after this one.
func (p waitPlan) successorAt(sentAt time.Duration, hasSpare bool) (at time.Duration, isWanted bool) {
	at = sentAt + p.requestWait - min(p.requestWait/4, maxOverlap)
	if hasSpare {
		at = min(at, p.lastStart())
	}
	return at, !p.isLast(sentAt)
}

// isOver reports whether the wait ends with the refusal or failure of a request.
func (p waitPlan) isOver(sentAt, now time.Duration) bool {
	const clockError = 50 // a node's clock may run 2 % faster
	return p.requestWait == 0 || now >= p.end || p.isLast(sentAt) && now+p.requestWait/clockError >= p.end
}
