package guard

import (
	"context"
	"errors"
	"net"
	"sync"
	"syscall"
	"time"
)

const (
	// probeDelay is how long a request runs before its connection is probed, so that an acquire of a free lock costs
	// no system call. Linux counts the silence from the client's last packet, so the delay adds nothing to it.
	probeDelay = 500 * time.Millisecond
	// probeInterval is the shortest that TCP keepalive allows.
	probeInterval = time.Second
	// maxProbeIdle is the longest time between two probes of a client that responds.
	maxProbeIdle = 4 * time.Second
)

// usualKeepAlive is what package net sets for each accepted connection.
var usualKeepAlive = net.KeepAliveConfig{Enable: true}

// ProbedConn is a *net.TCPConn, or a wrapper of one that supports Guard.ProbeConnection.
type ProbedConn interface {
	syscall.Conn
	SetKeepAliveConfig(net.KeepAliveConfig) error
}

// ProbeConnection makes the kernel close the connection of a request, and so end its context, when the client's machine
// has been silent for about maxSilence, which must be between 2 s and 2 min. stop restores the usual settings, and must
// be called before the response is written. Connections other than TCP are not probed.
func (g *Guard) ProbeConnection(ctx context.Context, maxSilence time.Duration) (stop func()) {
	conn, ok := ctx.Value(connectionContextKey{}).(ProbedConn)
	if !ok {
		return func() {}
	}
	var starting sync.WaitGroup
	starting.Add(1)
	timer := time.AfterFunc(probeDelay, func() {
		defer starting.Done()
		g.logProbeFailure(ctx, startProbes(conn, maxSilence))
	})
	return func() {
		if timer.Stop() {
			return
		}
		starting.Wait() // or the probes could outlast the request
		g.logProbeFailure(ctx, errors.Join(setUserTimeout(conn, 0), conn.SetKeepAliveConfig(usualKeepAlive)))
	}
}

// probesFor spends most of the silence on probes, because one response is enough, and a lossy link may drop many.
func probesFor(maxSilence time.Duration) net.KeepAliveConfig {
	idle := min(max(maxSilence/8, probeInterval), maxProbeIdle).Truncate(time.Second)
	count := int((maxSilence - idle) / probeInterval)
	return net.KeepAliveConfig{Enable: true, Idle: idle, Interval: probeInterval, Count: count}
}

func startProbes(conn ProbedConn, maxSilence time.Duration) error {
	probes := probesFor(maxSilence)
	// Package net sets the idle time first, which can trigger a probe immediately. The next one would then follow only
	// after the usual interval.
	exceptIdle := probes
	exceptIdle.Idle = -1
	return errors.Join(
		conn.SetKeepAliveConfig(exceptIdle),
		conn.SetKeepAliveConfig(probes),
		// The kernel checks this limit only when a probe is due.
		setUserTimeout(conn, maxSilence-probeInterval/2),
	)
}

// logProbeFailure ignores the errors of a connection that has ended.
func (g *Guard) logProbeFailure(ctx context.Context, err error) {
	if err != nil && ctx.Err() == nil && !errors.Is(err, net.ErrClosed) {
		g.probeFailures.Warn().Err(err).
			Msg("cannot set the TCP keepalive of a waiting request: the waiters of a dead machine may get locks")
	}
}
