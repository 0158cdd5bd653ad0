package httpapi

import (
	"encoding/json/v2"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"lockd/api"
	"lockd/httpapi/guard"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding"
)

const overdueInADay = `"metadata":{"overdue_after":"1d"}`

func pathOfJob(name string) string {
	namespace, lock, _ := strings.Cut(name, "/")
	return "/v1/namespaces/" + namespace + "/locks/" + url.PathEscape(lock)
}

// runJob acquires a lock with some members, and releases it with a query.
func (f *rateFixture) runJob(name, members, report string, headers ...string) {
	f.t.Helper()
	grant := f.call("POST", pathOfJob(name)+"/acquire", "{"+members+"}", headers...).wantStatus(http.StatusOK)
	f.call("POST", pathOfJob(name)+"/release?"+report, grant, headers...).wantStatus(http.StatusOK)
}

// jobs reads all pages.
func (f *rateFixture) jobs(query string, headers ...string) (jobs []api.Job) {
	f.t.Helper()
	for after := ""; ; {
		var page api.JobPage
		body := f.call("GET", "/v1/jobs?after="+url.QueryEscape(after)+"&"+query, "", headers...).wantStatus(200)
		if err := json.Unmarshal([]byte(body), &page, json.RejectUnknownMembers(true)); err != nil {
			f.t.Fatal(err)
		}
		jobs, after = append(jobs, page.Jobs...), page.Next
		if after == "" {
			return jobs
		}
	}
}

func (f *rateFixture) wantJobs(query string, want []string, headers ...string) {
	f.t.Helper()
	var got []string
	for _, j := range f.jobs(query, headers...) {
		got = append(got, j.Namespace+"/"+j.Lock)
	}
	if !slices.Equal(got, want) {
		f.t.Errorf("%q lists %q, want %q", query, got, want)
	}
}

func TestStateOfAJobFollowsItsRuns(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		want := func(when string, state api.JobState, detail string) api.Job {
			t.Helper()
			j := f.jobs("")[0]
			if j.State != state || !strings.Contains(j.Detail, detail) || (detail == "") != (j.Detail == "") {
				t.Errorf("%s: got %+v, want %s and %q", when, j, state, detail)
			}
			return j
		}
		f.runJob("jobs/nightly", `"metadata":{"overdue_after":"10s"}`, "")
		want("without a status", api.JobOverdue, "never reported")
		f.runJob("jobs/nightly", "", "exit_status=0")
		time.Sleep(9 * time.Second)
		succeededAt := want("in time", api.JobSucceeded, "").LastSuccessAt
		time.Sleep(2 * time.Second)
		f.post(acquirePath, `{"owner":"web-1","ttl":"1s","metadata":{"overdue_after":"10s"}}`)
		if j := want("while it runs late", api.JobOverdue, ""); j.HoldersCount != 1 || j.Holders[0].TTLMillis != 1000 {
			t.Errorf("the holders are %+v", j.Holders)
		}
		f.post(acquirePath, `{"wait":"1m","metadata":{"overdue_after":"10s"}}`)
		want("after an expiry", api.JobFailed, "")
		f.post(nightlyPath+"/force-release", `{"reason":"it hangs","lock_delay":"0s"}`)
		f.runJob("jobs/nightly", `"owner":"web-2"`, "exit_status=3")
		f.runJob("jobs/nightly", "", "reason=no+run")
		j := want("after a failure", api.JobFailed, "")
		hasRuns := slices.Equal(j.RecentRuns, []string{"failed", "forced", "expired", "succeeded"})
		if !hasRuns || j.LastRun.Owner != "web-2" || succeededAt.IsZero() || !j.LastSuccessAt.Equal(succeededAt.Time) {
			t.Errorf("got %+v with the last run %+v", j, j.LastRun)
		}
		for _, bad := range []string{"26", "", "0s", "-1h"} {
			f.runJob("jobs/nightly", `"metadata":{"overdue_after":"`+bad+`"}`, "exit_status=0")
			want("with a bad value", api.JobOverdue, fmt.Sprintf("%q is not", bad))
		}
		f.runJob("jobs/nightly", `"metadata":{"overdue_after":"never"}`, "")
		if want("after its retirement", api.JobSucceeded, "").Monitored {
			t.Error("the job is still monitored")
		}
	})
}

