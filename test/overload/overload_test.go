//go:build soak

package overload

import (
	"context"
	"flag"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/testenv"
	"lockd/test/internal/adapter"
)

var (
	cores        = flag.Float64("overload.cores", 0.1, "`share` of a core for each node")
	onlyRows     = flag.String("overload.rows", "", "`list` of rows, such as pause,busy; default: all")
	onlyClients  = flag.String("overload.clients", "", "`list` of clients, such as go,java; default: all")
	libraryCalls = flag.Int("overload.calls", 1000, "largest `number` of open calls of a library other than Go's")
)

func TestMain(m *testing.M) {
	testenv.UnsetLockdVariables()
	code := m.Run()
	if err := proc.RemoveBinary(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

// maxJavaClients is what one JVM can drive, because each client has ten threads. With 1,000, it uses most of two cores
// while the nodes stay below their limits.
const maxJavaClients = 250

var busyClients = fleet{clients: 50, callsEach: 64, warmUpPairs: 4000}

type row struct {
	name     string
	fleet    fleet
	run      func(*scene)
	isGoOnly bool
}

var rows = []row{
	{name: "pause", fleet: busyClients, run: pause},
	{name: "restart", fleet: busyClients, run: restart},
	{name: "busy", fleet: busyClients, run: fiveTimes},
	{name: "many", fleet: fleet{clients: 1500, callsEach: 1, warmUpPairs: 6000}, run: fiveTimes},
	{name: "twenty", fleet: fleet{clients: 50, callsEach: 256, warmUpPairs: 4000}, run: twentyTimes, isGoOnly: true},
	{name: "connections", fleet: fleet{clients: 1, callsEach: 6400, isScript: true}, run: connections, isGoOnly: true},
}

func TestOverload(t *testing.T) {
	selectedRows := choose(t, *onlyRows, rows, func(r row) string { return r.name })
	libraries := choose(t, *onlyClients, adapter.Libraries, func(c adapter.Client) string { return string(c) })
	for _, library := range libraries {
		for _, r := range selectedRows {
			if r.isGoOnly && library != adapter.Go {
				continue
			}
			t.Run(string(library)+"/"+r.name, func(t *testing.T) {
				r.run(newScene(t, library, r.fleet))
			})
		}
	}
}

// choose returns the items that a list names, or all if it is empty.
func choose[T any](t *testing.T, list string, all []T, nameOf func(T) string) (chosen []T) {
	if list == "" {
		return all
	}
	var names []string
	for _, item := range all {
		names = append(names, nameOf(item))
	}
	for name := range strings.SplitSeq(list, ",") {
		i := slices.Index(names, name)
		if i < 0 {
			t.Fatalf("%q is unknown; choose from %s", name, strings.Join(names, ", "))
		}
		chosen = append(chosen, all[i])
	}
	return chosen
}

const (
	recoveryLimit       = 30 * time.Second
	recoveryRequirement = "80 % of the offered rate again within 30 s"
	holdersRequirement  = "the holders lose nothing"
)

// pause stops all nodes for 3 s.
func pause(s *scene) {
	s.load.Offer(s.usualRate(), step)
	for _, n := range s.Nodes {
		n.Signal(syscall.SIGSTOP)
	}
	s.load.Offer(s.usualRate(), 3*time.Second)
	for _, n := range s.Nodes {
		n.Resume()
	}
	mayStillLose := func(elapsed time.Duration) bool { return elapsed < holderTTL }
	s.require(s.recovers(recoveryLimit, mayStillLose), recoveryRequirement)
	s.require(s.finish() == 0, holdersRequirement)
}

// restart restarts a node in order. The time to recover counts from the start of its new process.
func restart(s *scene) {
	const victim = 1 // it leads two of the four data groups
	n := s.Nodes[victim]
	s.load.Offer(s.usualRate(), step)
	n.Signal(syscall.SIGTERM)
	proc.Eventually(s.t, proc.Patience, n.Name+" exits", func() bool {
		s.load.Offer(s.usualRate(), time.Second/2)
		return n.HasExited()
	})
	n.Start()
	must(s.t, s.groups[victim].Add(n.ProcessID()))

	// Clients return to the node only when it is ready, and their handshakes may start a collapse then.
	var readyAfter atomic.Int64
	ctx, cancel := context.WithTimeout(s.t.Context(), proc.Patience)
	var polling sync.WaitGroup
	defer polling.Wait()
	defer cancel()
	polling.Go(func() {
		for began := time.Now(); ctx.Err() == nil; time.Sleep(time.Second / 2) {
			if proc.SendRequest(ctx, http.MethodGet, n.URL, "/readyz", nil, "").StatusCode == http.StatusOK {
				readyAfter.Store(int64(time.Since(began)))
				return
			}
		}
	})
	mayStillLose := func(elapsed time.Duration) bool {
		if readyAfter.Load() == 0 {
			return ctx.Err() == nil
		}
		return elapsed < time.Duration(readyAfter.Load())+holderTTL
	}
	s.require(s.recovers(recoveryLimit, mayStillLose), recoveryRequirement)
	s.require(readyAfter.Load() > 0, "the node is ready again")
	s.t.Logf("ready: after %v", time.Duration(readyAfter.Load()).Round(time.Second/10))
	s.require(s.finish() == 0, holdersRequirement)
}

// An overload is judged after its onset, in which the queues fill and the service may still be prompt.
const (
	onset      = 4 * time.Second
	judgedTime = 14 * time.Second
)

func fiveTimes(s *scene) {
	s.overload("onset", 5, onset)
	s.require(s.overload("judged", 5, judgedTime) >= 1.0/2, "at least half of the capacity")
	s.require(s.finish() == 0, holdersRequirement)
}

func twentyTimes(s *scene) {
	s.overload("onset", 20, onset)
	s.require(s.overload("judged", 20, judgedTime) >= 1.0/3, "at least a third of the capacity")
	s.require(s.recovers(15*time.Second, func(time.Duration) bool { return false }), "normal within 15 s")
	s.finish()
}

// connections is judged by the served requests. The callers never retry, so a pair needs two connections that both get
// through, and fails even though the nodes have served one of its requests.
func connections(s *scene) {
	s.overload("onset", 8, scriptTimeout)
	s.script.served.Store(0)
	s.overload("judged", 8, judgedTime)
	served := float64(s.script.served.Load()) / judgedTime.Seconds()
	share := served / (2 * s.capacity)
	s.t.Logf("served: %.0f requests a second, %.0f %% of the capacity", served, 100*share)
	s.require(share >= 1.0/2, "at least half of the capacity in served requests")
	s.require(s.finish() == 0, holdersRequirement)
}
