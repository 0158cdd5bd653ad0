package metrics

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"lockd/lease/lockhistory"
)

// everything returns a registry with all metrics. Each has at least one value.
func everything(tb testing.TB) *prometheus.Registry {
	tb.Helper()
	reg := prometheus.NewPedanticRegistry()
	m := New(reg, "jobs")
	m.AddNodeMetrics(ProcessInfo{Name: "n1", Version: "v1", Revision: "abc"}, func() bool { return false },
		func() uint64 { return 3 }, func() int { return 3 })
	m.AddGroupMetrics(func() []GroupSample {
		return []GroupSample{
			{Group: 1, HasLeader: true, IsLeading: true, Term: 2, State: DataGroupSample{HeldLocks: 7, GrantCount: 9, OldestWait: 2 * time.Minute, Transactions: 2, Intents: 3, OldestIntent: 1500 * time.Millisecond, CommitCount: 5, AbortCount: 1, RestartCount: 2}},
			{Group: 2, HasLeader: true, Term: 5, State: DataGroupSample{GrantCount: 4}},
		}
	})
	m.Route("POST", "/v1/leases").ObserveRequest(201, time.Millisecond)
	m.CountAcquire("jobs", AcquireGranted)
	m.ObserveGrant("jobs", time.Second)
	m.CountAcquire("deploy", AcquireHeld)
	m.ObserveRelease("jobs", ReleasedByExpiry, time.Minute)
	m.ObserveRelease("deploy", ReleasedByClient, time.Minute)
	m.CountKeepalive(KeepaliveRenewed)
	m.AddStoreMetrics(func() (uint64, error) { return 1 << 30, nil }, func() (time.Time, error) { return time.Unix(1700000000, 0), nil })
	m.ObservePhase("prepare", time.Millisecond)
	m.ObserveFsync(time.Millisecond)
	m.ApplyObserver(1)(time.Millisecond)
	m.AddPeerMetrics(func() []PeerSample { return []PeerSample{{Node: "n2", Connected: true, SentMessages: 5}} })
	m.AddCertificate("peer", func() time.Time { return time.Now().Add(time.Hour) })
	m.AddAccessTokens(func() time.Time { return time.Now().Add(time.Hour) })
	m.AddAccessFile(func() (uint64, bool) { return 7, false })
	m.AddMemoryMetrics(func() MemorySample { return MemorySample{Budget: 1 << 30, Records: 1 << 20} })
	m.AddTableUsage(func() []TableSample {
		return []TableSample{{Table: "locks", Group: 1, Ratio: 0.5}, {Table: "memory", Ratio: 0.25}}
	})
	m.AddOldestHolds(func() []HoldSample { return []HoldSample{{Group: 1}, {Group: 1, Namespace: "jobs", Age: time.Hour}} })
	m.AddLocksAndJobs(func() []LockSample {
		return []LockSample{{
			Namespace: "jobs", Lock: "nightly", State: &LockState{Holders: 1, Owners: []string{"a"}},
			Runs: &lockhistory.Runs{HasRun: true, IsJob: true, IsMonitored: true, OverdueAfter: "26h"},
		}}
	}, func() []JobsSample {
		firstRuns := firstRunList{firstRun("new", time.Hour, "26h")}
		return []JobsSample{{Group: 1, RingRatio: 1, Jobs: lockhistory.New().MonitoredJobs(), FirstRuns: firstRuns}}
	})
	m.AddReplicaLag(func() []ReplicaLagSample { return []ReplicaLagSample{{Group: 1, Node: "n2", Entries: 4}} })
	m.AddZones(func() []ZoneSample { return []ZoneSample{{Zone: "a", IsCritical: true}, {Zone: "b"}} })
	m.AddShedCounts(func() map[string]uint64 { return map[string]uint64{"acquire": 1} })
	m.AddDeadlocks(func() int { return 1 })
	m.AddTolerance(func() (int, bool) { return 1, true },
		func() []VoterSample { return []VoterSample{{Group: 1, Voters: 3, Possible: 3}} })
	m.AddDataLoss(func() bool { return false })
	m.AddClockOffset(func() (time.Duration, bool) { return time.Second, true })
	m.AddDiskStall(func() time.Duration { return time.Second })
	m.CountDroppedLine()
	m.CountQuotaRefusal("")
	m.CountKeyFetch("github", true)
	return reg
}

