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

func (f *rateFixture) lockState(path string, headers ...string) (state api.LockState) {
	f.t.Helper()
	text := f.call("GET", path, "", headers...).wantStatus(http.StatusOK)
	if err := json.Unmarshal([]byte(text), &state); err != nil {
		f.t.Fatal(err)
	}
	return state
}

// wantClosedFor checks that a lock has no holder, and opens after about that time.
func (f *rateFixture) wantClosedFor(path string, want time.Duration, headers ...string) {
	f.t.Helper()
	state := f.lockState(path, headers...)
	if got := time.Duration(state.ClosedForMillis) * time.Millisecond; state.Held || (got-want).Abs() > time.Second {
		f.t.Errorf("%s is %+v, want it closed for %v", path, state, want)
	}
}

// bothLocks is the member locks of a multi-lock that has this name in two groups.
func (f *rateFixture) bothLocks(lock string) string {
	return `"locks":[{"namespace":"jobs","lock":"` + lock + `"},{"namespace":"` + f.remote + `","lock":"` + lock + `"}]`
}

func TestHoldIsCheckedOnBothRoutes(t *testing.T) {
	svc := new(fakeService)
	n := start(t, svc)
	for path, locks := range map[string]string{acquirePath: "", multiAcquire: `"locks":[{"namespace":"a","lock":"b"}],`} {
		send := func(members string) *answered { return n.call("POST", path, "{"+locks+members+"}") }
		for hold, wantMillis := range map[string]int64{
			`"1h30m"`: 5_400_000, `"1d"`: 86_400_000, `"24h"`: 86_400_000, `"1.5s"`: 1500, `"1us"`: 1, `"0s"`: 0, `null`: 0,
		} {
			send(`"hold":` + hold).wantStatus(http.StatusOK)
			if got := svc.last().GetAcquire().OneShot.HoldMs; got != wantMillis {
				t.Errorf("%s: the hold %s became %d ms", path, hold, got)
			}
		}
		for _, hold := range []string{`"24h1ms"`, `"2d"`, `"-1s"`, `"60"`, `60`, `""`, `true`} {
			send(`"hold":` + hold).wantInvalid("hold")
		}
		send(`"hold":"1h","lease":"` + fakeLeaseSecret + `"`).wantInvalid("hold")
	}
}

func TestJobNeedsOnlyTheRuleForItsLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		skipToPlausibleDate() // before the token gets its expiry
		text, token := tokenFor(1, "job", "lock:jobs/nightly")
		f := newRealFixture(t, guard.Quotas{}, func(n *sharding.Node) Service {
			return clusterWithPolicy{n, policyOf(token)}
		})
		acquire := func() *answered { return f.call("POST", acquirePath, `{"ttl":"75m","hold":"2h"}`, bearer(text)...) }
		grant := acquire().wantStatus(http.StatusOK)
		acquire().wantVerdict(api.VerdictBusy)
		time.Sleep(10 * time.Second)
		f.call("POST", nightlyPath+"/release?exit_status=0", grant, bearer(text)...).wantStatus(http.StatusOK)
		acquire().wantVerdict(api.VerdictDone)
		f.wantClosedFor(nightlyPath, 2*time.Hour-10*time.Second, bearer(text)...)
	})
}

func TestHoldersShowTheirHold(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		f.post(multiAcquire, `{"ttl":"1d","hold":"2h",`+f.bothLocks("a")+`}`)
		for _, name := range []string{"jobs/a", f.remote + "/a"} {
			if h := f.lockState(pathOfJob(name)).Holders[0]; h.HoldMillis != 7_200_000 || h.Freeze {
				t.Errorf("the holder of %s is %+v", name, h)
			}
		}
		if text := f.post(acquirePath, "") + f.call("GET", nightlyPath, "").text; strings.Contains(text, "hold_ms") {
			t.Errorf("a holder without a hold is %s", text)
		}
	})
}

