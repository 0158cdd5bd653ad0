package sharding

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"lockd/api"
	"lockd/consensus/founding"
	"lockd/sharding/routing"
)

// If clients would trust a second cluster, empty nodes create one only with the operator's permission (R51). They may
// wait for it for days, and any of them may be emptied again meanwhile. A link would tie a founder to its peer's data
// directory for good (R21). So a waiting founder has no links. It only queries its peers, and notes who calls it.
//
// Its gate opens, and it becomes a founder as in R34, when all founders have the permission, or when a cluster expects
// it as a founder that is late. Until then its store is disposable: see founder_store.go.

// gatePoll is the pause between two rounds of queries to the other founders.
const gatePoll = time.Second

// creationGate is the state of a founder that needs a permission. Other nodes have none.
type creationGate struct {
	permission func() founding.Permission
	founders   []routing.Member
	lastCall   atomic.Pointer[memberCall]
	// peers are the last responses of the founders that this one awaits.
	peers   atomic.Pointer[[]founding.Report]
	isOpen  atomic.Bool
	opening sync.Once
}

// memberCall without a caller stands for the start of the node.
type memberCall struct {
	caller string
	at     time.Time
}

// newCreationGate returns nil if the node needs no permission, or has no cluster to create. It must precede the first
// write to the store.
func newCreationGate(cfg *Config) (*creationGate, error) {
	if cfg.Permission == nil || len(cfg.Join.Addrs) > 0 {
		return nil, nil
	}
	if lacksCluster, err := hasNoCluster(cfg.Store); err != nil || !lacksCluster {
		return nil, err
	}
	isEmpty, err := IsEmpty(cfg.Store)
	if err == nil && isEmpty {
		err = markDisposable(cfg.Store)
	}
	if err != nil {
		return nil, err
	}
	isWaiting, err := isDisposable(cfg.Store)
	g := &creationGate{permission: cfg.Permission, founders: cfg.Cluster.InitialMembers}
	g.lastCall.Store(&memberCall{at: time.Now()})
	g.isOpen.Store(!isWaiting)
	return g, err
}

func (g *creationGate) isClosed() bool { return g != nil && !g.isOpen.Load() }

// noteCall records the call of a running cluster's member. It does not block.
func (g *creationGate) noteCall(caller string) {
	if g != nil {
		g.lastCall.Store(&memberCall{caller: caller, at: time.Now()})
	}
}

func (g *creationGate) state() founding.Waiting {
	call := g.lastCall.Load()
	w := founding.Waiting{Founders: memberNames(g.founders), Caller: call.caller, QuietFor: time.Since(call.at)}
	if p := g.permission(); p.Check(time.Now()) == nil {
		w.Permission = p
	}
	return w
}

// isPermitted reports whether this node, for its part, would create a cluster now.
func (g *creationGate) isPermitted() bool {
	w := g.state()
	return !w.Permission.Until.IsZero() && !w.IsCalled()
}

// mayCreateCluster is the last check before the leader proposes the cluster.
func (g *creationGate) mayCreateCluster() bool { return g.isOpen.Load() && g.isPermitted() }

// describeWait returns why the node creates no cluster, or "" if the gate is not the cause. silent are the founders
// whose response it lacks.
func (g *creationGate) describeWait() (reason string, silent []routing.Member) {
	const prefix = api.WaitingNodeReason
	if w := g.state(); w.IsCalled() {
		if g.isOpen.Load() {
			return "", nil // the caller's cluster may be the one that this node has helped to create
		}
		return prefix + w.Caller + ", a member of a running cluster, calls it. Give this node its old data, or " +
			"replace it. If you want to restore or create a cluster instead, shut the old nodes down", nil
	}
	if err := g.permission().Check(time.Now()); err != nil {
		return prefix + err.Error() + ". " + g.describeWaysOut(), nil
	}
	peers := g.peers.Load()
	if g.isOpen.Load() || peers == nil {
		return "", nil
	}
	for _, r := range *peers {
		if r.Err != nil { // which has addresses
			isPeer := func(m routing.Member) bool { return m.Name == r.Name }
			silent = append(silent, g.founders[slices.IndexFunc(g.founders, isPeer)])
		} else if err := r.CheckCreation(memberNames(g.founders)); err != nil {
			return prefix + err.Error(), nil
		}
	}
	if len(silent) == 0 {
		return "", nil
	}
	return describeAwaited(silent), silent
}

