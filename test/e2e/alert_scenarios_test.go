//go:build promtool && chaos

package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"lockd/api"
	lockclient "lockd/client"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testca"
)

// The longest come first, so that the others run beside them.
var alertScenarios = []alertScenario{
	{name: "elections", isSlow: true, run: changeLeaders, alerts: []string{"LockdElections"}},
	{name: "long-contention", isSlow: true, run: func(l *alertLab) {
		raiseNoAlertUnderContention(l, 1000, 6*time.Minute, "time() - min(process_start_time_seconds) > 360")
	}},
	{name: "rolling-restart", isSlow: true, run: restartInTurn},
	{name: "long-wait", isSlow: true, run: waitLong, alerts: []string{"LockdLongWait"}},
	{name: "stuck-multilock", isSlow: true, run: freezeCoordinator, alerts: []string{"LockdMultilockStuck"}},
	{name: "memory-budget", isSlow: true, run: fillMemoryBudget, alerts: []string{"LockdMemoryBudgetFull"}},
	{name: "recipes", isSlow: true, run: followRecipes},
	{name: "full-group", isSlow: true, run: fillGroupBesideBusyOnes, alerts: []string{"LockdAcquiresFail"}},

	{name: "lost-targets", run: loseTargets, alerts: []string{"LockdNodeMissing", "LockdAllNodesMissing"}},
	{name: "hanging-disk", run: hangDisk, alerts: []string{"LockdDiskStalled", "LockdSlowDisk"}},
	{name: "lost-nodes", run: loseNodes, alerts: []string{
		"LockdNodeDown", "LockdNoMajority", "LockdNoLeader", "LockdAcquiresFail", "LockdRenewalsFail",
	}},
	{name: "wrong-peer-address", run: advertiseWrongAddress, alerts: []string{"LockdPeerUnreachable"}},
	{name: "zone-at-risk", run: dependOnZones, alerts: []string{"LockdZoneAtRisk"}},
	{name: "single-voter", run: lackVoters, alerts: []string{"LockdSingleVoter"}},
	{name: "lost-data", run: moveDataDirectory, alerts: []string{"LockdDataLost"}},
	{name: "full-disk", run: runOutOfDisk, alerts: []string{"LockdDiskFull"}},
	{name: "faulty-jobs", run: runFaultyJobs, alerts: []string{
		"LockdDeadlock", "LockdHoldersDie", "LockdLocksExpiredTogether",
	}},
	{name: "sick-job", run: neglectJob, alerts: []string{"LockdJobOverdue", "LockdJobRunFailed"}},
	{name: "too-many-jobs", run: monitorTooManyJobs, alerts: []string{"LockdJobsUnmonitored"}},
	{name: "leak", run: leakLocks, alerts: []string{"LockdTableNearlyFull"}},
	{name: "revoked-token", run: revokeToken, alerts: []string{"LockdCallersRefused"}},
	{name: "neglect", run: neglectChores, alerts: []string{
		"LockdNoBackup", "LockdCertificateExpires", "LockdTokenExpires",
	}},
	{name: "contention", run: func(l *alertLab) {
		// On a busy machine, even writes to memory are slow.
		raiseNoAlertUnderContention(l, 200, 0, "vector(1)", "LockdSlowDisk")
	}},
}

const allNodesAreDown = "sum(up) == 0"

func loseNodes(l *alertLab) {
	l.start(proc.Options{})
	n1, n2, n3 := l.Nodes[0], l.Nodes[1], l.Nodes[2]
	lease := l.lockd("acquire", "--ttl", "1h", "jobs/deploy")
	n3.Kill()
	l.awaitPending("LockdNodeDown", 0)
	l.requireAbsent("sum(up) == 2", "LockdNoMajority")

	n2.Kill()
	l.prometheus.await("max(lockd_group_has_leader) == 0")
	l.work("jobs/nightly")
	l.renew(lease)
	worsening := []string{"LockdNoMajority", "LockdNoLeader", "LockdAcquiresFail", "LockdRenewalsFail"}
	for _, alert := range worsening {
		l.awaitPending(alert, 0)
	}
	n1.Kill()
	l.requireKept(allNodesAreDown, worsening...)

	l.restart(n1, n2, n3)
	for _, alert := range append(worsening, "LockdNodeDown") {
		l.awaitClear(alert, 0)
	}
}