func TestLockDelayOfAReleaseReplacesTheHold(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		for lock, test := range map[string]struct {
			query string
			want  time.Duration
		}{
			"plain":   {"", time.Hour},
			"status":  {"?exit_status=1", time.Hour},
			"zero":    {"?lock_delay=0s", 0},
			"shorter": {"?exit_status=1&lock_delay=1m", time.Minute},
			"longer":  {"?lock_delay=2h", 2 * time.Hour},
		} {
			single := pathOfJob("jobs/single-" + lock)
			f.post(single+"/release"+test.query, f.post(single+"/acquire", `{"hold":"1h"}`))
			f.wantClosedFor(single, test.want)
			for prefix, headers := range map[string][]string{"unkeyed-": nil, "keyed-": f.newKey()} {
				grant := f.post(multiAcquire, `{"hold":"1h",`+f.bothLocks(prefix+lock)+`}`)
				f.call("POST", multiRelease+test.query, grant, headers...).wantStatus(http.StatusOK)
				f.wantClosedFor(pathOfJob("jobs/"+prefix+lock), test.want)
				f.wantClosedFor(pathOfJob(f.remote+"/"+prefix+lock), test.want)
			}
		}
	})
}

func TestLockDelayInABatchReplacesTheHold(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		for delay, want := range map[string]time.Duration{`null`: time.Hour, `"0s"`: 0, `"1m"`: time.Minute} {
			lock := strings.Trim(delay, `"`)
			path := pathOfJob("jobs/" + lock)
			secret := f.call("POST", path+"/acquire", `{"hold":"1h"}`).header.Get("Lockd-Lease")
			op := `{"op":"release","namespace":"jobs","lock":"` + lock + `","lease":"` + secret + `","lock_delay":` + delay + `}`
			f.call("POST", batchPath, batchBody("", op)).wantCodes("ok")
			f.wantClosedFor(path, want)
		}
	})
}

func TestKeyCoversTheHold(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		key := f.newKey()
		for _, body := range []string{`{"hold":"1h"}`, `{"hold":"60m"}`} {
			f.call("POST", acquirePath, body, key...).wantStatus(http.StatusOK)
		}
		for _, body := range []string{`{"hold":"2h"}`, `{}`} {
			f.call("POST", acquirePath, body, key...).wantProblem(http.StatusUnprocessableEntity, "idempotency_mismatch")
		}
	})
}

func TestHoldAsksForAVerdictOnlyForAScheduledJob(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		both := `{"ttl":"1h","hold":"1h",` + f.bothLocks("nightly") + `}`
		f.post(multiAcquire, both)
		f.call("POST", multiAcquire, both).wantVerdict(api.VerdictBusy)
		for path, body := range map[string]string{
			acquirePath:  `{"hold":"1h","wait":"1s"}`,
			multiAcquire: `{"hold":"1h","any":true,"locks":[{"namespace":"jobs","lock":"nightly"}]}`,
		} {
			if p := f.call("POST", path, body).wantProblem(http.StatusConflict, "lock_held"); p["job"] != nil {
				t.Errorf("%s gets the verdict %v", body, p["job"])
			}
		}
		f.call("POST", acquirePath, `{"hold":"1h","wait":"1s"}`, hourlyJob...).wantVerdict(api.VerdictBusy)
	})
}

// jobHost sends the requests of a job with a TTL of 5 seconds and a hold of 10 minutes.
type jobHost struct {
	*rateFixture
	// keepsHoldItself selects the requests of the client libraries, which begin with the hold as their TTL, lower that,
	// and release with the rest of the hold as a lock-delay.
	keepsHoldItself bool
	path, metadata  string
}

func (h jobHost) acquire() *answered {
	if h.keepsHoldItself {
		body := `{"ttl":"10m","metadata":{` + h.metadata + `}}`
		return h.call("POST", h.path+"/acquire", body, api.JobHeader, "hold=600000ms")
	}
	return h.call("POST", h.path+"/acquire", `{"ttl":"5s","hold":"10m","metadata":{`+h.metadata+`}}`)
}

func (h jobHost) start() (grant string) {
	h.t.Helper()
	a := h.acquire()
	grant = a.wantStatus(http.StatusOK)
	if h.keepsHoldItself {
		h.post(h.path+"/keepalive", `{"lease":"`+a.header.Get("Lockd-Lease")+`","ttl":"5s"}`)
	}
	return grant
}

