package httpapi

import (
	"encoding/json/v2"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"lockd/api"
	"lockd/httpapi/guard"
	"lockd/sharding"
)

var hourlyJob = []string{api.JobHeader, "hold=1h"}

func (a *answered) wantVerdict(want api.Verdict) api.JobVerdict {
	a.t.Helper()
	var body struct {
		Job api.JobVerdict `json:"job"`
	}
	if err := json.Unmarshal([]byte(a.text), &body); err != nil || body.Job.Verdict != want {
		a.t.Fatalf("got %s, want the verdict %s (%v)", a.text, want, err)
	}
	return body.Job
}

func (f *rateFixture) recheck(v api.JobVerdict) *answered {
	time.Sleep(time.Duration(v.RetryAfterMillis) * time.Millisecond)
	return f.call("GET", v.Path(), "", api.JobHeader, v.Recheck)
}

func TestR48OnlyARenewalAfterTheRefusalCounts(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		for _, home := range []string{"jobs", f.remote} {
			secret := f.call("POST", "/v1/leases", `{"ttl":"1h","namespace":"`+home+`"}`).header.Get("Lockd-Lease")
			keepalive := "/v1/leases/" + secret + "/keepalive"
			f.post(acquirePath, `{"lease":"`+secret+`"}`)
			f.post(keepalive, `{"ttl":"30s"}`)

			v := f.call("POST", acquirePath, "", hourlyJob...).wantVerdict(api.VerdictPending)
			v = f.recheck(v).wantVerdict(api.VerdictPending)
			f.post(keepalive, "")
			f.recheck(v).wantVerdict(api.VerdictBusy)

			v = f.call("POST", acquirePath, "", hourlyJob...).wantVerdict(api.VerdictPending)
			time.Sleep(30 * time.Second)
			f.recheck(v).wantVerdict(api.VerdictSilent)
			f.post(nightlyPath+"/release?exit_status=3", `{"lease":"`+secret+`"}`)
			f.recheck(v).wantVerdict(api.VerdictFailed)
		}
	})
}

func TestVerdictOnAMultilockNeedsAllLocks(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		locks := `{"ttl":"1h","locks":[{"namespace":"jobs","lock":"nightly"},{"namespace":"` + f.remote + `","lock":"b"}]}`
		grant := f.post(multiAcquire, locks)
		f.call("POST", multiAcquire, locks, hourlyJob...).wantVerdict(api.VerdictBusy)
		f.post(multiRelease, grant)
		f.post(acquirePath, `{"ttl":"1h"}`)
		if v := f.call("POST", multiAcquire, locks, hourlyJob...).wantVerdict(api.VerdictQueued); v.Lock != "b" {
			t.Errorf("the verdict names %v, want the free lock", v.LockName)
		}
	})
}

func TestVerdictNeedsAValidHeader(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		anyOf := `{"any":true,"locks":[{"namespace":"jobs","lock":"nightly"}]}`
		f.call("POST", acquirePath, "", api.JobHeader, "1h").wantInvalid(api.JobHeader)
		f.call("POST", multiAcquire, anyOf, hourlyJob...).wantInvalid(api.JobHeader)
		f.call("GET", nightlyPath+"?consistency=stale", "", hourlyJob...).wantInvalid(api.JobHeader)
		f.call("POST", acquirePath, "", hourlyJob...).wantStatus(http.StatusOK) // so none of them has taken the lock
		for _, a := range []*answered{f.call("POST", acquirePath, ""), f.call("GET", nightlyPath, "")} {
			if strings.Contains(a.text, `"job"`) {
				t.Errorf("a response without the header is %s", a.text)
			}
		}
	})
}

