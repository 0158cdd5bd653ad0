//go:build slow && curl && promtool

package e2e

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"lockd/api"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/soak"
)

// This suite plays the nights of a scheduled job, as the manual sets it up, with hours shortened to seconds. The judge
// is the job's own record, which lockd never sees.

// scheduler is the example of the manual with which the hosts start the job.
type scheduler string

const (
	cronLine   scheduler = "cron"
	curlScript scheduler = "curl"
)

// clusterFault is what happens to the cluster in a night.
type clusterFault string

const (
	noFault     clusterFault = "a healthy cluster"
	deadLeader  clusterFault = "a dead leader"
	shortOutage clusterFault = "no majority at the start"
	longOutage  clusterFault = "no majority until the hosts give up"
	lateOutage  clusterFault = "no majority at the release"
)

// jobFate is what happens to the job in a night. The job's script knows these values.
type jobFate string

const (
	succeeds  jobFate = "succeeds"
	fails     jobFate = "fails"
	hangs     jobFate = "hangs"
	losesHost jobFate = "loses its host"
)

type night struct {
	scheduler   scheduler
	fault       clusterFault
	fate        jobFate
	hasLateHost bool // it starts when the others have exited
}

func (n night) String() string {
	return fmt.Sprintf("%s, %s, a job that %s, late host: %t", n.scheduler, n.fault, n.fate, n.hasLateHost)
}

// outageLength is more than lockd run waits for a cluster without --hold.
const outageLength = 11 * time.Second

// hold returns the night's equivalent of the manual's hour. The hosts wait for the cluster for half of it.
func (n night) hold() time.Duration {
	if n.fault == shortOutage || n.fault == lateOutage {
		return 50 * time.Second
	}
	return 20 * time.Second
}

// planNights returns a few nights, or in the soak a month in which each scheduler meets each fault and each fate.
func planNights(random *rand.Rand) []night {
	if !soak.Enabled() {
		return []night{
			{cronLine, noFault, losesHost, true},
			{curlScript, deadLeader, fails, true},
			{cronLine, shortOutage, succeeds, true},
		}
	}
	schedulers := []scheduler{cronLine, curlScript}
	faults := []clusterFault{noFault, deadLeader, shortOutage, longOutage, lateOutage}
	fates := []jobFate{succeeds, fails, hangs, losesHost}
	var nights []night
	for _, s := range schedulers {
		for _, fault := range faults {
			nights = append(nights, night{s, fault, succeeds, true})
		}
		for _, fate := range fates[1:] {
			nights = append(nights, night{s, noFault, fate, true})
		}
	}
	for len(nights) < 30 {
		nights = append(nights, night{
			schedulers[random.IntN(len(schedulers))], faults[random.IntN(len(faults))], fates[random.IntN(len(fates))],
			random.IntN(2) == 0,
		})
	}
	random.Shuffle(len(nights), func(i, j int) { nights[i], nights[j] = nights[j], nights[i] })
	return nights
}

func TestMonthOfNights(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(newSeed(t), 0))
	site := startJobSite(t, random)
	for i, n := range planNights(random) {
		site.awaitOpenLock()
		t.Logf("night %d: %v", i+1, n)
		before := site.history()
		played := site.play(n)
		after := site.awaitEndOfHold()
		judgeRuns(t, n, played)
		judgeHistory(t, played, before, after)
		site.judgeAlerts(played, after)
		if t.Failed() {
			t.Fatalf("night %d went wrong: %+v", i+1, played)
		}
	}
}

// playedNight is what the job and its hosts have recorded in a night.
type playedNight struct {
	starts, completions []string // hosts
	exits               map[string]hostExit
	wasClusterInTime    bool
}

// play returns when all hosts have exited, and all nodes are running again.
func (s *jobSite) play(n night) (played playedNight) {
	s.prepareHosts(n)
	s.random.Shuffle(len(s.hosts), func(i, j int) { s.hosts[i], s.hosts[j] = s.hosts[j], s.hosts[i] })
	punctual, late := s.hosts, s.hosts[:0]
	if n.hasLateHost {
		punctual, late = s.hosts[:2], s.hosts[2:]
	}
	switch n.fault {
	case deadLeader:
		s.awaitLeader("jobs").Kill()
	case shortOutage, longOutage:
		s.killMajority()
	}
	dusk := time.Now()
	for _, h := range punctual {
		h.start()
	}
	played.wasClusterInTime = n.fault != longOutage
	if n.fault == shortOutage {
		played.wasClusterInTime = s.endOutage(dusk, n)
	}
	if winner := s.awaitWinner(punctual); winner != nil {
		if n.fault == lateOutage {
			s.killMajority()
		}
		outageBegan := time.Now()
		if n.fate == losesHost {
			winner.loseHost()
		}
		s.letJobContinue()
		if n.fault == lateOutage {
			played.wasClusterInTime = s.endOutage(outageBegan, n)
		}
	}
	played.exits = make(map[string]hostExit)
	for _, h := range punctual {
		played.exits[h.name] = h.awaitExit()
	}
	s.letJobContinue() // a second run must be able to show in the record
	for _, h := range late {
		h.start()
		played.exits[h.name] = h.awaitExit()
	}
	s.restartNodes()
	played.starts, played.completions = s.readRecord("start"), s.readRecord("completion")
	return played
}