func (h jobHost) finish(grant, status string) {
	h.t.Helper()
	if h.keepsHoldItself {
		status += "&lock_delay=10m"
	}
	h.post(h.path+"/release?exit_status="+status, grant)
}

func TestJobsGetTheSameVerdictsWhoeverKeepsTheHold(t *testing.T) {
	const due = `"lockd_due":"2027-01-01 03:00"`
	scenes := map[string]func(first, late jobHost){
		"running": func(first, late jobHost) {
			grant := first.start()
			v := late.acquire().wantVerdict(api.VerdictPending)
			time.Sleep(time.Second)
			first.post(first.path+"/keepalive", grant)
			late.recheck(v).wantVerdict(api.VerdictBusy)
		},
		"just granted": func(first, late jobHost) {
			first.acquire().wantStatus(http.StatusOK)
			if job, _ := late.acquire().object()["job"].(map[string]any); job["harmless"] != true {
				late.t.Errorf("%s: the verdict is %v", late.path, job)
			}
		},
		"done": func(first, late jobHost) {
			first.finish(first.start(), "0")
			late.acquire().wantVerdict(api.VerdictDone)
			late.wantClosedFor(late.path, 10*time.Minute)
		},
		"failed": func(first, late jobHost) {
			grant := first.start()
			v := late.acquire().wantVerdict(api.VerdictPending)
			first.finish(grant, "3")
			late.recheck(v).wantVerdict(api.VerdictFailed)
			late.acquire().wantVerdict(api.VerdictFailed)
		},
		"silent": func(first, late jobHost) {
			first.start()
			time.Sleep(6 * time.Second)
			late.acquire().wantVerdict(api.VerdictSilent)
		},
		"paused": func(first, late jobHost) {
			first.post(first.path+"/acquire", `{"ttl":"2m","metadata":{"lockd_holder":"unattended"}}`)
			late.acquire().wantVerdict(api.VerdictNoRun)
		},
		"paused without a mark": func(first, late jobHost) {
			first.post(first.path+"/acquire", `{"ttl":"11m"}`)
			late.acquire().wantVerdict(api.VerdictNoRun)
		},
		"run by hand": func(first, late jobHost) {
			first.post(first.path+"/acquire", `{"ttl":"11m","metadata":{"lockd_holder":"process"}}`)
			late.acquire().wantVerdict(api.VerdictBusy)
		},
		"longer TTL on another host": func(first, late jobHost) {
			first.post(first.path+"/acquire", `{"ttl":"1d","hold":"10m"}`)
			late.acquire().wantVerdict(api.VerdictBusy)
		},
		"due, after the hold": func(first, late jobHost) {
			first.metadata, late.metadata = due, due
			first.post(first.path+"/release?exit_status=0&lock_delay=1s", first.start())
			time.Sleep(2 * time.Second)
			late.wantClosedFor(late.path, 0)
			late.acquire().wantVerdict(api.VerdictDone)
			late.metadata = `"lockd_due":"2027-01-02 03:00"`
			late.start()
		},
	}
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		for name, play := range scenes {
			for kind, metadata := range map[string]string{"plain": "", "monitored": `"overdue_after":"26h"`} {
				for pair, keepsItself := range map[string][2]bool{
					"node, node": {}, "node, client": {false, true}, "client, node": {true, false},
				} {
					path := pathOfJob("jobs/" + name + ", " + kind + ", " + pair)
					play(jobHost{f, keepsItself[0], path, metadata}, jobHost{f, keepsItself[1], path, metadata})
				}
			}
		}
	})
}

func TestJobListShowsHowAJobWithAHoldEnded(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		const members = `"ttl":"1s","hold":"5s","metadata":{"overdue_after":"26h"}`
		f.runJob("jobs/a", members, "exit_status=0")
		f.runJob("jobs/b", members, "exit_status=3")
		f.post(pathOfJob("jobs/c")+"/acquire", "{"+members+"}")
		time.Sleep(10 * time.Second)
		var got []string
		for _, j := range f.jobs("") {
			got = append(got, string(j.State)+":"+strings.Join(j.RecentRuns, ","))
		}
		if want := "succeeded:succeeded failed:failed failed:expired"; strings.Join(got, " ") != want {
			t.Errorf("the jobs are %q, want %q", got, want)
		}
	})
}