func TestVerdictHidesWhatTheHistoryHides(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		skipToPlausibleDate() // before the tokens get their expiry
		ops, opsToken := tokenFor(1, "ops", "force:jobs", "lock:jobs")
		job, jobToken := tokenFor(2, "job", "lock:jobs/nightly")
		f := newRealFixture(t, guard.Quotas{}, func(n *sharding.Node) Service {
			return clusterWithPolicy{n, policyOf(opsToken, jobToken)}
		})
		secret := f.call("POST", acquirePath, "", bearer(job)...).header.Get("Lockd-Lease")
		force := `{"reason":"it hangs: ` + secret + `","lock_delay":"1h"}`
		f.call("POST", nightlyPath+"/force-release", force, bearer(ops)...).wantStatus(http.StatusOK)
		for token, want := range map[string]string{ops: "taken away by ops: it hangs", job: "taken away: it hangs"} {
			v := f.call("POST", acquirePath, "", append(bearer(token), hourlyJob...)...).wantVerdict(api.VerdictFailed)
			if !strings.Contains(v.Detail, want) || strings.Contains(v.Detail, secret) {
				t.Errorf("the verdict says %q, want %q and no secret", v.Detail, want)
			}
		}
	})
}

// The verdict, the fields that the pages read, and the history agree, also on a lock outside the home of its lease.
func TestOneJudgeOfAHolder(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		for lock, test := range map[string]struct {
			ttl, mark             string
			isMonitored, isFreeze bool
		}{
			"night":         {"12h", "unattended", true, true},
			"script":        {"12h", "unattended", false, false},
			"day":           {"1d", "unattended-day", false, true},
			"unmarked":      {"12h", "", true, false},
			"run-for-a-day": {"1d", "process", true, false},
		} {
			paths := []string{pathOfJob("jobs/" + lock), pathOfJob(f.remote + "/" + lock)}
			for _, path := range paths {
				if test.isMonitored {
					run := f.post(path+"/acquire", `{"metadata":{"overdue_after":"26h"}}`)
					f.post(path+"/release?exit_status=0", run)
				}
			}
			var grant api.Grant
			decode := func(text string, into any) {
				if err := json.Unmarshal([]byte(text), into); err != nil {
					t.Fatal(err)
				}
			}
			decode(f.post(multiAcquire, `{"ttl":"`+test.ttl+`","metadata":{"lockd_holder":"`+test.mark+`"},"locks":[`+
				`{"namespace":"jobs","lock":"`+lock+`"},{"namespace":"`+f.remote+`","lock":"`+lock+`"}]}`), &grant)
			var held api.Lease
			if decode(f.call("GET", "/v1/leases/"+grant.LeaseID, "").text, &held); held.Freeze != test.isFreeze {
				t.Errorf("%s: the lease is %+v", lock, held)
			}
			want := api.VerdictBusy
			if test.isFreeze || test.mark == "unattended" { // only a refused job knows that the lock is a job's
				want = api.VerdictNoRun
			}
			for _, path := range paths {
				f.call("POST", path+"/acquire", "", api.JobHeader, "hold=24h").wantVerdict(want)
				var state api.LockState
				decode(f.call("GET", path, "").text, &state)
				f.post(path+"/force-release", `{"reason":"over"}`)
				var history api.LockHistory
				decode(f.call("GET", path+"/history", "").text, &history)
				if state.Holders[0].Freeze != test.isFreeze || history.Holds[0].NoRun != test.isFreeze {
					t.Errorf("%s: the holder is %+v, and its hold %+v", path, state.Holders[0], history.Holds[0])
				}
			}
		}
	})
}

// A person can copy overdue_after from the job's request. Only the refused job knows that its runs never ask for a day.
func TestVerdictOnAnUnmarkedDayIgnoresOverdueAfter(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		f.post(acquirePath, `{"ttl":"1d","metadata":{"overdue_after":"26h"}}`)
		f.call("POST", acquirePath, "", hourlyJob...).wantVerdict(api.VerdictNoRun)
		f.call("POST", acquirePath, "", api.JobHeader, "hold=24h").wantVerdict(api.VerdictBusy)
		if text := f.call("GET", nightlyPath, "").text; strings.Contains(text, `"freeze"`) {
			t.Errorf("what may be a daily run shows as a freeze: %s", text)
		}
	})
}