func TestJobsAreFilteredAndPagedByName(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		f.runJob("jobs/no-job", "", "reason=no+status")
		if body := f.call("GET", "/v1/jobs", "").text; body != `{"jobs":[]}`+"\n" {
			t.Errorf("a cluster without jobs has %s", body)
		}
		longest := strings.Repeat("a", lease.MaxNamespaceBytes) + "/" + strings.Repeat("a", lease.MaxLockNameBytes)
		all := []string{longest, "jobs/Export", "jobs/Export/eu", "jobs/z", "jobs-2/a", f.remote + "/export"}
		for _, name := range all {
			f.runJob(name, "", "exit_status=0")
		}
		f.runJob("jobs/z", overdueInADay, "")
		for query, want := range map[string][]string{
			"": all, "namespace=jobs": all[1:4], "namespace=jobs&lock=Export": all[1:2], "monitored=true": {"jobs/z"},
			"contains=eXP": {all[1], all[2], all[5]}, "contains=s/z": {"jobs/z"}, "namespace=jobs&lock=Export*": nil,
		} {
			for _, limit := range []string{"1", "2", "100"} {
				f.wantJobs(query+"&limit="+limit, want)
			}
		}
		for query, field := range map[string]string{
			"lock=z": "lock", "namespace=jobs&lock=": "lock", "namespace=": "namespace", "monitored=false": "monitored",
			"after=jobs": "after", "after=jobs/%ff": "after", "contains=%ff": "contains", "limit=0": "limit",
		} {
			f.call("GET", "/v1/jobs?"+query, "").wantInvalid(field)
		}
	})
}

func TestJobsFollowTheRulesOfTheirReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		skipToPlausibleDate() // before the tokens get their expiry
		ops, opsToken := tokenFor(1, "ops", "admin")
		reader, readerToken := tokenFor(2, "reader", "lock:jobs/b", "read:jobs/d*", "force:jobs/d1")
		f := newRealFixture(t, guard.Quotas{}, func(n *sharding.Node) Service {
			return clusterWithPolicy{n, policyOf(opsToken, readerToken)}
		})
		for _, name := range []string{"jobs/a", "jobs/b", "jobs/b1", "jobs/d1", "jobs/e", "other/b"} {
			f.call("POST", pathOfJob(name)+"/acquire", "{"+overdueInADay+"}", bearer(ops)...).wantStatus(http.StatusOK)
			f.call("POST", pathOfJob(name)+"/force-release", `{"reason":"r"}`, bearer(ops)...).wantStatus(http.StatusOK)
		}
		f.wantJobs("limit=1", []string{"jobs/b", "jobs/d1"}, bearer(reader)...)
		f.wantJobs("contains=1", []string{"jobs/d1"}, bearer(reader)...)
		if body := f.call("GET", "/v1/jobs?limit=2", "", bearer(reader)...).text; strings.Contains(body, `"next"`) {
			t.Errorf("the page shows that hidden jobs follow: %s", body)
		}
		for lock, want := range map[string]string{"b": "", "d1": "ops"} {
			if got := f.jobs("namespace=jobs&lock="+lock, bearer(reader)...)[0].LastRun.ForcedBy; got != want {
				t.Errorf("%s was forced by %q, want %q", lock, got, want)
			}
		}
		for _, query := range []string{"namespace=other", "namespace=unknown", "namespace=jobs&lock=a"} {
			f.call("GET", "/v1/jobs?"+query, "", bearer(reader)...).wantStatus(http.StatusForbidden)
		}
	})
}

func TestEveryKindOfHoldMonitorsItsJob(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		grants, ends := f.waysToGrant(), f.waysToEnd()
		for _, grantName := range slices.Sorted(maps.Keys(grants)) {
			for _, endName := range slices.Sorted(maps.Keys(ends)) {
				for _, namespace := range []string{"jobs", f.remote} {
					l := api.LockName{Namespace: namespace, Lock: grantName + "-" + endName}
					ends[endName](l, grants[grantName](l))
					f.runJob(l.Namespace+"/"+l.Lock, `"wait":"1m"`, "") // waits for the end
					jobs := f.jobs("monitored=true&namespace=" + namespace + "&lock=" + l.Lock)
					if len(jobs) != 1 || jobs[0].OverdueAfter != "1d" {
						t.Errorf("%v is listed as %+v", l, jobs)
					}
				}
			}
		}
	})
}

