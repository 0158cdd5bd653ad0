//go:build slow && curl && promtool

package e2e

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"lockd/internal/testing/soak"
)

// scheduler is the example of the manual, or the library, with which a host starts the job.
type scheduler string

const (
	cronLine       scheduler = "cron"
	curlScript     scheduler = "curl"
	goLibrary      scheduler = "Go"
	pythonLibrary  scheduler = "Python"
	asyncioLibrary scheduler = "asyncio"
	jsLibrary      scheduler = "JavaScript"
	javaLibrary    scheduler = "Java"

	// anyScheduler as the winner of a night lets all hosts race.
	anyScheduler scheduler = ""
)

var schedulers = []scheduler{cronLine, curlScript, goLibrary, pythonLibrary, asyncioLibrary, jsLibrary, javaLibrary}

// clusterFault is what happens to the cluster in a night.
type clusterFault string

const (
	noFault     clusterFault = "a healthy cluster"
	deadLeader  clusterFault = "a dead leader"
	shortOutage clusterFault = "no majority at the start"
	longOutage  clusterFault = "no majority until the hosts give up"
	midOutage   clusterFault = "no majority in the middle of the run"
	lateOutage  clusterFault = "no majority at the release"
)

// jobFate is what happens to the job in a night. The job's script knows these values.
type jobFate string

const (
	succeeds  jobFate = "succeeds"
	fails     jobFate = "fails"
	hangs     jobFate = "hangs"
	losesHost jobFate = "loses its host"
	crashes   jobFate = "crashes at its start, and is restarted"

	// In these nights the job must not run, and each host has to say why.
	meetsLongLease jobFate = "meets a freeze of weeks"
	meetsDayLease  jobFate = "meets a freeze of a day"
	meetsReader    jobFate = "meets a reader"
)

// freezes has the acquire that keeps the job out, for each fate with one.
var freezes = map[jobFate]map[string]string{
	meetsLongLease: {"owner": migrationOwner, "ttl": "14d"},
	meetsDayLease:  {"owner": migrationOwner, "ttl": "1d"},
	meetsReader:    {"owner": migrationOwner, "ttl": "5m", "mode": "shared"},
}

const migrationOwner = "ann: migration"

type night struct {
	winner scheduler // its two hosts race, and the others start while the job runs
	fault  clusterFault
	fate   jobFate
}

func (n night) String() string {
	return fmt.Sprintf("%s, %s, a job that %s", cmp.Or(n.winner, "any host"), n.fault, n.fate)
}

const (
	// outageLength is more than a client waits for a cluster without a hold.
	outageLength = 11 * time.Second
	// nightlyTTL is less than outageLength, so only its hold carries a running job through an outage.
	nightlyTTL = 6 * time.Second
	// nightlyOverdueAfter stands for the manual's 26 hours.
	nightlyOverdueAfter = 30 * time.Second
)

// hold returns the night's equivalent of the manual's hour. The hosts wait for the cluster for half of it. It is
// shorter if the test has to sit through it, unless an outage must fit into it.
func (n night) hold() time.Duration {
	endsByItself := n.fate == succeeds || n.fate == fails
	switch {
	case endsByItself && n.fault != longOutage && n.fault != lateOutage:
		// The test does not sit through this hold, and a late host must start within it however busy the machine is.
		return 10 * time.Minute
	case n.fault == shortOutage || n.hasOutageAfterStart():
		return 50 * time.Second
	case n.fate == losesHost || n.fate == crashes:
		// All hosts start twice, and wait for a silent holder, perhaps through an election. One that starts after the
		// hold would rightly run the job.
		return 45 * time.Second
	case n.fault == longOutage || n.fate == hangs:
		return 24 * time.Second
	}
	return 50 * time.Second
}

func (n night) hasOutageAfterStart() bool { return n.fault == midOutage || n.fault == lateOutage }

// planNights returns a few nights, of which each scheduler wins at least one, or in the soak a month.
func planNights(random *rand.Rand) []night {
	if soak.Enabled() {
		return planMonth(random)
	}
	// The failures come first, because after a success their alert has to wait for a day.
	return []night{
		{goLibrary, noFault, crashes},
		{curlScript, deadLeader, fails},
		{anyScheduler, shortOutage, succeeds},
		{cronLine, midOutage, succeeds},
		{goLibrary, noFault, succeeds},
		{pythonLibrary, noFault, succeeds},
		{asyncioLibrary, noFault, succeeds},
		{jsLibrary, noFault, succeeds},
		{javaLibrary, noFault, succeeds},
		{anyScheduler, noFault, meetsLongLease},
		{anyScheduler, noFault, meetsDayLease},
	}
}

// planMonth returns nights in which each scheduler meets each fault and each fate that it can, and a few random ones.
// All hosts meet a fault at the start together.
func planMonth(random *rand.Rand) (nights []night) {
	atStart := []clusterFault{noFault, deadLeader, shortOutage, longOutage}
	afterStart := []clusterFault{midOutage, lateOutage}
	faults := slices.Concat(atStart, afterStart)
	for _, fault := range atStart {
		nights = append(nights, night{anyScheduler, fault, succeeds})
	}
	for _, s := range schedulers {
		for _, fault := range afterStart {
			nights = append(nights, night{s, fault, succeeds})
		}
		fates := []jobFate{succeeds, fails, losesHost}
		if s == cronLine || s == curlScript { // the libraries have no time limit
			fates = append(fates, hangs)
		}
		for _, fate := range fates[1:] {
			nights = append(nights, night{s, noFault, fate})
		}
		nights = append(nights, night{s, noFault, crashes})
		nights = append(nights, night{s, faults[random.IntN(len(faults))], fates[random.IntN(len(fates))]})
	}
	random.Shuffle(len(nights), func(i, j int) { nights[i], nights[j] = nights[j], nights[i] })
	// A freeze follows a success, so that an alert about a failed run would be a false one.
	for _, fate := range []jobFate{meetsLongLease, meetsDayLease, meetsReader} {
		nights = append(nights, night{anyScheduler, noFault, succeeds}, night{anyScheduler, noFault, fate})
	}
	return nights
}