func loseTargets(l *alertLab) {
	l.start(proc.Options{})
	writeTargets(l.t, l.prometheus.dir, l.Nodes[:2]...)
	l.awaitPending("LockdNodeMissing", 0)
	writeTargets(l.t, l.prometheus.dir)
	l.awaitPending("LockdAllNodesMissing", 0)
	l.requireKept("absent(lockd_node_info)", "LockdNodeMissing")
	writeTargets(l.t, l.prometheus.dir, l.Nodes...)
	l.awaitClear("LockdAllNodesMissing", 0)
	l.awaitClear("LockdNodeMissing", 0)
}

// dependOnZones has more nodes than replicas, so that no node knows the voters of every group.
func dependOnZones(l *alertLab) {
	zones := map[string]string{"n1": "a", "n2": "a", "n3": "b", "n4": "b", "n5": "c"}
	l.start(proc.Options{NodeCount: 5, ArgsFor: func(name string) []string { return []string{"--zone", zones[name]} }})
	l.requireAbsent("count(lockd_zone_critical == 0) == 5 * 3", "LockdZoneAtRisk")
	n5 := l.Nodes[4]
	n5.Kill()
	l.awaitPending("LockdZoneAtRisk", 0)
	l.prometheus.await(`count(ALERTS{alertname="LockdZoneAtRisk"}) == 2 unless on () ALERTS{zone="c"}`)
	l.restart(n5)
	l.awaitClear("LockdZoneAtRisk", 0)
}

// lackVoters asks for three replicas while one of three nodes is down.
func lackVoters(l *alertLab) {
	l.start(proc.Options{NodeArgs: []string{"--replicas", "1"}})
	l.requireAbsent("lockd_group_voters == 1", "LockdSingleVoter")
	n3 := l.Nodes[2]
	n3.Kill()
	l.background(l.command("cluster", "replicas", "3"))
	l.awaitPending("LockdSingleVoter", 0)
	l.restart(n3)
	l.awaitClear("LockdSingleVoter", 0)
}

func moveDataDirectory(l *alertLab) {
	n := l.startNode()
	l.requireAbsent("lockd_data_lost", "LockdDataLost")
	command(l.t, "mv", n.DataDir, n.DataDir+".moved")
	l.awaitPending("LockdDataLost", 0)
	command(l.t, "mv", n.DataDir+".moved", n.DataDir)
	l.awaitClear("LockdDataLost", 0)
}

// advertiseWrongAddress moves a node to a peer address that the others do not get.
func advertiseWrongAddress(l *alertLab) {
	l.start(proc.Options{})
	n3 := l.Nodes[2]
	n3.Kill()
	l.requireAbsent(`sum(up) == 2`, "LockdPeerUnreachable")
	args := n3.Args
	n3.Args = append(slices.Clone(args), "--peer-listen", proc.FreeAddress(l.t), "--advertise-peer", n3.PeerAddr())
	n3.Start()
	// Any restart makes the alert pending for a moment.
	l.prometheus.await(`count_over_time(ALERTS{alertname="LockdPeerUnreachable", peer="n3"}[1m]) >= 10`)
	l.awaitPending("LockdPeerUnreachable", 0)
	n3.Kill()
	n3.Args = args
	l.restart(n3)
	l.prometheus.await("sum(up) == 3 and min(lockd_peer_connected) == 1")
	l.awaitClear("LockdPeerUnreachable", 0)
}

// hangDisk blocks a write until the node has reported it, which also makes it the slowest of few writes.
func hangDisk(l *alertLab) {
	n := l.startNode()
	resume := n.HangDisk()
	stopWork := l.work("jobs/nightly")
	l.prometheus.await("lockd_disk_stall_seconds >= 1")
	stopWork()
	resume()
	l.awaitPending("LockdSlowDisk", 0)

	resume = n.HangDisk()
	l.work("jobs/nightly")
	l.awaitPending("LockdDiskStalled", 10*time.Second)
	n.Signal(syscall.SIGKILL) // as after --disk-timeout
	resume()
	n.AwaitExit(proc.Patience)
	l.requireKept(allNodesAreDown, "LockdDiskStalled", "LockdSlowDisk")

	l.restart(n)
	l.work("jobs/other")
	l.awaitClear("LockdDiskStalled", 0)
	l.awaitClear("LockdSlowDisk", 5*time.Minute)
}