// lastFailure returns why founders have not responded, such as a wrong certificate. No link reports that while the gate
// is closed.
func (g *creationGate) lastFailure() (err error) {
	if !g.isClosed() || g.peers.Load() == nil {
		return nil
	}
	for _, r := range *g.peers.Load() {
		err = errors.Join(err, r.Err)
	}
	return err
}

func (g *creationGate) describeWaysOut() string {
	return fmt.Sprintf(`If all nodes have lost their data, restore a backup: run "lockd restore" on %s. `+
		"For a new cluster, stop all programs that may hold locks of an earlier one, and set create-until on every "+
		"node to the time in an hour", g.firstFounder())
}

// firstFounder returns the only node that may take a backup. If each could, two restores would make two clusters.
func (g *creationGate) firstFounder() string {
	first := g.founders[0].Name
	for _, m := range g.founders {
		first = min(first, m.Name)
	}
	return first
}

// isWaiting reports whether this node has no cluster, and needs a permission to create one.
func (r *Router) isWaiting() bool { return r.gate != nil && r.core.AdoptedTopology.Current() == nil }

// LacksPermission reports whether this node waits for a cluster that it may not create (R51).
func (n *Node) LacksPermission() bool { return n.isWaiting() && !n.gate.isPermitted() }

// keepGate queries the other founders until the gate opens, or one of them has a cluster.
func (n *Node) keepGate(ctx context.Context) {
	for n.gate.isClosed() {
		peers := n.queryFounders(ctx)
		if ctx.Err() != nil {
			return
		}
		if i := slices.IndexFunc(peers, founding.Report.HasCluster); i >= 0 {
			n.cfg.Fatal(&RunningClusterError{Caller: n.otherFounders()[i]})
			return
		}
		if !n.cfg.Cluster.AwaitAllMembers {
			peers = nil
		}
		n.gate.peers.Store(&peers)
		isObstacle := func(r founding.Report) bool { return r.CheckCreation(memberNames(n.gate.founders)) != nil }
		if n.gate.isPermitted() && !slices.ContainsFunc(peers, isObstacle) {
			n.openGate()
		} else if !pause(ctx, nil, gatePoll) {
			return
		}
	}
}

// openGate lets the node link to its peers. They will then count on its store, which must therefore be kept.
func (n *Node) openGate() {
	n.gate.opening.Do(func() {
		if err := keepStore(n.cfg.Store); err != nil {
			n.cfg.Fatal(err)
			return
		}
		n.raftNode.EndIsolation()
		n.gate.isOpen.Store(true)
	})
}

func (n *Node) otherFounders() []routing.Member {
	return slices.DeleteFunc(slices.Clone(n.gate.founders), func(m routing.Member) bool { return m.Name == n.cfg.Name })
}

// queryFounders returns one report for each of otherFounders.
func (n *Node) queryFounders(ctx context.Context) []founding.Report {
	return QueryFounders(ctx, &n.cfg, n.otherFounders())
}

// QueryFounders returns one report for each of peers. It needs no open node, and of cfg only the name and the settings
// for connections.
func QueryFounders(ctx context.Context, cfg *Config, peers []routing.Member) []founding.Report {
	reports := make([]founding.Report, len(peers))
	var inquiries sync.WaitGroup
	for i, peer := range peers {
		inquiries.Go(func() {
			q := founding.Inquiry{From: cfg.Name, To: peer.Name, WantsWaiting: true}
			response, err := inquire(ctx, cfg, peer.PeerAddr, q)
			reports[i] = founding.Report{Name: peer.Name, Response: response, Err: err}
		})
	}
	inquiries.Wait()
	return reports
}

// CheckRestore returns nil if a backup may replace this node's store, because no node of its --cluster has a cluster or
// may create one. A *founding.NotQuietError means that only some of quietTime is missing.
func (n *Node) CheckRestore(ctx context.Context, quietTime time.Duration) error {
	if !n.IsFounding() {
		return errors.New("it has the data of a cluster, or is joining one")
	}
	if !n.isWaiting() {
		return errors.New("it does not wait for a backup: stop it, and empty its data directory")
	}
	if first := n.gate.firstFounder(); first != n.cfg.Name {
		return fmt.Errorf("only %s takes a backup, and the other nodes join it", first)
	}
	peers := n.queryFounders(ctx)
	own := founding.Report{Name: n.cfg.Name, Standing: founding.Unknown, Waiting: new(n.gate.state())}
	return founding.CheckRestore(own.Waiting.Founders, append([]founding.Report{own}, peers...), quietTime)
}
