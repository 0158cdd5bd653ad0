package sharding

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"lockd/consensus/storage"
	"lockd/consensus/storage/memstore"
	"lockd/consensus/transport"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// logLines records a node's log.
type logLines struct {
	mu    sync.Mutex
	lines []string
}

func (l *logLines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, string(p))
	return len(p), nil
}

func (l *logLines) count(text string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(strings.Join(l.lines, ""), text)
}

// unclosedStore outlives the node that uses it.
type unclosedStore struct{ storage.Store }

func (unclosedStore) Close() error { return nil }

// openAgain starts a node at the peer address of its settings.
func openAgain(t *testing.T, c Config) *Node {
	t.Helper()
	c.Listener = hostOf(t).Listen(c.Hello.PeerListen)
	n, err := Open(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { stopNode(t, n) })
	return n
}

func awaitReady(t *testing.T, nodes ...*Node) {
	t.Helper()
	for _, n := range nodes {
		within(t, time.Minute, n.cfg.Name+" is ready", func() bool { return len(n.NotReadyGroups()) == 0 })
	}
}

// awaitingConfigs returns the settings of the first nodes of a cluster that wait for each other.
func awaitingConfigs(t *testing.T, count int) (configs []Config) {
	var members []routing.Member
	for i := range count {
		l := listen(t)
		configs = append(configs, testConfig(t, fmt.Sprint("n", i+1), l, memstore.New()))
		members = append(members, routing.Member{Name: configs[i].Name, PeerAddr: l.Addr().String()})
		l.Close()
	}
	for i := range configs {
		configs[i].Cluster.InitialMembers, configs[i].Cluster.AwaitAllMembers = members, true
	}
	return configs
}

// requireWaitsFor fails unless a node still has no cluster after a long time, and names the missing members.
func requireWaitsFor(t *testing.T, n *Node, missing string) {
	t.Helper()
	time.Sleep(leaderlessPatience + time.Second) // in virtual time
	_, err := n.ExecuteCommand(t.Context(), oneShot("jobs", "nightly", time.Minute, 0))
	if err == nil || !strings.Contains(err.Error(), "waiting for "+missing) {
		t.Fatalf("an acquire at %s gets %v", n.cfg.Name, err)
	}
	reasons := n.NotReadyGroups()
	advisesRestore := strings.Contains(fmt.Sprint(reasons), "restore")
	if !strings.HasSuffix(reasons[0].Reason, "waiting for "+missing) || advisesRestore {
		t.Errorf("%s is not ready because of %v", n.cfg.Name, reasons)
	}
}

// Of four nodes, the last one does not vote, and is awaited all the same.
func TestR34FoundingAwaitsAllNodes(t *testing.T) {
	for _, count := range []int{3, 4} {
		runInBubble(t, fmt.Sprint(count, " nodes"), func(t *testing.T) {
			configs, log := awaitingConfigs(t, count), new(logLines)
			configs[0].Logger = zerolog.New(log)
			last := configs[count-1]
			nodes := []*Node{openAgain(t, configs[0])}
			requireWaitsFor(t, nodes[0], memberNames(last.Cluster.InitialMembers[1:]))
			for _, c := range configs[1 : count-1] {
				nodes = append(nodes, openAgain(t, c))
			}
			requireWaitsFor(t, nodes[0], last.Name)
			if lines := log.count(`"missing":"` + last.Name + "=" + last.Hello.PeerListen); lines < 1 || lines > 2 {
				t.Errorf("%d lines of the log name the missing node, want one a minute", lines)
			}
			awaitReady(t, append(nodes, openAgain(t, last))...)
		})
	}
}

func TestR34RestartNeedsOnlyAMajority(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		configs := awaitingConfigs(t, 3)
		var nodes []*Node
		for _, c := range configs {
			c.Store = unclosedStore{c.Store}
			nodes = append(nodes, openAgain(t, c))
		}
		awaitReady(t, nodes...)
		for _, n := range nodes {
			stopNode(t, n)
		}
		first := openAgain(t, configs[0])
		if reasons := fmt.Sprint(first.NotReadyGroups()); strings.Contains(reasons, "only with all nodes") {
			t.Errorf("a node with a cluster is not ready because of %s", reasons)
		}
		awaitReady(t, first, openAgain(t, configs[1]))
	})
}