func runOutOfDisk(l *alertLab) {
	n := l.startNode()
	l.requireAbsent("lockd_store_free_bytes", "LockdDiskFull")
	resize := func(size string) { command(l.t, "mount", "-o", "remount,size="+size, l.disk) }
	resize("1g")
	l.awaitPending("LockdDiskFull", 0)

	// The node has reserved room for its log, and exits when it needs more.
	var usage syscall.Statfs_t
	if err := syscall.Statfs(l.disk, &usage); err != nil {
		l.t.Fatal(err)
	}
	resize(fmt.Sprint(int64(usage.Blocks-usage.Bfree)*int64(usage.Bsize) + 1<<20))
	filler := filepath.Join(l.disk, "filler")
	if err := os.WriteFile(filler, make([]byte, 2<<20), 0o600); !errors.Is(err, syscall.ENOSPC) {
		l.t.Fatalf("the disk is not full: %v", err)
	}
	c := l.bulkyClient()
	for i := range 8 {
		l.repeat(0, func(ctx context.Context) {
			if held, err := c.Lock(ctx, lockclient.Exclusive(fmt.Sprint("jobs/", i))); err == nil {
				_ = held.Unlock() // fails when the node exits
			}
		})
	}
	n.AwaitExit(proc.Patience)
	l.requireKept(allNodesAreDown, "LockdDiskFull")

	resize("4g")
	l.restart(n)
	l.awaitClear("LockdDiskFull", 0)
}

func runFaultyJobs(l *alertLab) {
	n := l.startNode()
	l.lockd("acquire", "--ttl", "1s", "jobs/forgotten")
	l.awaitPending("LockdHoldersDie", 0)
	l.requireAbsent(`lockd_releases_total{reason="expired"} == 1`, "LockdLocksExpiredTogether")
	l.lockd("acquire", "--ttl", "1s", "jobs/second", "jobs/third")
	l.awaitPending("LockdLocksExpiredTogether", 0)

	holderOfA, holderOfB := l.hold("jobs/a"), l.hold("jobs/b")
	var jobs sync.WaitGroup
	for lock, holder := range map[string]*lockclient.Lock{"jobs/b": holderOfA, "jobs/a": holderOfB} {
		c := l.client()
		jobs.Go(func() {
			_, err := c.Lock(holder.Context(), lockclient.Exclusive(lock))
			l.t.Logf("the wait for %s has ended: %v", lock, err)
		})
	}
	unlock := sync.OnceFunc(func() {
		if err := errors.Join(holderOfA.Unlock(), holderOfB.Unlock()); err != nil {
			l.t.Error(err)
		}
		jobs.Wait()
	})
	defer unlock()
	l.awaitPending("LockdDeadlock", 0)
	n.Kill()
	l.requireKept(allNodesAreDown, "LockdDeadlock", "LockdHoldersDie", "LockdLocksExpiredTogether")

	l.restart(n)
	unlock()
	l.awaitClear("LockdDeadlock", 0)
	l.work("jobs/nightly")
	l.awaitClear("LockdHoldersDie", 0)
	l.awaitClear("LockdLocksExpiredTogether", 0)
}

// neglectChores makes no backup, and lets a certificate and a token come close to their expiry.
func neglectChores(l *alertLab) {
	ca, dir := testca.New(l.t), l.t.TempDir()
	issue := func(lifetime time.Duration) testca.Files {
		return testca.WriteFiles(l.t, dir, ca.Issue(testca.Request{DNSNames: []string{"n1"}, Lifetime: lifetime}), ca)
	}
	files := issue(13 * 24 * time.Hour)
	n := l.startNode("--peer-cert", files.Certificate, "--peer-key", files.Key, "--peer-ca", files.Authorities,
		"--create-until", proc.CreateUntil())
	l.enableAccessControl()
	l.requireAbsent("lockd_access_token_expires_seconds", "LockdTokenExpires")
	token := l.lockd("access", "token", "--ttl", "13d", "nightly", "lock:jobs")
	chores := []string{"LockdNoBackup", "LockdCertificateExpires", "LockdTokenExpires"}
	for _, alert := range chores {
		l.awaitPending(alert, 0)
	}
	n.Kill()
	l.requireKept(allNodesAreDown, chores...)

	issue(90 * 24 * time.Hour)
	l.restart(n)
	l.lockd("cluster", "backup", filepath.Join(dir, "backup.zip"))
	l.lockd("access", "rotate", token, "--ttl", "90d")
	for _, alert := range chores {
		l.awaitClear(alert, 0)
	}
}