func TestVerdictTellsTwoJobsOfOneOwnerApartInANamespace(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		const succeed = "/release?exit_status=0&lock_delay=1h"
		acquire := func(path, body string) string {
			return `{"lease":"` + f.call("POST", path, body).header.Get("Lockd-Lease") + `"}`
		}
		request := func(names ...string) string {
			var locks []string
			for _, name := range names {
				namespace, lock, _ := strings.Cut(name, "/")
				locks = append(locks, `{"namespace":"`+namespace+`","lock":"`+lock+`"}`)
			}
			return `{"ttl":"1h","owner":"app","locks":[` + strings.Join(locks, ",") + `]}`
		}

		first := acquire(multiAcquire, request("db/shop"))
		time.Sleep(time.Second)
		second := acquire(multiAcquire, request("db/crm"))
		for lock, grant := range map[string]string{"db/shop": first, "db/crm": second} {
			time.Sleep(time.Second)
			f.post(pathOfJob(lock)+succeed, grant)
			f.call("POST", multiAcquire, request("db/shop", "db/crm"), hourlyJob...).wantVerdict(api.VerdictQueued)
		}

		// Releases that overtake the Finish of one transaction leave such holds.
		for _, lock := range []string{"db/a", "db/b"} {
			time.Sleep(time.Second)
			f.post(pathOfJob(lock)+succeed, acquire(multiAcquire, request(lock)))
		}
		f.call("POST", multiAcquire, request("db/a", "db/b"), hourlyJob...).wantVerdict(api.VerdictDone)

		all := []string{"jobs/a", "jobs/b", f.remote + "/a", f.remote + "/b"}
		grant := acquire(multiAcquire, request(all...))
		for _, lock := range all {
			time.Sleep(time.Second)
			f.post(pathOfJob(lock)+succeed, grant)
			f.call("POST", multiAcquire, request(all...), hourlyJob...).wantVerdict(api.VerdictDone)
		}
	})
}

func TestVerdictOnAClosedMultilockNeedsOneRun(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		const succeed = "?exit_status=0&lock_delay=1h"
		for lock, test := range map[string]struct {
			secondOwner string // "" if one run has both locks
			pause       time.Duration
			isRunning   bool // the second
			want        api.Verdict
		}{
			"one-run":           {want: api.VerdictDone},
			"one-run-releasing": {isRunning: true, want: api.VerdictDone},
			"two-owners":        {secondOwner: "b", want: api.VerdictQueued},
			"two-one-running":   {secondOwner: "b", isRunning: true, want: api.VerdictQueued},
			"one-after-another": {secondOwner: "a", pause: 2 * time.Minute, want: api.VerdictQueued},
		} {
			first, second := pathOfJob("jobs/"+lock), pathOfJob(f.remote+"/"+lock)
			both := `{"ttl":"1h","owner":"a","locks":[{"namespace":"jobs","lock":"` + lock + `"},` +
				`{"namespace":"` + f.remote + `","lock":"` + lock + `"}]}`
			acquire := func(path, body string) string {
				return `{"lease":"` + f.call("POST", path, body).header.Get("Lockd-Lease") + `"}`
			}
			var grant string
			if test.secondOwner == "" {
				grant = acquire(multiAcquire, both)
			} else {
				grant = acquire(first+"/acquire", `{"owner":"a"}`)
			}
			f.post(first+"/release"+succeed, grant)
			time.Sleep(test.pause)
			if test.secondOwner != "" {
				grant = acquire(second+"/acquire", `{"ttl":"1h","owner":"`+test.secondOwner+`"}`)
			}
			if !test.isRunning {
				f.post(second+"/release"+succeed, grant)
			}
			f.call("POST", multiAcquire, both, hourlyJob...).wantVerdict(test.want)
		}
	})
}
