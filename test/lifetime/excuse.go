package lifetime

import (
	"cmp"
	"math"
	"slices"
	"time"
)

const (
	// bystanderTTL is the shortest TTL for which lockd promises no needless loss.
	bystanderTTL = 10 * time.Second
	// longTTL is the shortest TTL with which a client waits long enough for a keepalive to get the 503 of a node that is
	// cut off. With bystanderTTL it gives up earlier, and so leaves the connection by itself.
	longTTL = 18 * time.Second
	// noticeTime is how long the test may take to notice that a client has given up its lock.
	noticeTime = 2 * time.Second
	// recoveryTime is how long requests may still fail after an outage, including the pause of Consul's client.
	recoveryTime = 2 * time.Second

	forever = time.Duration(math.MaxInt64)
)

// An excuse is what the test has taken away from a holder. Load, slow disks, elections and moves are not excuses.
//
// A restore or a reset needs no excuse of its own, because it follows the loss of the group's majority.
type excuse string

const (
	noExcuse     excuse = ""
	noMajority   excuse = "no majority"
	noConnection excuse = "no connection"
	// The test process routes all packets, so every link is cut while it does not run.
	testStalled excuse = "test stalled"
)

// A position is what a holder depends on.
type position struct {
	namespace string
	// secondNamespace is set for a multi-lock that is renewed by its grant. One node must reach both groups.
	secondNamespace string
	// tiedTo lists the nodes that may have the blocking query of Consul's client, which gives up its lock with that
	// query. It is empty for the other clients, which must find a working node among all.
	tiedTo []string
	// needsReadyNode is set behind a Service. A node is ready only if it reaches the leader of the system group.
	needsReadyNode bool
}

// damage is what the test has done to the cluster. It never depends on how the nodes have reacted.
type damage struct {
	since  time.Duration
	down   []string            // nodes
	cut    [][2]string         // pairs of nodes whose link fails in at least one direction
	voters map[string][]string // by namespace

	systemVoters []string
}

func (d damage) connects(a, b string) bool {
	isCut := slices.Contains(d.cut, [2]string{a, b}) || slices.Contains(d.cut, [2]string{b, a})
	return !isCut && !slices.Contains(d.down, a) && !slices.Contains(d.down, b)
}

func (d damage) reachesAny(node string, others []string) bool {
	return slices.ContainsFunc(others, func(other string) bool { return d.connects(node, other) })
}

// possibleLeaders returns the voters that are connected to a majority.
func (d damage) possibleLeaders(voters []string) (nodes []string) {
	for _, candidate := range voters {
		votes := 0
		for _, voter := range voters {
			if d.connects(candidate, voter) {
				votes++
			}
		}
		if votes > len(voters)/2 {
			nodes = append(nodes, candidate)
		}
	}
	return nodes
}

func (d damage) excuseFor(p position) excuse {
	voters, isKnown := d.voters[p.namespace]
	leaders := d.possibleLeaders(voters)
	if isKnown && len(leaders) == 0 {
		return noMajority
	}
	systemLeaders := d.possibleLeaders(d.systemVoters)
	reachesSystem := func(node string) bool { return d.reachesAny(node, systemLeaders) }
	if p.needsReadyNode && isKnown && !slices.ContainsFunc(leaders, reachesSystem) {
		return noConnection
	}
	if secondVoters, hasSecond := d.voters[p.secondNamespace]; hasSecond && isKnown {
		secondLeaders := d.possibleLeaders(secondVoters)
		if len(secondLeaders) == 0 {
			return noMajority
		}
		canServe := func(node string) bool {
			isReady := !p.needsReadyNode || reachesSystem(node)
			return isReady && d.reachesAny(node, leaders) && d.reachesAny(node, secondLeaders)
		}
		if !slices.ContainsFunc(d.systemVoters, canServe) {
			return noConnection
		}
	}
	for _, node := range p.tiedTo {
		if slices.ContainsFunc(leaders, func(leader string) bool { return !d.connects(node, leader) }) {
			return noConnection
		}
	}
	return noExcuse
}

// An outage is a time in which a holder may have been unable to renew.
type outage struct {
	excuse      excuse
	from, until time.Duration
}

// outagesOf takes the successive states of the cluster. The last one still lasts.
func outagesOf(p position, states []damage) (outages []outage) {
	current := noExcuse
	for _, d := range states {
		next := d.excuseFor(p)
		if next == current {
			continue
		}
		if current != noExcuse {
			outages[len(outages)-1].until = d.since
		}
		if next != noExcuse {
			outages = append(outages, outage{next, d.since, forever})
		}
		current = next
	}
	return outages
}

// A tenure is the time from a grant to its loss or release.
type tenure struct {
	asked, from, until, ttl time.Duration
	isConsul                bool
}

// lastLoss returns the latest time of a loss that the outage explains. A holder that outlives both the outage and the
// TTL that it had at the start has renewed since.
//
// Consul's client is different. It renews after half of the TTL, and silently stops for good if it fails for the other
// half. It notices nothing until its session expires, which takes two TTLs.
func (t tenure) lastLoss(o outage) time.Duration {
	if o.until == forever {
		return forever
	}
	mayHaveStopped := t.isConsul && o.until-o.from+recoveryTime >= t.ttl/2
	if mayHaveStopped {
		return o.until + 2*t.ttl + noticeTime
	}
	return max(o.until, o.from+t.ttl) + noticeTime
}

func (t tenure) suffered(o outage) bool { return t.asked <= o.until && o.from <= t.until }

// excuseForLoss judges a tenure that has ended in a loss.
func (t tenure) excuseForLoss(outages []outage) excuse {
	for _, o := range outages {
		if t.suffered(o) && t.until <= t.lastLoss(o) {
			return o.excuse
		}
	}
	return noExcuse
}

// judgedTime returns for how much of the tenure a loss would have had no excuse.
func (t tenure) judgedTime(outages []outage) (judged time.Duration) {
	byStart := func(a, b outage) int { return cmp.Compare(a.from, b.from) }
	next := t.from
	for _, o := range slices.SortedFunc(slices.Values(outages), byStart) {
		if t.suffered(o) {
			judged += max(o.from-next, 0)
			next = max(next, t.lastLoss(o))
		}
	}
	return judged + max(t.until-next, 0)
}
