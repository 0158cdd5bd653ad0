//go:build slow && curl && promtool

package e2e

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"lockd/api"
	"lockd/internal/testing/proc"
)

// This suite plays the nights of a scheduled job, as the manual sets it up, with hours shortened to seconds. The judge
// is the job's own record, which lockd never sees.

func TestMonthOfNights(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(newSeed(t), 0))
	site := startJobSite(t, random)
	for i, n := range planNights(random) {
		t.Logf("night %d: %v", i+1, n)
		if freezes[n.fate] != nil {
			site.playFreeze(n)
			continue
		}
		before := site.history()
		played := site.play(n)
		after := site.awaitEndOfHold()
		judgeRuns(t, n, played)
		judgeLateHosts(t, n, played)
		judgeHistory(t, played, before, after)
		site.judgeAlerts(played, after)
		site.skipDay(n)
		if t.Failed() {
			t.Fatalf("night %d went wrong: %+v", i+1, played)
		}
	}
}

// playedNight is what the job and its hosts have recorded in a night.
type playedNight struct {
	starts, completions []string // hosts
	winner              scheduler
	exits               []hostExit
	lateExits           []hostExit // of hosts that were started again after the run
	restart             *hostExit  // of the winner, right after its crash
	wasClusterInTime    bool
	wasHolderSilent     bool // for longer than its TTL, at the leader that served the late hosts
}

// play returns when all hosts have exited, and all nodes are running again.
func (s *jobSite) play(n night) (played playedNight) {
	s.prepareHosts(n)
	var first, others []*jobHost
	for _, h := range s.hosts {
		if n.winner == anyScheduler || n.winner == h.scheduler {
			first = append(first, h)
		} else {
			others = append(others, h)
		}
	}
	played.wasClusterInTime = s.playStart(n, first)
	winner := s.awaitWinner(first)
	startHosts(others)
	if winner == nil {
		s.letJobContinue()
		played.exits = awaitExits(s.hosts)
	} else {
		s.playRun(n, winner, &played)
	}
	s.restartNodes()
	played.starts, played.completions = s.readRecord("start"), s.readRecord("completion")
	return played
}

// playStart starts the first hosts, and reports whether the cluster was there for them in time.
func (s *jobSite) playStart(n night, hosts []*jobHost) (wasInTime bool) {
	switch n.fault {
	case deadLeader:
		s.awaitLeader("jobs").Kill()
	case shortOutage, longOutage:
		s.killMajority()
	}
	dusk := time.Now()
	startHosts(hosts)
	if n.fault == shortOutage {
		return s.endOutage(dusk, n)
	}
	return n.fault != longOutage
}

// playRun leads the winner's job to its fate, and then starts the other hosts again.
func (s *jobSite) playRun(n night, winner *jobHost, played *playedNight) {
	played.winner = winner.scheduler
	losers := slices.DeleteFunc(slices.Clone(s.hosts), func(h *jobHost) bool { return h == winner })
	if n.fate == crashes {
		played.restart = s.crashAndRestart(winner)
	}
	proc.Eventually(s.t, proc.Patience, "the other hosts exit, or run the job too", func() bool {
		return !slices.ContainsFunc(losers, (*jobHost).isRunning) || len(s.readRecord("start")) > 1
	})
	if n.fault == midOutage || n.fate == losesHost {
		// After a fault at the start, the job may have begun before its TTL has reached lockd.
		s.awaitHolder("the job has its own TTL", func(h api.Holder) bool {
			return h.TTLMillis == nightlyTTL.Milliseconds()
		})
	}
	if !s.playEnd(n, winner) {
		played.wasClusterInTime = false
	}
	played.exits = awaitExits(s.hosts)

	if n.fate == hangs {
		return // its time limit was the end of its hold, so a host that starts now may run the job
	}
	awaitsSilence := n.fate == crashes || n.fate == losesHost && !n.hasOutageAfterStart()
	var term uint64
	if awaitsSilence {
		term = s.term()
		s.awaitHolder("the lost host is silent", func(h api.Holder) bool {
			return h.HeardMillis != nil && *h.HeardMillis > nightlyTTL.Milliseconds()
		})
	}
	startHosts(losers)
	played.lateExits = awaitExits(losers)
	// Keepalives are not logged, so a new leader does not know of the silence. Leaders also change without a fault, when
	// the cluster gathers them on one node.
	played.wasHolderSilent = awaitsSilence && s.term() == term
}

// crashAndRestart kills a host whose job has just started, and starts it again as a service manager would.
func (s *jobSite) crashAndRestart(h *jobHost) *hostExit {
	h.loseHost()
	h.start()
	return new(h.awaitExit())
}

// playFreeze starts all hosts behind a holder that is no run, and then takes its lock away. It follows a success.
func (s *jobSite) playFreeze(n night) {
	s.prepareHosts(n)
	s.post("/acquire", freezes[n.fate])
	startHosts(s.hosts)
	judgeFrozenHosts(s.t, awaitExits(s.hosts), s.readRecord("start"))
	s.post("/force-release", map[string]string{"reason": "the migration is over", "lock_delay": "0s"})
	s.judgeEndOfFreeze(time.Now())
}

// playEnd lets the job end, after or during the night's outage. It reports whether the cluster was back in time.
func (s *jobSite) playEnd(n night, winner *jobHost) (wasInTime bool) {
	if n.hasOutageAfterStart() {
		s.killMajority()
	}
	began := time.Now()
	if n.fate == losesHost {
		winner.loseHost()
	}
	if n.fault == lateOutage {
		s.letJobContinue()
	}
	wasInTime = !n.hasOutageAfterStart() || s.endOutage(began, n)
	s.letJobContinue()
	return wasInTime
}

func startHosts(hosts []*jobHost) {
	for _, h := range hosts {
		h.start()
	}
}

func awaitExits(hosts []*jobHost) (exits []hostExit) {
	for _, h := range hosts {
		exits = append(exits, h.awaitExit())
	}
	return exits
}

// endOutage restarts the nodes, and reports whether they were back well before the hosts had to give up.
func (s *jobSite) endOutage(began time.Time, n night) (wasInTime bool) {
	const retryPause = 5 * time.Second
	<-time.After(time.Until(began.Add(outageLength)))
	s.restartNodes()
	return time.Since(began)+retryPause < n.hold()/2
}
