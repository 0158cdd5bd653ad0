package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"lockd/internal/testing/cgroup"
	"lockd/internal/testing/offer"
	"lockd/internal/testing/proc"
)

type overloadOptions struct {
	share float64 // of a core, for each node
	plot  string  // the path of the SVG file; "": none
}

// overloadMultiples are the offered rates, as multiples of each server's own capacity.
var overloadMultiples = []float64{0.5, 1, 2, 5, 20}

const (
	// overloadCalls is the most pairs that one client has open.
	overloadCalls = 64
	// overloadWarmUpPairs is how many pairs a client runs before the nodes are capped, on average.
	overloadWarmUpPairs = 80
)

// curve has the pairs a second of one server.
type curve struct {
	server   string
	capacity float64
	points   []point // by overloadMultiples
}

type point struct{ offered, completed float64 }

// measureOverload caps the CPU time of the nodes, measures their capacity, and offers rising multiples of it without a
// break. Failed pairs are part of the result here: they do not count as completed.
func measureOverload(ctx context.Context, h *harness, o options, m measurement, s measuredServer) curve {
	defer h.cleanUp(len(h.cleanups))
	offeringTime := time.Duration(len(overloadMultiples)) * (o.warmup + o.duration)
	ctx, cancel := context.WithTimeout(ctx, offeringTime+2*proc.Patience)
	h.Cleanup(cancel) // after the clients are closed
	cgroup.Prefer(h, os.Getpid())
	namespaces := []string{namespaceName(0)}
	if s.cluster != nil {
		awaitLeaders(h, s)
		namespaces = namespacesAcrossGroups(h, s, len(dataGroups(h, s)))
	} else {
		s.addrs = etcdLeaderFirst(h, s)
	}
	load := offer.New(ctx, connectOverloadClients(ctx, h, s, m.clients), overloadCalls, namespaces)
	h.Cleanup(load.Close)
	h.check(load.WarmUp(m.clients * overloadWarmUpPairs))
	for _, pid := range s.processIDs {
		h.check(cgroup.Prefer(h, pid).LimitCPU(o.overload.share))
	}

	c := curve{server: s.name, capacity: load.Capacity()}
	h.check(ctx.Err())
	if c.capacity == 0 {
		h.Fatalf("%v, %s: no pair completes; raise --overload-share", m, s.name)
	}
	for _, multiple := range overloadMultiples {
		rate := multiple * c.capacity
		load.Offer(rate, o.warmup)
		result := load.Offer(rate, o.duration)
		h.check(ctx.Err())
		if result.Failed > 0 {
			h.Logf("%s at %v × capacity: %d pairs failed, the last with: %v",
				s.name, multiple, result.Failed, result.LastError)
		}
		c.points = append(c.points, point{rate, result.Rate()})
	}
	return c
}

// connectOverloadClients returns clients that run the pairs of the workload pair. The cleanup closes them.
func connectOverloadClients(ctx context.Context, h *harness, s measuredServer, count int) (clients []offer.Client) {
	w, _ := findLockWorkload("pair" + separateSuffix)
	round := &workerRound{server: s, runner: newPairRunner(w, nil)}
	h.Cleanup(func() {
		if err := round.closeClients(); err != nil {
			h.Logf("%s: close the clients: %v", s.name, err) // the server may still be overloaded
		}
	})
	lockers, err := round.connect(ctx, count)
	h.check(err)
	for _, lock := range lockers {
		clients = append(clients, func(ctx context.Context, name string) error {
			return lockAndRelease(ctx, lock, []string{name}, 0)
		})
	}
	return clients
}

// writeCurves writes the completed pairs as a table, and draws them if the options name a file.
func writeCurves(out io.Writer, o overloadOptions, curves []curve) error {
	table := "| pairs a second | capacity |"
	for _, multiple := range overloadMultiples {
		table += fmt.Sprintf(" at %v × |", multiple)
	}
	table += "\n| --- |" + strings.Repeat(" ---: |", 1+len(overloadMultiples)) + "\n"
	for _, c := range curves {
		table += fmt.Sprintf("| %s | %.0f |", c.server, c.capacity)
		for _, p := range c.points {
			table += fmt.Sprintf(" %.0f |", p.completed)
		}
		table += "\n"
	}
	if _, err := io.WriteString(out, table); err != nil || o.plot == "" {
		return err
	}
	title := fmt.Sprintf("Completed pairs a second, with %v core for each node", o.share)
	return os.WriteFile(o.plot, []byte(drawCurves(title, curves)), 0o644)
}
