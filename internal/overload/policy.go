// Package overload has what the layers of a node share in order to refuse new work before renewals suffer (R35).
package overload

import "time"

// Machine is implemented by a state machine whose replica bounds the work that precedes an urgent query.
type Machine interface {
	// OverloadPolicy is called once. It may return nil, for no bounds.
	OverloadPolicy() *Policy
}

// Policy tells a replica what its proposals and queries mean.
type Policy struct {
	// WindowBytes bounds the clients' proposals that are appended and not yet applied. Further ones wait in a queue.
	WindowBytes int
	// MaxAge is the time in that queue, on a Clock, after which new work is refused.
	MaxAge time.Duration
	// Examine decodes a proposal. It is called on the group's goroutine, and only under overload.
	Examine func(data []byte) Request
	// IsUrgent reports whether a query precedes all others. Any goroutine may call it.
	IsUrgent func(query any) bool
	// Precedence classifies a proposal. It is called for each one while others wait, so it must be cheap.
	Precedence func(data []byte) Precedence
	// MayDefer reports whether a proposal may wait a moment for another one, to share its fsync. It may be nil.
	MayDefer func(data []byte) bool
	// Patience returns for how long a query that has just arrived may wait, to share a round of heartbeats. It is
	// called on the group's goroutine, before StateMachine.ExpectQuery. It may be nil.
	Patience func(now time.Duration, query any) time.Duration
	// HasBacklog is Host.HasBacklog. It may be nil.
	HasBacklog func() bool
}

// Precedence says whether a proposal passes those that wait for the window.
type Precedence int

const (
	// ByOrigin passes if the state machine has proposed it.
	ByOrigin Precedence = iota
	// Passes is for work that renewals wait for.
	Passes
	// Waits is for ending something that a retry in the queue has arrived in time to find.
	Waits
)

// Request is a decoded proposal.
type Request struct {
	// Keys identify what the request may retry or join. If an earlier proposal with one of them is not applied yet,
	// the state cannot tell whether this one is new.
	Keys []string
	// Shed refuses what the current state shows to be new work. It returns the data to propose instead, or nil if
	// nothing is left. complete, if not nil, turns the result of rest into that of the whole request.
	Shed func() (rest []byte, complete func(result any) any)
}

// ShedDetail marks the outcome of a batch's operation that Shed has refused. Other refusals have the same code, so
// this value is part of the protocol between nodes, and must not change. The Go client finds it in a result's detail.
const ShedDetail = "overloaded"

// maxClockStep is the most that one step of work adds to a Clock.
const maxClockStep = 100 * time.Millisecond

// Clock measures the age of a queue. It advances only when work completes, and then by a bounded step. So a paused
// process or a slow fsync ages a queue hardly at all: it becomes old only if much work is ahead.
type Clock struct {
	elapsed, lastProgressAt time.Duration
}

// NoteProgress records that some work has completed at now, a time of the monotonic clock.
func (c *Clock) NoteProgress(now time.Duration) {
	c.elapsed += min(now-c.lastProgressAt, maxClockStep)
	c.lastProgressAt = now
}

// Now returns the time on this clock.
func (c *Clock) Now() time.Duration { return c.elapsed }