func lockMembers(l api.LockName) string {
	return fmt.Sprintf(`"namespace":%q,"lock":%q`, l.Namespace, l.Lock)
}

// waysToGrant acquire a lock with overdueInADay, and return the secret of a lease with a short TTL.
func (f *rateFixture) waysToGrant() map[string]func(api.LockName) string {
	const oneShot = `"ttl":"2s",` + overdueInADay
	secretOf := func(body string) string {
		_, rest, _ := strings.Cut(body, `"lease":"`)
		secret, _, _ := strings.Cut(rest, `"`)
		return secret
	}
	single := func(l api.LockName, members string) string {
		return secretOf(f.post(pathOfJob(l.Namespace+"/"+l.Lock)+"/acquire", `{"wait":"1m",`+members+"}"))
	}
	multi := func(l api.LockName, members string) string {
		first := api.LockName{Namespace: "jobs", Lock: "before-" + l.Namespace + l.Lock}
		last := api.LockName{Namespace: f.remote, Lock: "after-" + l.Namespace + l.Lock}
		locks := fmt.Sprintf(`"locks":[{%s},{%s},{%s}]`, lockMembers(first), lockMembers(l), lockMembers(last))
		return secretOf(f.post(multiAcquire, `{"wait":"1m",`+locks+","+members+"}"))
	}
	ways := map[string]func(api.LockName) string{
		"batch": func(l api.LockName) string {
			return secretOf(f.post(batchPath, "{"+oneShot+`,"operations":[{"op":"acquire",`+lockMembers(l)+"}]}"))
		},
	}
	for name, acquire := range map[string]func(api.LockName, string) string{"single": single, "multi": multi} {
		withLease := func(l api.LockName, metadata ...string) string {
			secret := secretOf(f.call("POST", "/v1/leases", `{"namespace":"jobs","ttl":"2s"}`).text)
			for _, m := range metadata {
				acquire(l, `"lease":"`+secret+`",`+m)
			}
			return secret
		}
		ways[name] = func(l api.LockName) string { return acquire(l, oneShot) }
		ways[name+"-lease"] = func(l api.LockName) string { return withLease(l, overdueInADay) }
		ways[name+"-updated"] = func(l api.LockName) string {
			return withLease(l, `"metadata":{"overdue_after":"1h"}`, overdueInADay)
		}
		ways[name+"-queued"] = func(l api.LockName) string {
			single(l, `"ttl":"1s"`)
			return acquire(l, oneShot)
		}
	}
	return ways
}

func (f *rateFixture) waysToEnd() map[string]func(l api.LockName, secret string) {
	return map[string]func(api.LockName, string){
		"expiry":     func(api.LockName, string) {},
		"release":    func(_ api.LockName, secret string) { f.post(multiRelease, `{"lease":"`+secret+`"}`) },
		"revocation": func(_ api.LockName, secret string) { f.post("/v1/leases/revoke", `{"lease":"`+secret+`"}`) },
		"forced-lock": func(l api.LockName, _ string) {
			f.post(pathOfJob(l.Namespace+"/"+l.Lock)+"/force-release", `{"reason":"r"}`)
		},
		"forced-lease": func(_ api.LockName, secret string) {
			f.post("/v1/leases/"+secret[:leaseIDLength]+"/force-release", `{"reason":"r"}`)
		},
	}
}

func TestJobsAreListedThroughoutAMove(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		var all []string
		for i := range 20 {
			all = append(all, fmt.Sprintf("n%02d/x", i))
			f.runJob(all[i], overdueInADay, "exit_status=0")
		}
		f.call("DELETE", "/v1/cluster/groups/2", "").wantStatus(http.StatusAccepted)
		for began := time.Now(); len(f.cluster.Topology().Ring.Groups()) > 1; time.Sleep(50 * time.Millisecond) {
			f.wantJobs("monitored=true&limit=7", all)
			if time.Since(began) > 5*time.Minute {
				t.Fatal("the group is not removed")
			}
		}
		f.wantJobs("monitored=true", all)
	})
}