func TestNamesFollowPrometheusConventions(t *testing.T) {
	problems, err := testutil.GatherAndLint(everything(t))
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range problems {
		t.Errorf("%s: %s", p.Metric, p.Text)
	}
}

func TestEveryMetricHasTheLockdPrefix(t *testing.T) {
	families, err := everything(t).Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if !strings.HasPrefix(f.GetName(), "lockd_") {
			t.Errorf("%s does not begin with lockd_", f.GetName())
		}
	}
}

// Only the leader's node may publish the gauges of a group, so that a sum over all nodes
// counts the group once. Counters must stay after the end of a leadership, because
// Prometheus expects that they never decrease.
func TestStateOfAGroupComesFromItsLeaderAlone(t *testing.T) {
	want := `
# HELP lockd_grants_total Locks granted with a new fencing token while this node led the group.
# TYPE lockd_grants_total counter
lockd_grants_total{group="1"} 9
lockd_grants_total{group="2"} 4
# HELP lockd_group_leading 1 if this node leads the group.
# TYPE lockd_group_leading gauge
lockd_group_leading{group="1"} 1
lockd_group_leading{group="2"} 0
# HELP lockd_held_locks Locks held in the group. Leader only.
# TYPE lockd_held_locks gauge
lockd_held_locks{group="1"} 7
`
	err := testutil.GatherAndCompare(everything(t), strings.NewReader(want), "lockd_held_locks", "lockd_group_leading", "lockd_grants_total")
	if err != nil {
		t.Error(err)
	}
}

func TestTransactionsAreCountedByOutcome(t *testing.T) {
	want := `
# HELP lockd_oldest_intent_seconds Time since the leader first saw the oldest reservation for another group's transaction, or 0. Leader only.
# TYPE lockd_oldest_intent_seconds gauge
lockd_oldest_intent_seconds{group="1"} 1.5
# HELP lockd_transactions_in_flight Transactions of this home group that are pending, or committed but unfinished. Leader only.
# TYPE lockd_transactions_in_flight gauge
lockd_transactions_in_flight{group="1"} 2
# HELP lockd_transactions_total Transaction rounds decided while this node led their home group, by outcome: ` +
		`committed, aborted or restarted. A restart begins a new round.
# TYPE lockd_transactions_total counter
lockd_transactions_total{group="1",outcome="aborted"} 1
lockd_transactions_total{group="1",outcome="committed"} 5
lockd_transactions_total{group="1",outcome="restarted"} 2
lockd_transactions_total{group="2",outcome="aborted"} 0
lockd_transactions_total{group="2",outcome="committed"} 0
lockd_transactions_total{group="2",outcome="restarted"} 0
`
	err := testutil.GatherAndCompare(everything(t), strings.NewReader(want), "lockd_transactions_total", "lockd_transactions_in_flight", "lockd_oldest_intent_seconds")
	if err != nil {
		t.Error(err)
	}
}

// The owner of a namespace sees its metrics alone, and sums still include all namespaces.
func TestOnlyNamedNamespacesHaveALabel(t *testing.T) {
	want := `
# HELP lockd_releases_total Locks given up while this node led their group, by reason: ` +
		`released, expired or forced (taken away).
# TYPE lockd_releases_total counter
lockd_releases_total{namespace="",reason="expired"} 0
lockd_releases_total{namespace="",reason="forced"} 0
lockd_releases_total{namespace="",reason="released"} 1
lockd_releases_total{namespace="jobs",reason="expired"} 1
lockd_releases_total{namespace="jobs",reason="forced"} 0
lockd_releases_total{namespace="jobs",reason="released"} 0
`
	if err := testutil.GatherAndCompare(everything(t), strings.NewReader(want), "lockd_releases_total"); err != nil {
		t.Error(err)
	}
}

