package lifetime

import (
	"regexp"
	"slices"
	"testing"
	"time"

	"lockd/internal/testing/soak"
)

// A fault returns when the cluster is whole again.
type fault struct {
	name string
	run  func(*world)

	// Only lasting faults have these.
	begin  func(*world) (end func())
	beside string
}

// crowdsFault leaves other processes almost no CPU for seconds, so tests that run beside this suite would lose their
// locks. It runs only in the soak, or if -lifetime.faults selects it.
const crowdsFault = "crowds-in-clients"

// faults are in the order of the first round, in which each restore builds on the one before.
var faults = []fault{
	{name: "kill-leader", run: killLeader},
	{name: "partition", run: partition},
	{name: "python-lock-reused", run: reusePythonLock},
	{name: "hint-at-stranger", run: hintAtStranger},
	{name: "late-copies", run: sendLateCopies},
	{name: "late-batches", run: sendLateBatches},
	{name: "shortened-ttl", run: takeAfterShortenedTTL},
	{name: "nginx-paused", run: pauseNginx},
	{name: "consul-holder-isolated", run: isolateConsulHolder},
	{name: "withdrawal-after-loss", run: withdrawAfterLoss},
	{name: "dead-waiters", run: freezeWaiters},
	{name: "full-proxy", run: fillProxies},
	{name: "backup-across-hand-over", run: backUpAcrossHandOvers},
	lasting("cut-off-follower", cutOffFollower, "nginx-paused"),
	lasting("split-cluster", splitCluster, ""),
	lasting("broken-link", breakOneLink, "python-lock-reused"),
	lasting("one-way-link", breakLinkOneWay, "hint-at-stranger"),
	lasting("wrong-mtu", dropFullPackets, "late-copies"),
	lasting("leaderless-group", separateVoters, ""),
	lasting("slow-disk", hangLeadersDisk, ""),
	{name: "kill-all", run: killAll},
	{name: "empty-founder", run: restartFounderEmpty},
	{name: "restore-new-backup", run: restoreNewBackup},
	{name: "restore-twice", run: restoreTwice},
	{name: "group-reset-with-leases", run: resetGroups},
	{name: "restore-old-backup", run: restoreOldBackup},
	lasting("list-flood", floodWithLists, "late-copies"),
	lasting("crowd-of-waiters", gatherWaiters, "late-copies"),
	lasting(crowdsFault, crowdClients, ""),
	lasting("batch-flood", floodWithBatches, "shortened-ttl"),
	lasting("keyed-batches", floodWithKeyedBatches, "late-batches"),
	lasting("long-multilocks", floodWithLongMultilocks, "shortened-ttl"),
	lasting("wide-multilocks", floodWithWideMultilocks, "late-batches"),
	lasting("leased-multilocks", floodWithLeasedMultilocks, "withdrawal-after-loss"),
	{name: "keys-failover-and-move", run: failOverAndMoveKeys},
	lasting("large-hand-over", handOverLargeGroup, "withdrawal-after-loss"),
}

// lasting returns a fault that needs time to cost a bystander its lock. The soak gives it more than a TTL. Other runs
// save that time: there it lasts as long as the fault that it runs beside, or only for a moment.
func lasting(name string, begin func(*world) (end func()), beside string) fault {
	run := func(w *world) {
		end := begin(w)
		time.Sleep(soak.Size(time.Second, bystanderTTL+time.Second))
		end()
	}
	return fault{name, run, begin, beside}
}

// around returns a fault in which f lasts as long as inner.
func (f fault) around(inner fault) fault {
	return fault{name: inner.name + "+" + f.name, run: func(w *world) {
		end := f.begin(w)
		inner.run(w)
		end()
	}}
}

// firstRound returns a round that has each of the faults once.
func firstRound(selected []fault) (round []fault) {
	if soak.Enabled() {
		return selected
	}
	for _, f := range selected {
		if slices.ContainsFunc(selected, func(other fault) bool { return f.beside == other.name }) {
			continue
		}
		combined := f
		for _, other := range selected {
			if other.beside == f.name {
				combined = other.around(combined)
			}
		}
		round = append(round, combined)
	}
	return round
}

func selectFaults(t *testing.T) []fault {
	pattern, err := regexp.Compile(*faultsFlag)
	if err != nil {
		t.Fatalf("-lifetime.faults: %v", err)
	}
	selected := slices.DeleteFunc(slices.Clone(faults), func(f fault) bool { return !pattern.MatchString(f.name) })
	if *faultsFlag == "" && !soak.Enabled() {
		selected = slices.DeleteFunc(selected, func(f fault) bool { return f.name == crowdsFault })
	}
	if len(selected) == 0 {
		t.Fatalf("-lifetime.faults %q matches no fault", *faultsFlag)
	}
	return selected
}