func TestJobListHasTheLastEviction(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		text := strings.Repeat("x", 240)
		var page api.JobPage
		for i := 0; i < 20_000 && page.LastEvictedAt.IsZero(); i++ {
			f.runJob(fmt.Sprint("jobs/", text, i), overdueInADay+`,"owner":"`+text+`"`, "exit_status=0&reason="+text)
			if i%500 != 0 {
				continue
			}
			if err := json.Unmarshal([]byte(f.call("GET", "/v1/jobs?limit=1", "").wantStatus(200)), &page); err != nil {
				t.Fatal(err)
			}
		}
		if !page.HasRecentEviction(time.Now()) || page.Next == "" {
			t.Errorf("the last eviction was at %v, and next is %q", page.LastEvictedAt, page.Next)
		}
	})
}

func TestJobListShowsASilentHolder(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		f.runJob("jobs/a", overdueInADay, "exit_status=0")
		secret := f.call("POST", pathOfJob("jobs/a")+"/acquire", `{"ttl":"1h"}`).header.Get("Lockd-Lease")
		f.post("/v1/leases/"+secret+"/keepalive", `{"ttl":"5s"}`)
		time.Sleep(10 * time.Second)
		if j := f.jobs("")[0]; j.State != api.JobSucceeded || !j.InTrouble() {
			t.Errorf("got %+v", j)
		}
	})
}

func TestFirstRunWithASilentHolderIsInTrouble(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		f.runJob("jobs/known", "", "exit_status=0")
		for name, ttl := range map[string]string{"jobs/alive": "1m", "jobs/known": "5s", "jobs/new": "5s"} {
			grant := f.call("POST", pathOfJob(name)+"/acquire", `{"ttl":"1h",`+overdueInADay+"}")
			f.post("/v1/leases/"+grant.header.Get("Lockd-Lease")+"/keepalive", `{"ttl":"`+ttl+`"}`)
		}
		f.wantJobs("monitored=true", nil)
		time.Sleep(10 * time.Second)
		f.wantJobs("monitored=true", []string{"jobs/known", "jobs/new"})
		for _, j := range f.jobs("") {
			if j.InTrouble() == (j.Lock == "alive") {
				t.Errorf("got %+v", j)
			}
		}
	})
}

func TestJobSaysUntilWhenAForcedReleaseClosesIt(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		f.runJob("jobs/nightly", overdueInADay, "exit_status=0&lock_delay=5s")
		wantDetail := func(want string) {
			t.Helper()
			if got := f.jobs("")[0].Detail; !strings.Contains(got, want) || want == "" && got != "" {
				t.Errorf("got %q, want %q", got, want)
			}
		}
		wantDetail("")
		f.post(acquirePath, `{"ttl":"10s","wait":"1m"}`)
		f.post(nightlyPath+"/force-release", `{"reason":"over","lock_delay":"20s"}`)
		wantDetail("(in 20s), because its lock was taken away")
		time.Sleep(30 * time.Second)
		wantDetail("")
	})
}

func TestJobThatHangsInItsFirstRunBecomesOverdue(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		f.runJob("jobs/b-monitored", overdueInADay, "exit_status=0")
		f.runJob("jobs/c-known", "", "exit_status=0")
		hang := func(name, overdueAfter string) string {
			body := `{"ttl":"1h","metadata":{"overdue_after":"` + overdueAfter + `"}}`
			return f.call("POST", pathOfJob(name)+"/acquire", body).wantStatus(http.StatusOK)
		}
		all := []string{"jobs/a-new", "jobs/b-monitored", "jobs/c-known", "jobs/d-bad", "jobs/e-new", f.remote + "/new"}
		grant := hang(all[0], "10s")
		for _, name := range []string{all[1], all[2], all[4], all[5]} {
			hang(name, "10s")
		}
		hang(all[3], "soon")
		hang("jobs/retires", "never")
		want := func(monitored []string, states ...api.JobState) {
			t.Helper()
			for _, limit := range []string{"1", "2", "100"} {
				f.wantJobs("limit="+limit, all)
				f.wantJobs("namespace=jobs&limit="+limit, all[:5])
				f.wantJobs("contains=NEW&limit="+limit, []string{all[0], all[4], all[5]})
				f.wantJobs("monitored=true&limit="+limit, monitored)
			}
			for i, state := range states {
				_, lock, _ := strings.Cut(all[i], "/")
				jobs := f.jobs("namespace=jobs&lock=" + lock)
				if len(jobs) != 1 || jobs[0].State != state || jobs[0].InTrouble() != (state == api.JobOverdue) {
					t.Errorf("%s is %+v, want %s", all[i], jobs, state)
				}
			}
		}
		time.Sleep(9 * time.Second)
		want([]string{all[1], all[3]}, api.JobRunning, api.JobSucceeded, api.JobSucceeded, api.JobOverdue)
		time.Sleep(2 * time.Second)
		want(all, api.JobOverdue, api.JobSucceeded, api.JobOverdue, api.JobOverdue)
		j := f.jobs("")[0]
		if !j.LastSuccessAt.IsZero() || j.LastRun != nil || j.OverdueAfter != "10s" || j.HoldersCount != 1 ||
			!strings.Contains(j.Detail, "first run") {
			t.Errorf("the job is %+v", j)
		}
		f.call("POST", pathOfJob(all[0])+"/release?exit_status=0", grant).wantStatus(http.StatusOK)
		want(all, api.JobSucceeded)
	})
}