// revokeToken locks a fleet out. Its 401s, and the 400s of a broken script, make a ticket and page nobody.
func revokeToken(l *alertLab) {
	l.startNode()
	l.enableAccessControl()
	token, tokenFile := l.lockd("access", "token", "fleet", "lock:jobs"), filepath.Join(l.t.TempDir(), "token")
	writeText(l.t, tokenFile, token)
	c := l.client()
	c.Credentials.AccessTokenFile = tokenFile
	if _, err := c.TryLock(l.t.Context(), lockclient.Exclusive("jobs/before")); err != nil {
		l.t.Fatal(err)
	}
	l.requireAbsent(`lockd_acquire_results_total{result="granted"} > 0`, "LockdCallersRefused")

	l.lockd("access", "revoke", token)
	for range 5 {
		if _, err := c.TryLock(l.t.Context(), lockclient.Exclusive("jobs/nightly")); err == nil {
			l.t.Fatal("the revoked token got a lock")
		}
	}
	l.awaitPending("LockdCallersRefused", 0)
	writeText(l.t, tokenFile, l.lockd("access", "token", "fleet", "lock:jobs"))
	malformed := lockclient.Request{Method: "POST", Path: acquirePath("jobs", "nightly"), Body: m{"ttl": "soon"}}
	l.prometheus.poll(proc.Patience, "a request is rejected", func() bool {
		return hasCode(c.Do(l.t.Context(), malformed, nil), "invalid_request")
	})
	l.requireAbsent(`lockd_acquire_results_total{result="rejected"} > 0`, "LockdAcquiresFail", "LockdRenewalsFail")

	l.workAs(c, "jobs/nightly")
	l.awaitClear("LockdCallersRefused", 0)
}

func hasCode(err error, code api.ProblemCode) bool {
	refusal, ok := errors.AsType[*lockclient.Error](err)
	return ok && refusal.Code == code
}

// enableAccessControl makes the cluster ask for a token for everything but its metrics.
func (l *alertLab) enableAccessControl() {
	l.lockd("access", "enable", "--yes", "--data-dir", l.Nodes[0].DataDir)
	l.lockd("access", "allow", "anyone", "metrics")
}

// restartInTurn fires no alert, although traffic is so thin that each failure counts, and the restarts are spread over
// more time than the alerts wait.
func restartInTurn(l *alertLab) {
	l.start(proc.Options{})
	l.background(l.command("run", "jobs/service", "--", "sleep", "1h"))
	c := l.client()
	l.repeat(5*time.Second, func(ctx context.Context) {
		if held, err := c.Lock(ctx, lockclient.Exclusive("jobs/periodic")); err == nil {
			_ = held.Unlock() // the alerts judge failures
		}
	})
	for _, n := range l.Nodes {
		n.Signal(syscall.SIGTERM)
		n.AwaitExit(proc.Patience)
		l.restart(n)
		time.Sleep(2 * time.Minute) // the operator's pace
	}
	l.requireNoneFired()
}

func changeLeaders(l *alertLab) {
	l.start(proc.Options{})
	// The rule looks at the term once a minute, so one look must come before the elections.
	l.prometheus.poll(2*proc.Patience, "the rule has seen the term", func() bool {
		return len(l.prometheus.query("count_over_time(lockd_group_term[15m:1m])")) > 0
	})
	for i := range 14 {
		l.lockd("cluster", "leader", "1", l.Nodes[i%2].Name)
	}
	l.awaitPending("LockdElections", time.Minute)
	l.awaitClear("LockdElections", 15*time.Minute)
}

func waitLong(l *alertLab) {
	n := l.startNode()
	l.lockd("acquire", "--ttl", "1h", "jobs/deploy")
	l.background(l.command("run", "jobs/deploy", "--", "true"))
	l.awaitPending("LockdLongWait", 5*time.Minute)
	n.Kill()
	l.requireKept(allNodesAreDown, "LockdLongWait")
	l.restart(n)
	l.lockd("take", "jobs/deploy", "--reason", "it hangs", "--now")
	l.awaitClear("LockdLongWait", 0)
}

// freezeCoordinator pauses the only replica of a multi-lock's home group, while another group has reserved a lock.
func freezeCoordinator(l *alertLab) {
	l.start(proc.Options{NodeCount: 2, NodeArgs: []string{"--replicas", "1"}})
	participant, home := l.Nodes[0], l.Nodes[1]
	// All groups begin on n1, and then two of them move.
	l.prometheus.await(fmt.Sprintf("sum(lockd_group_leading{instance=%q}) == 2", instanceOf(home)))
	free, held := l.namespaceAt(home, "a")+"/free", l.namespaceAt(participant, "b")+"/held"
	holder := l.hold(held)
	l.background(l.command("run", "--ttl", "1h", free, held, "--", "true"))
	// After backing off, the multi-lock stays in the queue of the held lock, and reserves it when it is released.
	l.prometheus.await("sum(min_over_time(lockd_waiters[5s])) > 0 and sum(max_over_time(lockd_intents[5s])) == 0")
	home.Pause()
	if err := holder.Unlock(); err != nil {
		l.t.Fatal(err)
	}
	l.awaitPending("LockdMultilockStuck", 2*time.Minute)
	home.Resume()
	l.awaitClear("LockdMultilockStuck", 0)
}

