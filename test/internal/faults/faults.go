// Package faults is the catalogue of the faults that the simulator, the virtual nodes and the chaos
// tests have in common. A fault says which nodes crash and which links are cut. Each kind of cluster
// decides how long a fault lasts, and has further faults of its own.
//
// The package is for tests only. It has no state, no clock and no random numbers.
package faults

// Cluster carries out faults on nodes of type N, and ends them later.
type Cluster[N any] interface {
	// CrashNodes kills the processes of the chosen nodes at the same time.
	CrashNodes(isChosen func(N) bool)
	// CutLinks lets no message pass between two nodes in the chosen directions.
	CutLinks(isChosen func(from, to N) bool)
}

// Effect is the effect that a fault must have on a group, if the fault is the only one and lasts
// for several election timeouts.
type Effect int

// The effects of faults.
const (
	Disturbs Effect = iota // any effect is allowed
	Deposes                // a leader is elected in a new term
	Spares                 // the group continues to grant locks during the fault
)

// roles is a set of nodes, by their part in one group.
type roles uint8

const (
	leader   roles = iota + 1
	follower       // one of the nodes that do not lead
	all
)

// Fault is a crash of nodes, or a cut of the links from some nodes to others.
type Fault struct {
	Name              string
	Effect            Effect
	crashed, from, to roles
	isTwoWay          bool
}

// The faults that tests also use one by one.
var (
	LeaderKilled = Fault{Name: "kill -9 of the leader", Effect: Deposes, crashed: leader}
	AllKilled    = Fault{Name: "kill -9 of all", Effect: Deposes, crashed: all}
	LeaderCutOff = Fault{Name: "leader cut off from the others", Effect: Deposes, from: leader, to: all, isTwoWay: true}
	LeaderDeaf   = Fault{Name: "leader sends but does not receive", Effect: Deposes, from: all, to: leader}
	LeaderMute   = Fault{Name: "leader receives but does not send", Effect: Deposes, from: leader, to: all}
)

// Catalogue has all faults. A new one runs in all three kinds of clusters.
var Catalogue = []Fault{
	LeaderKilled, AllKilled, LeaderCutOff, LeaderDeaf, LeaderMute,
	{Name: "kill -9 of a follower", Effect: Spares, crashed: follower},
	{Name: "follower cut off from the others", Effect: Spares, from: follower, to: all, isTwoWay: true},
	{Name: "link between the leader and one follower is cut", from: leader, to: follower, isTwoWay: true},
}

// Inject begins a fault. The caller chooses the leader of a group, and one other node.
func Inject[N comparable](c Cluster[N], f Fault, leaderNode, followerNode N) {
	has := func(set roles, n N) bool {
		return set == all || set == leader && n == leaderNode || set == follower && n == followerNode
	}
	if f.crashed != 0 {
		c.CrashNodes(func(n N) bool { return has(f.crashed, n) })
		return
	}
	c.CutLinks(func(a, b N) bool {
		return a != b && (has(f.from, a) && has(f.to, b) || f.isTwoWay && has(f.from, b) && has(f.to, a))
	})
}