func TestRunThatIsDatedInTheFutureIsOverdue(t *testing.T) {
	now := time.Now()
	for lead, isOverdue := range map[time.Duration]bool{59 * time.Minute: false, 61 * time.Minute: true} {
		at := now.Add(lead).UnixMilli()
		for _, v := range []*leasepb.JobView{
			{OverdueAfter: "8d", IsMonitored: true, HasReportedStatus: true, LastSuccessUnixMs: at},
			{OverdueAfter: "8d", FirstRunSinceUnixMs: &at},
		} {
			state, detail := jobState(v, now), jobDetail(v, now)
			if (state == api.JobOverdue) != isOverdue || strings.Contains(detail, "future") != isOverdue {
				t.Errorf("%v ahead, {%v} is %s: %q", lead, v, state, detail)
			}
		}
	}
}

// The jobs are not monitored, so only the lease shows that the hold is a freeze.
func TestLongLeaseIsNoRunInAnyGroup(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		both := func(lock string) string {
			return fmt.Sprintf(`"locks":[{"namespace":"jobs","lock":%q},{"namespace":%q,"lock":%[1]q}]`, lock, f.remote)
		}
		newLease := func() string {
			var l struct {
				Lease string `json:"lease"`
			}
			body := f.call("POST", "/v1/leases", `{"namespace":"jobs","ttl":"14d"}`).wantStatus(http.StatusCreated)
			if err := json.Unmarshal([]byte(body), &l); err != nil {
				t.Fatal(err)
			}
			return `"lease":"` + l.Lease + `"`
		}
		for lock, freeze := range map[string]func(lock string){
			"registered": func(lock string) {
				lease := newLease()
				for _, namespace := range []string{"jobs", f.remote} {
					f.call("POST", pathOfJob(namespace+"/"+lock)+"/acquire", "{"+lease+"}").wantStatus(http.StatusOK)
				}
			},
			"prepared": func(lock string) {
				f.call("POST", "/v1/multilock/acquire", "{"+newLease()+","+both(lock)+"}").wantStatus(http.StatusOK)
			},
			"one-shot": func(lock string) {
				f.call("POST", "/v1/multilock/acquire", `{"ttl":"14d",`+both(lock)+"}").wantStatus(http.StatusOK)
			},
		} {
			f.runJob("jobs/"+lock, "", "exit_status=0")
			f.runJob(f.remote+"/"+lock, "", "exit_status=0")
			freeze(lock)
			for _, namespace := range []string{f.remote, "jobs"} {
				path := pathOfJob(namespace + "/" + lock)
				f.call("POST", path+"/force-release", `{"reason":"the holidays are over"}`).wantStatus(http.StatusOK)
				var history api.LockHistory
				if err := json.Unmarshal([]byte(f.call("GET", path+"/history", "").text), &history); err != nil {
					t.Fatal(err)
				}
				job := f.jobs("namespace=" + namespace + "&lock=" + lock)[0]
				if h := history.Holds; len(h) != 2 || !h[0].NoRun || h[1].NoRun || job.State != api.JobSucceeded {
					t.Errorf("%s/%s is %s, with the holds %+v", namespace, lock, job.State, h)
				}
			}
		}
	})
}