func TestR34EmptyMajorityAwaitsTheSurvivor(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		configs := awaitingConfigs(t, 3)
		configs[2].Store = unclosedStore{configs[2].Store}
		old := []*Node{openAgain(t, configs[0]), openAgain(t, configs[1]), openAgain(t, configs[2])}
		awaitReady(t, old...)
		awaitTopologyThat(t, old, "one with registered nodes", func(t *routing.Topology) bool {
			return !slices.ContainsFunc(t.Nodes, func(n *shardpb.Node) bool { return n.Store == "" })
		})
		stopNode(t, old[2])
		refused, cancel := context.WithCancelCause(t.Context())
		defer cancel(nil)
		var empty []*Node
		for _, c := range []Config{loseDisk(t, old[0]), loseDisk(t, old[1])} {
			c.Fatal = cancel
			empty = append(empty, openAgain(t, c))
		}
		requireWaitsFor(t, empty[0], "n3")

		openAgain(t, configs[2])
		within(t, time.Minute, "the survivor refuses the empty nodes", func() bool { return refused.Err() != nil })
		for _, n := range empty { // a process would have exited
			requireWaitsFor(t, n, "n3")
		}
	})
}

// Only n1 is known to the running cluster, and it starts when the other founders have long elected a leader.
func TestR34FoundersWaitForCallsToTheLastOne(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		configs := awaitingConfigs(t, 3)
		early := []*Node{openAgain(t, configs[1]), openAgain(t, configs[2])}
		for range 2 { // as under a supervisor
			requireWaitsFor(t, early[0], "n1")
			c := configs[0]
			c.Store = unclosedStore{c.Store}
			last := openAgain(t, c)
			time.Sleep(early[0].core.ScaleTimeout(foundersListenTime) / 2) // until a member redials it, and it gives way
			stopNode(t, last)
		}
		requireWaitsFor(t, early[1], "n1")
		awaitReady(t, append(early, openAgain(t, configs[0]))...)
	})
}

// The leader of the founders gets no call itself, and would create a second cluster if n1 stayed.
func TestR34FounderLeavesIfItCannotQueryItsCaller(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		configs := awaitingConfigs(t, 3)
		early := []*Node{openAgain(t, configs[1]), openAgain(t, configs[2])}
		requireWaitsFor(t, early[0], "n1")

		failed, fail := context.WithCancelCause(t.Context())
		defer fail(nil)
		configs[0].Fatal = fail
		last := openAgain(t, configs[0])
		silent := listen(t)
		defer silent.Close()
		calls := &memberCalls{callers: make(chan routing.Member, 1)}
		calls.note(transport.Hello{Name: "n4", PeerListen: silent.Addr().String()})
		listening, cancel := context.WithTimeout(t.Context(), calls.listenTime(&last.cfg)/2) // a call can take the rest
		defer cancel()
		last.giveWayToCallers(listening, calls)
		if cause := context.Cause(failed); !errors.As(cause, new(*RunningClusterError)) {
			t.Fatalf("the founder stays, or has failed with %v", cause)
		}
		stopNode(t, last)
		requireWaitsFor(t, early[1], "n1")
	})
}

func TestR34SlowQueryOfAListedCallerDelaysNoOther(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		failed, fail := context.WithCancelCause(t.Context())
		defer fail(nil)
		c := awaitingConfigs(t, 3)[0]
		c.Fatal = fail
		c.Dialer = func(ctx context.Context, _ string) (net.Conn, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		founder := openAgain(t, c)
		calls := &memberCalls{callers: make(chan routing.Member, 2)}
		calls.callers <- c.Cluster.InitialMembers[1]
		calls.callers <- routing.Member{Name: "n4", PeerAddr: "elsewhere:7080"}
		listening, cancel := context.WithTimeout(t.Context(), calls.listenTime(&founder.cfg)/2)
		defer cancel()
		founder.giveWayToCallers(listening, calls)
		if cause := context.Cause(failed); !errors.As(cause, new(*RunningClusterError)) {
			t.Fatalf("the founder stays, or has failed with %v", cause)
		}
	})
}

// No second cluster can be created without the callers, so a founder has time to query them, even with slow DNS.
func TestR34LateFounderStaysIfOtherFoundersAreSlowToReach(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		configs := awaitingConfigs(t, 3)
		configs[0].Cluster.AwaitAllMembers, configs[1].Cluster.AwaitAllMembers = false, false
		awaitReady(t, openAgain(t, configs[0]), openAgain(t, configs[1]))

		failed, fail := context.WithCancelCause(t.Context())
		defer fail(nil)
		late, dial := configs[2], configs[2].Dialer
		late.Fatal = fail
		late.Dialer = func(ctx context.Context, addr string) (net.Conn, error) {
			select {
			case <-time.After(foundersListenTime):
				return dial(ctx, addr)
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
		awaitReady(t, openAgain(t, late))
		if cause := context.Cause(failed); cause != nil {
			t.Fatalf("the late founder has failed: %v", cause)
		}
	})
}
