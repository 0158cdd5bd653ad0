package ring

import (
	"cmp"
	"fmt"
	"slices"
)

// maxVoters is the maximum number of voters of a group. With more, each entry would wait for
// more nodes, and no cluster loses three of them at once.
const maxVoters = 5

// VoterCount returns the number of voters of a group with n replicas. It is odd: one voter more
// would tolerate no further failure, and be one more that can fail. The other replicas are learners.
func VoterCount(n int) int { return max(1, min(n-1+n%2, maxVoters)) }

// DescribeTolerance says how many nodes may fail in a cluster with some nodes for the replicas of a group.
func DescribeTolerance(nodes, replicas int) string {
	return DescribeToleratedFailures(VoterCount(min(nodes, replicas)) / 2)
}

// DescribeToleratedFailures says that a number of nodes may fail.
func DescribeToleratedFailures(tolerated int) string {
	switch {
	case tolerated <= 0:
		return "the cluster tolerates no failure of a node"
	case tolerated == 1:
		return "the cluster tolerates the failure of one node"
	}
	return fmt.Sprintf("the cluster tolerates the failure of %d nodes", tolerated)
}

// A claim is how good a host is for a vote. A smaller one is better.
type claim int

const (
	healthyVoter claim = iota
	healthyLearner
	departingVoter // drained, or to be replaced
	drainedLearner
	noClaim
)

func claimOf(h Host, voters []uint64) claim {
	switch votes := slices.Contains(voters, h.Node); {
	case h.State == HostLeaving:
		return noClaim
	case votes && h.State <= HostDown:
		return healthyVoter
	case h.State == HostUp:
		return healthyLearner
	case votes:
		return departingVoter
	case h.State == HostDraining:
		return drainedLearner
	}
	return noClaim
}

// ChooseVoters returns the nodes that should vote in a group with replicas on some hosts. Among
// healthy hosts, it spreads the votes over the zones, and then prefers voters to learners. A
// learner that is down gets no vote.
func ChooseVoters(voters []uint64, replicas []Host) []uint64 {
	ranked := rankForVotes(voters, replicas)
	// Fewer voters are better if too many of the others are down: three that are up tolerate a
	// failure, and three of five do not.
	up := slices.DeleteFunc(slices.Clone(ranked), func(h Host) bool { return h.State == HostReplaceable })
	if tolerated := len(up) - VoterCount(len(ranked))/2 - 1; VoterCount(len(up))/2 > max(0, tolerated) {
		ranked = up
	}
	return sortedNodes(ranked[:min(len(ranked), VoterCount(len(ranked)))])
}

// ChooseSystemVoters is ChooseVoters for the group that has a replica on every node, in a cluster whose other groups
// have a number of replicas. If those have three voters at most, five buy the cluster little. The group then has three
// as well if only that lets it survive the loss of any zone, as with three nodes in one zone and one each in two others.
func ChooseSystemVoters(voters []uint64, hosts []Host, replicas int) []uint64 {
	const fewer = 3
	chosen := ChooseVoters(voters, hosts)
	if len(chosen) <= fewer || VoterCount(replicas) > fewer || survivesAnyZone(chosen, hosts) {
		return chosen
	}
	best := rankForVotes(voters, hosts)[:fewer]
	isUnfit := func(h Host) bool { return h.State > HostDown || h.Zone == "" }
	if few := sortedNodes(best); !slices.ContainsFunc(best, isUnfit) && survivesAnyZone(few, hosts) {
		return few
	}
	return chosen
}

// rankForVotes returns the hosts that may vote, the best first. Every prefix is spread over the zones as evenly as the
// states of the hosts allow.
func rankForVotes(voters []uint64, hosts []Host) (ranked []Host) {
	zones := zonesOf(hosts)
	able := slices.DeleteFunc(slices.Clone(hosts), func(h Host) bool { return claimOf(h, voters) == noClaim })
	var taken []uint64
	for len(able) > 0 {
		next := slices.MinFunc(able, func(a, b Host) int {
			claimA, claimB := claimOf(a, voters), claimOf(b, voters)
			byHealth := cmp.Compare(max(claimA, healthyLearner), max(claimB, healthyLearner))
			return cmp.Or(byHealth, zones.compare(a.Node, b.Node, taken), cmp.Compare(claimA, claimB))
		})
		ranked = append(ranked, next)
		if len(taken) < maxVoters { // the order of the rest does not matter
			taken = append(taken, next.Node)
		}
		able = slices.DeleteFunc(able, func(h Host) bool { return h.Node == next.Node })
	}
	return ranked
}

// survivesAnyZone reports whether a majority of voters is left, and not to be replaced, whichever zone fails.
func survivesAnyZone(voters []uint64, hosts []Host) bool {
	working, inZone, largestZone := 0, make(map[string]int), 0
	for _, h := range hosts {
		if h.State == HostReplaceable || !slices.Contains(voters, h.Node) {
			continue
		}
		working++
		if h.Zone != "" {
			inZone[h.Zone]++
			largestZone = max(largestZone, inZone[h.Zone])
		}
	}
	return working-largestZone > len(voters)/2
}

func sortedNodes(hosts []Host) (nodes []uint64) {
	for _, h := range hosts {
		nodes = append(nodes, h.Node)
	}
	slices.Sort(nodes)
	return nodes
}
