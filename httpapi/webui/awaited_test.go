package webui

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"lockd/api"
)

// waitBehind returns a wait for a lock whose holders have a TTL of 30 seconds, and have been silent for some seconds.
func waitBehind(lock string, silences ...int64) api.Wait {
	w := api.Wait{LockName: api.LockName{Namespace: "jobs", Lock: lock}, BehindCount: int64(len(silences))}
	for _, s := range silences {
		h := api.WaitHolder{Owner: fmt.Sprint("quiet-", s), HeardMillis: new(s * 1000), TTLMillis: 30_000}
		w.Behind = append(w.Behind, h)
	}
	return w
}

func TestTroubleComesBeforeOlderHealthyWaits(t *testing.T) {
	f := newFakeREST(t)
	f.waits = api.Waits{WaitsCount: new(int64(2004))}
	for i := range 1000 {
		f.waits.Waits = append(f.waits.Waits, waitBehind("popular", 1), waitBehind(fmt.Sprint("leader", i), 1))
	}
	f.waits.Waits = append(f.waits.Waits, waitBehind("silent", 20), waitBehind("dead", 1, 40, 20), waitBehind("a", 1))
	f.waits.Deadlocks = [][]api.DeadlockedLease{{
		{LeaseID: "x", WaitingLeaseID: "x-waits", WaitsFor: api.LockName{Namespace: "jobs", Lock: "a"}},
		{LeaseID: "y", WaitsFor: api.LockName{Namespace: "jobs", Lock: "beyond-the-scan"}},
	}}
	html := pageAt(t, f, "/ui/")
	mustBeInOrder(t, html, "<h2>1 deadlock and 2 locks with a silent holder", "jobs/a", "./leases/y", "./leases/x-waits",
		"jobs/beyond-the-scan", "jobs/dead", "quiet-40", "(1 of 3)", "jobs/silent", "jobs/popular", ">1,000<",
		"jobs/leader0", "These are the first 25 of 1,005.")
	if n := strings.Count(html, `class="trouble"`); n != 4 {
		t.Errorf("%d rows are trouble", n)
	}
	mustContain(t, pageAt(t, f, "/ui/locks?show=awaited"), "These are the first 1,000 of 1,004.")
}

func TestALeaderWithAStandbyIsNoTrouble(t *testing.T) {
	f := newFakeREST(t)
	f.waits.Waits, f.lease.HeardMillis = []api.Wait{waitBehind("nightly", 1)}, new(int64(1000))
	for _, path := range []string{"/ui/", lockPage} {
		if found := regexp.MustCompile(`class="(trouble|danger)"`).FindString(pageAt(t, f, path)); found != "" {
			t.Errorf("%s has %s", path, found)
		}
	}
}

func TestCutListsSayOfHowMany(t *testing.T) {
	f := newLeaseREST(t)
	f.waits.WaitsCount, f.hasMoreWaits = new(int64(12_000)), true
	f.lock.QueueLength, f.lock.HoldersCount, f.lock.Mode = 1200, 3, api.Permit
	f.whole.Locks, f.whole.Waiting = make([]api.LeaseLock, 101), make([]api.LeaseLock, 102)
	f.activity.Nodes, f.cluster.Groups[1].Namespaces = []api.NodeStorage{{Name: "n1"}}, 40
	f.cluster.LargestNamespaces, f.cluster.OldestHolds = make([]api.NamespaceSize, 10), make([]api.OldestHold, 10)
	for path, texts := range map[string][]string{
		"/ui/":                   {"longest 2 waits of 12,000"},
		"/ui/locks?show=awaited": {"longest 2 waits of 12,000"},
		lockPage:                 {"first 1 of 3.", "first 1 of 1,200."},
		"/ui/leases/a1":          {"first 100 of 101.", "first 100 of 102."},
		"/ui/cluster":            {"first 10 of 40.", "10 of the 40 namespaces"},
	} {
		mustContain(t, pageAt(t, f, path), texts...)
	}
}

// The safe button waits until the holder must have stopped. The other one can promise nothing of the kind.
func TestOnlyTheSafeButtonSaysThatItStopsAJob(t *testing.T) {
	f := newLeaseREST(t)
	for _, f.lock.Mode = range []api.Mode{api.Exclusive, api.Permit} {
		for _, path := range []string{lockPage, "/ui/leases/a1", hostPage} {
			html := pageAt(t, f, path)
			mustContain(t, html, "Nothing stops a holder that does not check")
			buttons := regexp.MustCompile(`<button class="danger[^<]*`).FindAllString(html, -1)
			if len(buttons) != 2 || !strings.Contains(buttons[0], "stop the") || strings.Contains(buttons[1], "stop") {
				t.Errorf("%s has the buttons %q", path, buttons)
			}
		}
	}
}
