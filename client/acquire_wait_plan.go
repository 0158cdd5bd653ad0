package client

import "time"

const (
	// A request waits at most requestWaitMargin longer than the TTL, within these limits. Many proxies end a request
	// after a minute.
	requestWaitMargin = 3 * time.Second
	minRequestWait    = 5 * time.Second
	maxRequestWait    = 50 * time.Second
	// maxOverlap is the longest time for which a request of a long wait overlaps its successor. It outlasts TCP's
	// retransmissions after an interruption of 10 s.
	maxOverlap = 16 * time.Second
	// minRequestInterval is the least time between the requests of a long wait while the nodes are healthy. Two may
	// follow sooner: the second, which gets past a node that hangs, and the last, which has to end with the wait.
	minRequestInterval = 2 * time.Second
	// lastChance is how long before the end of a request a long wait sends the second one after it.
	lastChance = time.Second
	// maxHandover is how long before the end of a request its successor is sent at the latest.
	maxHandover = 2 * time.Second
	// handoverPause is the pause between retries from then on.
	handoverPause = 200 * time.Millisecond
	// endTolerance is how much later than its wait a call may end, so that it gets the response to its last request.
	endTolerance = 250 * time.Millisecond
)

// waitPlan divides a wait into requests that overlap. All of them have the same wait, because a retry must have the
// same body.
//
// The request of a caller that has died or frozen stays in the queue until it ends, and a grant to it keeps the others
// out for a TTL. So no request waits much longer than the TTL, and any number of dead waiters are gone within two TTLs
// and five seconds. A wait that exceeds this limit is long. It sends each request about halfway through the previous
// one, so that an interruption of half the TTL swallows only one, and the next still arrives in time.
//
// A wait that has a spare keeps two requests open, at different nodes, so that one of them keeps the place in the queue
// if the other's node fails. If a wait is long or has a spare, its last request ends with the whole wait: the refusal
// is then certain, and no grant can follow it. Any other wait has one request at a time, and withdraws the last one
// when the wait is over.
type waitPlan struct {
	longest     time.Duration // the limit of requestWait; 0 for a call that only tries
	requestWait time.Duration
	end         time.Duration // on the client's clock
	isLong      bool
}

// longestRequestWait returns the limit for the requests of a lock with a TTL.
func longestRequestWait(ttl time.Duration) time.Duration {
	return min(max(ttl+requestWaitMargin, minRequestWait), maxRequestWait)
}

// newWaitPlan plans a wait that begins now.
func newWaitPlan(now, total, longest time.Duration) waitPlan {
	p := waitPlan{longest: longest, requestWait: total, end: now + total, isLong: longest > 0 && total > longest}
	if total > hedgeDelay {
		p.requestWait = total - min(total/3, hedgeDelay)
	}
	p.requestWait = min(p.requestWait, longest).Truncate(time.Millisecond)
	return p
}

// rest plans what is left of the wait.
func (p waitPlan) rest(now time.Duration) waitPlan {
	start := min(now, p.end)
	return newWaitPlan(start, p.end-start, p.longest)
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
	at = p.handoverAt(sentAt)
	if p.isLong {
		at = sentAt + p.longest - min((p.longest+lastChance)/2, maxOverlap)
	}
	if p.isLong || hasSpare {
		at = min(at, p.lastStart())
	}
	return at, !p.isLast(sentAt)
}

// lastChanceAt returns when a request needs another successor, because the first one may have been swallowed.
func (p waitPlan) lastChanceAt(sentAt time.Duration) time.Duration {
	return sentAt + p.requestWait - lastChance
}

// handoverAt returns when a request is so close to its end that its successor must not pause for long.
func (p waitPlan) handoverAt(sentAt time.Duration) time.Duration {
	return sentAt + p.requestWait - min(p.requestWait/4, maxHandover)
}

// earliestRetryAt returns when a long wait may follow a request with one that a refusal has caused.
func (p waitPlan) earliestRetryAt(sentAt time.Duration) time.Duration {
	if p.isLast(sentAt) {
		return sentAt + minRequestInterval
	}
	return min(sentAt+minRequestInterval, p.lastStart())
}

// isOver reports whether the wait ends with the refusal or failure of a request.
func (p waitPlan) isOver(sentAt, now time.Duration) bool {
	const clockError = 50 // a node's clock may run 2 % faster
	return p.requestWait == 0 || now >= p.end || p.isLast(sentAt) && now+p.requestWait/clockError >= p.end
}