func TestStoreMetricsAreNaNAfterAnError(t *testing.T) {
	reg := prometheus.NewPedanticRegistry()
	New(reg).AddStoreMetrics(func() (uint64, error) { return 0, os.ErrPermission }, func() (time.Time, error) { return time.Time{}, nil })
	want := `
# HELP lockd_last_backup_timestamp_seconds Unix time of the last complete backup that this node has served, 0 if there was none.
# TYPE lockd_last_backup_timestamp_seconds gauge
lockd_last_backup_timestamp_seconds 0
# HELP lockd_store_free_bytes Free space on the file system of the data directory.
# TYPE lockd_store_free_bytes gauge
lockd_store_free_bytes NaN
`
	if err := testutil.GatherAndCompare(reg, strings.NewReader(want), "lockd_last_backup_timestamp_seconds", "lockd_store_free_bytes"); err != nil {
		t.Error(err)
	}
}

func TestRouteHasNoMetricsBeforeItsFirstRequest(t *testing.T) {
	reg := prometheus.NewPedanticRegistry()
	route := New(reg).Route("GET", "/x")
	count := func(want int) {
		t.Helper()
		if n, err := testutil.GatherAndCount(reg, "lockd_http_request_duration_seconds"); err != nil || n != want {
			t.Errorf("%d histograms, want %d; %v", n, want, err)
		}
	}
	count(0)
	route.ObserveRequest(200, 0) // it has waited
	count(0)
	route.ObserveRequest(200, time.Millisecond)
	count(1)
}

func TestRouteCountsByStatus(t *testing.T) {
	reg := prometheus.NewPedanticRegistry()
	route := New(reg).Route("GET", "/x")
	for _, status := range []int{200, 200, 409, 1000, -1} {
		route.ObserveRequest(status, time.Millisecond)
	}
	want := `
# HELP lockd_http_requests_total REST requests served, by route, method and status code. ` +
		`Consul requests have routes such as /v1/kv/{key}. ` +
		`A batch is one request with status 200, even if its operations fail. ` +
		`A series begins with its first request, which rate() misses: use lockd_http_responses_total for errors.
# TYPE lockd_http_requests_total counter
lockd_http_requests_total{code="0",method="GET",route="/x"} 2
lockd_http_requests_total{code="200",method="GET",route="/x"} 2
lockd_http_requests_total{code="409",method="GET",route="/x"} 1
`
	if err := testutil.GatherAndCompare(reg, strings.NewReader(want), "lockd_http_requests_total"); err != nil {
		t.Error(err)
	}
}

func TestHotObservationsDoNotAllocate(t *testing.T) {
	m := New(prometheus.NewPedanticRegistry())
	route, applied := m.Route("POST", "/x"), m.ApplyObserver(1)
	route.ObserveRequest(200, time.Millisecond)
	for name, observe := range map[string]func(){
		"request": func() { route.ObserveRequest(200, time.Millisecond) },
		"acquire": func() { m.CountAcquire("jobs", AcquireGranted) },
		"grant":   func() { m.ObserveGrant("jobs", 0) },
		"release": func() { m.ObserveRelease("jobs", ReleasedByClient, time.Millisecond) },
		"apply":   func() { applied(time.Millisecond) },
		"fsync":   func() { m.ObserveFsync(time.Millisecond) },
	} {
		if allocs := testing.AllocsPerRun(100, observe); allocs != 0 {
			t.Errorf("%s: %v allocations", name, allocs)
		}
	}
}

func BenchmarkRequest(b *testing.B) {
	route := New(prometheus.NewPedanticRegistry()).Route("POST", "/x")
	b.ReportAllocs()
	for b.Loop() {
		route.ObserveRequest(200, 700*time.Microsecond)
	}
}
