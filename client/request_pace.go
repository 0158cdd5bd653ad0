package client

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"
)

// Giving up a request closes its connection, and the handshake of the next one costs a node far more than the request
// did. With fixed limits, a cluster that is slow for a moment would get so many handshakes that it stayed slow. So the
// hedge and the timeout of a request grow with the time that responses have lately taken.
const (
	// promptResponse is the longest response time at which the limits do not grow.
	promptResponse = hedgeDelay / 4
	// The limits grow at most by maxStretch and to maxPacedTimeout, so that a release and its hedge end within
	// unlockTimeout.
	maxStretch      = 3
	maxPacedTimeout = 2 * callTimeout
	// A slow response counts for paceMemory, or until all have been prompt for paceRecovery.
	paceMemory   = 15 * time.Second
	paceRecovery = 3 * time.Second
)

// pace is how slowly the cluster has lately responded to requests that do not wait. It is safe for concurrent use. Its
// times are on the client's clock.
type pace struct {
	mu           sync.Mutex
	slowest      time.Duration
	slowestAt    time.Duration
	lastSlowAt   time.Duration
	lastPromptAt time.Duration
}

// note records how a request has ended. A hung node or an election must not make a prompt cluster look slow, so silence
// counts only if no request was prompt meanwhile, and a node's failure never does.
func (p *pace) note(sentAt, now time.Duration, err error) {
	refusal, isRefusal := errors.AsType[*Error](err)
	hasResponse, took := err == nil || isRefusal, now-sentAt
	p.mu.Lock()
	defer p.mu.Unlock()
	if hasResponse && took <= promptResponse {
		p.lastPromptAt = now
		return
	}
	isServed := err == nil || isRefusal && refusal.Status < http.StatusInternalServerError
	isOutage := errors.Is(err, errSilentNode) && took >= callTimeout && p.lastPromptAt < sentAt
	if !isServed && !isOutage {
		return
	}
	if took = min(took, maxStretch*promptResponse); took >= p.current(now) {
		p.slowest, p.slowestAt = took, now
	}
	p.lastSlowAt = now
}

// current returns the response time that counts, which is at least promptResponse. p.mu is held.
func (p *pace) current(now time.Duration) time.Duration {
	hasRecovered := p.lastPromptAt >= p.lastSlowAt+paceRecovery
	if hasRecovered || now >= p.slowestAt+paceMemory {
		return promptResponse
	}
	return max(p.slowest, promptResponse)
}

// paced returns a limit for the pace at which the cluster has lately responded.
func (c *Client) paced(limit time.Duration) time.Duration {
	c.pace.mu.Lock()
	defer c.pace.mu.Unlock()
	return min(limit/promptResponse*c.pace.current(c.clock()), maxPacedTimeout)
}

func (c *Client) isClusterSlow() bool { return c.paced(hedgeDelay) > hedgeDelay }

// sendPaced is sendTo for a request that does not wait, and is no keepalive.
func (c *Client) sendPaced(ctx context.Context, node string, r *Request, answer any) (sentAt time.Duration, err error) {
	sentAt, err = c.sendTo(ctx, node, r, c.paced(callTimeout), answer)
	c.pace.note(sentAt, c.clock(), err)
	return sentAt, err
}