// namespaceAt returns a namespace with a prefix whose group a node leads.
func (l *alertLab) namespaceAt(n *proc.Node, prefix string) string {
	for i := range 1000 {
		if namespace := fmt.Sprint(prefix, i); l.AwaitLeader(n.URL, namespace) == n {
			return namespace
		}
	}
	l.t.Fatalf("%s leads no group", n.Name)
	return ""
}

func fillMemoryBudget(l *alertLab) {
	l.startNode("--max-node-bytes", "2MiB", "--max-group-bytes", "64MiB")
	release := l.leakUntilRefused("leak")
	l.awaitPending("LockdMemoryBudgetFull", 0)
	release()
	l.awaitClear("LockdMemoryBudgetFull", 2*time.Minute)
}

// leakLocks fills a group step by step: the ticket comes before the first refusal, and the page after it.
func leakLocks(l *alertLab) {
	l.startNode(smallGroups...)
	l.requireAbsent("lockd_table_usage_ratio", "LockdTableNearlyFull")
	c := l.bulkyClient()
	leaked := 0
	for len(l.prometheus.query(`lockd_table_usage_ratio{table="locks"} >= 0.8`)) == 0 {
		for range 8 { // too few to get from 80% to seven eighths of the group, where the leak is refused
			leaked++
			if _, err := c.TryLock(l.t.Context(), lockclient.Exclusive(fmt.Sprint("leak/first-", leaked))); err != nil {
				l.t.Fatal(err)
			}
		}
		l.prometheus.await(fmt.Sprintf(`sum(lockd_held_locks) == %d`, leaked))
	}
	l.awaitPending("LockdTableNearlyFull", 0)
	l.requireAbsent("lockd_acquire_results_total", "LockdAcquiresFail")

	release := l.leakUntilRefused("leak")
	l.awaitPending("LockdAcquiresFail", 0)
	release()
	if err := c.Close(); err != nil {
		l.t.Fatal(err)
	}
	l.awaitClear("LockdTableNearlyFull", 0)
}

var smallGroups = []string{"--max-group-bytes", "1MiB", "--max-node-bytes", "64MiB"}

// bulkyClient returns a client whose locks take about 4 KiB each.
func (l *alertLab) bulkyClient() *lockclient.Client {
	c := l.client()
	c.Metadata = map[string]string{"filler": strings.Repeat("x", 4000)}
	return c
}

// fillGroupBesideBusyOnes has a full group refuse a single acquire, among many that other groups grant.
func fillGroupBesideBusyOnes(l *alertLab) {
	l.startNode(smallGroups...)
	l.work("a/busy")
	// One client needs more than the usual limit for these grants while other steps of the soak take the CPU.
	const isBusy = `lockd_acquire_results_total{result="granted"} > 1000`
	l.prometheus.poll(5*proc.Patience, "the client has had its grants", func() bool {
		return len(l.prometheus.query(isBusy)) > 0
	})
	l.requireAbsent(isBusy, "LockdAcquiresFail")
	release := l.leakUntilRefused("leak")
	l.awaitPending("LockdAcquiresFail", 0)
	// The refusal leaves the rule's short range after three minutes, and the page must still fire after five.
	l.prometheus.poll(5*time.Minute+proc.Patience, "the page fires", func() bool {
		return len(l.prometheus.query(`ALERTS{alertname="LockdAcquiresFail", alertstate="firing"}`)) > 0
	})
	l.prometheus.await(`lockd_acquire_results_total{result="full"} < 5`) // the busy group has refused nothing
	release()
	l.awaitClear("LockdAcquiresFail", 0)
}

// leakUntilRefused has a client take ever more locks in a namespace, until there is no room for another.
func (l *alertLab) leakUntilRefused(namespace string) (release func()) {
	c := l.bulkyClient()
	for i := 0; ; i++ {
		_, err := c.TryLock(l.t.Context(), lockclient.Exclusive(fmt.Sprint(namespace, "/", i)))
		if hasCode(err, api.QuotaExceeded) {
			break
		} else if err != nil {
			l.t.Fatal(err)
		}
	}
	return func() {
		if err := c.Close(); err != nil {
			l.t.Fatal(err)
		}
	}
}
