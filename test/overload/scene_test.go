//go:build soak

package overload

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	"lockd/internal/testing/cgroup"
	"lockd/internal/testing/offer"
	"lockd/test/internal/adapter"
)

const (
	holderCount = 30
	holderTTL   = 10 * time.Second
)

// scene is a cluster with limited CPU time, holders that only renew their locks, and a load.
type scene struct {
	*cluster
	holders  []*adapter.Call
	load     *offer.Generator
	script   *script // nil unless the load comes from it
	capacity float64 // pairs a second
}

// fleet describes the clients of a load.
type fleet struct {
	clients, callsEach int
	warmUpPairs        int // of all clients together
	isScript           bool
}

// within returns a fleet with at most this many open calls.
func (f fleet) within(calls int) fleet {
	f.clients = min(f.clients, calls)
	f.callsEach = min(f.callsEach, calls/f.clients)
	return f
}

// newScene connects all clients while the nodes have no limit. It then sets the limit, and measures the capacity.
func newScene(t *testing.T, library adapter.Client, f fleet) *scene {
	command := library.CommandLine(t)
	s := &scene{cluster: startCluster(t)}
	s.spreadLeaders()
	cgroup.Prefer(t, os.Getpid()) // the adapters inherit it
	if library != adapter.Go {
		f = f.within(*libraryCalls)
	}
	if library == adapter.Java {
		f.clients = min(f.clients, maxJavaClients)
	}
	var clients []offer.Client
	switch {
	case f.isScript:
		s.script = s.newScript()
		clients = []offer.Client{s.script.pair}
	case library == adapter.Go:
		clients = s.goClients(f.clients)
	default:
		clients = s.adapterClients(command, f.clients)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute) // only guards against hanging
	t.Cleanup(cancel)
	s.load = offer.New(ctx, clients, f.callsEach, s.namespaces)
	t.Cleanup(s.load.Close)
	must(t, s.load.WarmUp(f.warmUpPairs))
	s.startHolders(command)

	s.spreadLeaders() // again, in case the clients have taken long to start
	s.limitCPU(*cores)
	s.capacity = s.load.Capacity()
	t.Logf("capacity: %.0f pairs a second at %v core, from %d × %d calls", s.capacity, *cores, f.clients, f.callsEach)
	if s.capacity == 0 {
		t.Fatal("no pair completes")
	}
	return s
}

// startHolders starts the holders in a process of their own, so that the clients of the load cannot delay them. They
// start at even intervals, so that a fault meets every phase of their renewals.
func (s *scene) startHolders(command []string) {
	p := s.startAdapter(command, "holder", holderTTL)
	for i := range holderCount {
		s.holders = append(s.holders, beginTry(p, i, fmt.Sprint(s.namespaces[i%len(s.namespaces)], "/held-", i)))
		time.Sleep(holderTTL / 3 / holderCount)
	}
	for _, holder := range s.holders {
		_, err := holder.AwaitGrant(s.t.Context())
		must(s.t, err)
	}
}

// finish stops the load, and returns how many holders have not kept their locks until now.
func (s *scene) finish() (lost int) {
	s.limitCPU(1)
	s.load.Close()
	for _, holder := range s.holders {
		holder.BeginRelease()
	}
	for _, holder := range s.holders {
		if err := holder.Wait(s.t.Context()); err != nil {
			if lost++; lost == 1 {
				s.t.Logf("a holder: %v", err)
			}
		}
	}
	s.t.Logf("holders: %d of %d lost their locks", lost, len(s.holders))
	return lost
}

// require fails the case if a requirement is not met.
func (s *scene) require(isMet bool, requirement string) {
	s.t.Helper()
	if !isMet {
		s.t.Errorf("not met: %s", requirement)
	}
}

// step is the period over which a rate is taken. In a shorter one, batches would complete in too few waves.
const step = 2 * time.Second

// trace is the course of a load.
type trace struct {
	total offer.Result
	rates []int // by step
}

func (t *trace) add(r offer.Result) {
	t.rates = append(t.rates, int(r.Rate()))
	t.total.Completed += r.Completed
	t.total.Failed += r.Failed
	t.total.Elapsed += r.Elapsed
	if r.LastError != nil {
		t.total.LastError = r.LastError
	}
}

func (t trace) String() string {
	text := fmt.Sprintf("by %v: %v", step, t.rates)
	if t.total.Failed > 0 {
		text += fmt.Sprintf("; %d failed, the last with: %v", t.total.Failed, t.total.LastError)
	}
	return text
}

// overload offers a multiple of the capacity, and returns the completed pairs as a share of the capacity.
func (s *scene) overload(phase string, multiple float64, period time.Duration) (share float64) {
	var course trace
	for range period / step {
		course.add(s.load.Offer(multiple*s.capacity, step))
	}
	share = course.total.Rate() / s.capacity
	s.t.Logf("%v × capacity, %s: %.0f pairs a second, %.0f %% of the capacity; %v",
		multiple, phase, course.total.Rate(), 100*share, course)
	return share
}

// usualRate is the load before and after a fault.
func (s *scene) usualRate() float64 { return s.capacity / 2 }

// recovers offers the usual rate, and reports whether 80 % of it complete again within the limit.
//
// The backlog completes in a burst even if a collapse follows. So three steps in a row must have neither such a burst
// nor a failure. The load also continues while isUnsettled returns true.
func (s *scene) recovers(limit time.Duration, isUnsettled func(elapsed time.Duration) bool) bool {
	var course trace
	var recoveredAt time.Duration
	for course.total.Elapsed < recoveredAt+3*step || isUnsettled(course.total.Elapsed) {
		r := s.load.Offer(s.usualRate(), step)
		course.add(r)
		if share := r.Rate() / s.usualRate(); share < 0.8 || share > 1.3 || r.Failed > 0 {
			recoveredAt = course.total.Elapsed
		}
		if recoveredAt.Round(time.Second) > limit {
			s.t.Logf("recovery: none within %v at %.0f pairs a second; %v", limit, s.usualRate(), course)
			return false
		}
	}
	s.t.Logf("recovery: after %v at %.0f pairs a second; %v", recoveredAt.Round(time.Second), s.usualRate(), course)
	return true
}
