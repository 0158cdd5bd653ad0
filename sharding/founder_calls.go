package sharding

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"lockd/consensus/founding"
	"lockd/consensus/transport"
	"lockd/sharding/routing"
)

// The initial members of founders that have lost their data may lack the members that still have theirs. Those keep
// calling the founders by name, which is the only sign that a cluster exists (R34).

// foundersListenTime is how long founders that await each other also wait for such a call, once all of them are up.
// Members redial a silent host every second.
const foundersListenTime = 2 * time.Second

// RunningClusterError is passed to Config.Fatal if a cluster is running while the node waits to create one. The node
// should be closed, and start again with Caller in its JoinConfig.
type RunningClusterError struct{ Caller routing.Member }

func (e *RunningClusterError) Error() string {
	return fmt.Sprintf("node %q at %s is a member of a running cluster, so this node creates none",
		e.Caller.Name, e.Caller.PeerAddr)
}

// memberCalls collects the calls that a founder gets from members of a cluster.
type memberCalls struct {
	hasCaller atomic.Bool
	callers   chan routing.Member
}

// newMemberCalls returns nil unless the node is about to create a cluster together with peers.
func newMemberCalls(cfg *Config) (*memberCalls, error) {
	if isFounding, err := HasUnfinishedFounding(cfg.Store); err != nil || !isFounding {
		return nil, err
	}
	return &memberCalls{callers: make(chan routing.Member, 1)}, nil
}

// listenTime returns the ListenTime of the system group.
func (c *memberCalls) listenTime(cfg *Config) time.Duration {
	if c == nil || !cfg.Cluster.AwaitAllMembers {
		return 0
	}
	timeouts := routing.Config{ElectionTimeout: cfg.ElectionTimeout}
	return timeouts.ScaleTimeout(foundersListenTime)
}

// isUrgent reports whether this node must leave unless it can query a caller in time. Only founders that await each
// other have a time of listening.
//
// The founders' leader may get no call itself, and creates a cluster if this node stays for the time of listening. It
// cannot do that if the caller is one of the nodes that it awaits. A late founder may then be slow to reach its peers.
func isUrgent(caller routing.Member, cfg *Config) bool {
	isCaller := func(m routing.Member) bool { return m.Name == caller.Name && m.PeerAddr == caller.PeerAddr }
	return cfg.Cluster.AwaitAllMembers && !slices.ContainsFunc(cfg.Cluster.InitialMembers, isCaller)
}

// note does not block. Callers retry, so a call that is dropped comes again.
func (c *memberCalls) note(caller transport.Hello) {
	if c == nil {
		return
	}
	c.hasCaller.Store(true)
	select {
	case c.callers <- routing.Member{Name: caller.Name, PeerAddr: caller.PeerListen}:
	default:
	}
}

// mayCreateCluster stays false after a call, even if the caller falls silent. That cannot delay a founder whose peers
// have created the cluster without it, because it gets their log.
func (c *memberCalls) mayCreateCluster() bool {
	return c == nil || !c.hasCaller.Load()
}

// giveWayToCallers ends the node if a caller's cluster does not expect it as a founder that is merely late.
// It also does so if it cannot query the caller in time: see isUrgent.
func (n *Node) giveWayToCallers(ctx context.Context, calls *memberCalls) {
	var slowQuery sync.WaitGroup
	defer slowQuery.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	log := n.cfg.Logger.Sample(&zerolog.BurstSampler{Burst: 1, Period: awaitedReminder})
	var leaving sync.Once
	check := func(caller routing.Member) {
		if n.mustGiveWay(ctx, caller, calls, &log) {
			leaving.Do(func() { n.cfg.Fatal(&RunningClusterError{Caller: caller}) })
			stop()
		}
	}
	// A query without a limit must not delay one that has to end within the time of listening.
	var isSlowQueryOpen atomic.Bool
	for calls != nil && n.IsFounding() {
		select {
		case caller := <-calls.callers:
			if isUrgent(caller, &n.cfg) {
				check(caller)
			} else if isSlowQueryOpen.CompareAndSwap(false, true) {
				slowQuery.Go(func() {
					defer isSlowQueryOpen.Store(false)
					check(caller)
				})
			}
		case <-ctx.Done():
			return
		}
	}
}

// mustGiveWay queries a caller, and reports whether this node has to leave.
func (n *Node) mustGiveWay(ctx context.Context, caller routing.Member, calls *memberCalls, log *zerolog.Logger) bool {
	standing, err := n.queryCaller(ctx, caller, calls)
	// A founder registers its store only after it has a topology. Without one, the name is taken by another store.
	if !n.IsFounding() || ctx.Err() != nil {
		return false
	}
	if err != nil {
		log.Warn().Err(err).Str("peer", caller.Name).Str("addr", caller.PeerAddr).
			Msg("a member of a cluster calls this node, which therefore creates none, but cannot query that member")
		return isUrgent(caller, &n.cfg) && !n.gate.isClosed() // without links, it helps no leader to create a cluster
	}
	if standing == founding.Unknown && n.gate.isClosed() {
		n.openGate() // the cluster was created with this node's name, so the node needs no permission (R51)
	}
	return standing == founding.Taken || standing == founding.Vacant
}

// queryCaller returns what a caller's cluster knows about this node.
func (n *Node) queryCaller(ctx context.Context, caller routing.Member, calls *memberCalls) (founding.Standing, error) {
	if isUrgent(caller, &n.cfg) {
		// The call may have taken half of the time of listening to arrive.
		limited, cancel := context.WithTimeout(ctx, calls.listenTime(&n.cfg)/4)
		defer cancel()
		ctx = limited
	}
	response, err := inquire(ctx, &n.cfg, caller.PeerAddr, founding.Inquiry{From: n.cfg.Name, To: caller.Name})
	return response.Standing, err
}