// endOutage restarts the nodes, and reports whether they were back well before the hosts had to give up.
func (s *jobSite) endOutage(began time.Time, n night) (wasInTime bool) {
	const retryPause = 5 * time.Second
	<-time.After(time.Until(began.Add(outageLength)))
	s.restartNodes()
	return time.Since(began)+retryPause < n.hold()/2
}

// judgeRuns checks how often the job has run, and what the hosts have told their scheduler.
func judgeRuns(t *testing.T, n night, played playedNight) {
	t.Helper()
	if runs := len(played.starts); runs > 1 || runs == 0 && played.wasClusterInTime {
		t.Errorf("the job has run %d times", runs)
	}
	if len(played.completions) == 0 && n.fate == succeeds && played.wasClusterInTime {
		t.Error("the job was not allowed to complete")
	}
	for host, exit := range played.exits {
		isSilent := exit.output == ""
		switch {
		case slices.Contains(played.completions, host):
			if exit.status != 0 && played.wasClusterInTime {
				t.Errorf("%s has completed the job, but reports %+v", host, exit)
			}
		case exit.status == 0:
			t.Errorf("%s reports a success without having completed the job", host)
		case len(played.starts) == 0 && (isSilent || exit.status == 75):
			t.Errorf("no host has run the job, and %s hides that: %+v", host, exit)
		case n.fault == noFault && n.fate == succeeds && (!isSilent || exit.status != 75):
			t.Errorf("%s was kept out of a good night, but reports %+v", host, exit)
		}
	}
}

// newHolds returns the holds that have ended between two reads of a history.
func newHolds(before, after api.LockHistory) []api.Hold {
	return slices.DeleteFunc(slices.Clone(after.Holds), func(h api.Hold) bool {
		return len(before.Holds) > 0 && h.Token <= before.Holds[0].Token
	})
}

func judgeHistory(t *testing.T, played playedNight, before, after api.LockHistory) {
	t.Helper()
	holds := newHolds(before, after)
	if len(holds) < len(played.starts) {
		t.Errorf("the history lacks the run: %+v", after)
	}
	listsSuccess := slices.ContainsFunc(holds, func(h api.Hold) bool { return h.Succeeded() })
	hasNewSuccess := !after.LastSuccessAt.Equal(before.LastSuccessAt.Time)
	hasCompleted := len(played.completions) > 0
	switch {
	case listsSuccess != hasNewSuccess:
		t.Errorf("the holds and the time of the last success disagree: %+v", after)
	case listsSuccess && !hasCompleted:
		t.Errorf("the history claims a success that did not happen: %+v", holds)
	case !listsSuccess && hasCompleted && played.wasClusterInTime:
		t.Errorf("the history lacks the success: %+v", holds)
	}
}

// judgeAlerts waits until the alerts describe the night. The last success must also be the history's, or a false one
// would only delay its alert.
func (s *jobSite) judgeAlerts(played playedNight, history api.LockHistory) {
	s.t.Helper()
	const firing = `ALERTS{alertstate="firing", lock="nightly", alertname=~%q}`
	lastSuccess := 0.0
	if !history.LastSuccessAt.IsZero() {
		lastSuccess = float64(history.LastSuccessAt.UnixMilli()) / 1000
	}
	s.prometheus.await(fmt.Sprintf("abs(lockd_lock_last_success_timestamp_seconds - %f) < 1", lastSuccess))
	if len(played.completions) == 0 {
		s.prometheus.await(fmt.Sprintf(firing, "LockdJobNotSucceeded"))
		if len(played.starts) > 0 {
			s.prometheus.await(fmt.Sprintf(firing, "LockdJobFailed"))
		}
	} else if played.wasClusterInTime {
		s.prometheus.await("absent(" + fmt.Sprintf(firing, "LockdJobNotSucceeded|LockdJobFailed") + ")")
	}
}

// awaitEndOfHold returns the history once the lock has no holder, for which a lost host's lease has to expire.
func (s *jobSite) awaitEndOfHold() api.LockHistory {
	s.t.Helper()
	s.prometheus.poll(2*proc.Patience, "the lock has no holder", func() bool { return !s.lockState().Held })
	return s.history()
}

// awaitOpenLock waits for the next evening.
func (s *jobSite) awaitOpenLock() {
	s.t.Helper()
	s.prometheus.poll(2*proc.Patience, "the lock is open", func() bool { return s.lockState().ClosedForMillis == 0 })
}
