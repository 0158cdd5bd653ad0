package httpapi

import (
	"net/http"
	"strings"
	"testing"

	"lockd/api"
)

const repeatBody = `{"again":true}`

func dueAt(time string) string { return `{"metadata":{"lockd_due":"` + time + `"}}` }

// wantHeldBecause checks that an acquire is refused with lock_held, and that the detail has a text.
func (a *answered) wantHeldBecause(reason string) {
	a.t.Helper()
	if detail := a.wantProblem(http.StatusConflict, "lock_held")["detail"].(string); !strings.Contains(detail, reason) {
		a.t.Errorf("the detail is %q, want %q in it", detail, reason)
	}
}

func TestR49RunThatWasMadeIsRefusedAsDone(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		f.post(nightlyPath+"/release?exit_status=3", f.post(acquirePath, dueAt("mon")))
		f.post(nightlyPath+"/release?exit_status=0", f.post(acquirePath, dueAt("mon")))
		f.post(nightlyPath+"/release?exit_status=3", f.post(acquirePath, dueAt("tue")))

		f.call("POST", acquirePath, dueAt("mon")).wantHeldBecause(`the job is skipped, because the run for "mon"`)
		multilock := `{"metadata":{"lockd_due":"mon"},"locks":[{"namespace":"jobs","lock":"nightly"}]}`
		for path, body := range map[string]string{acquirePath: dueAt("mon"), multiAcquire: multilock} {
			// The last run has failed, but it was due at another time.
			v := f.call("POST", path, body, hourlyJob...).wantVerdict(api.VerdictDone)
			if !v.Harmless || v.Recheck != "" || v.Namespace != "jobs" || v.Lock != "nightly" {
				t.Errorf("%s: the verdict is %+v", path, v)
			}
		}
		f.post(acquirePath, dueAt("tue"))
	})
}

func TestDueTimeThatWouldBeIgnoredIsRefused(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		for _, due := range []string{"", strings.Repeat("x", 33)} {
			for path, rest := range map[string]string{
				acquirePath:  `"ttl":"1m"`,
				multiAcquire: `"locks":[{"namespace":"jobs","lock":"nightly"}]`,
				"/v1/batch":  `"operations":[{"op":"acquire","namespace":"jobs","lock":"nightly"}]`,
			} {
				f.call("POST", path, `{"metadata":{"lockd_due":"`+due+`"},`+rest+`}`).wantInvalid("metadata")
			}
		}
		f.post(acquirePath, dueAt(strings.Repeat("x", 32)))
	})
}

func TestR50AcquireRepeatsOnlyAFailedRun(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		f.call("POST", acquirePath, repeatBody).wantHeldBecause("the job is not repeated, because lockd knows no run")
		f.post(nightlyPath+"/release?exit_status=3&lock_delay=2h", f.post(acquirePath, ""))
		f.call("POST", acquirePath, `{"again":false}`).wantProblem(http.StatusConflict, "lock_held")

		repeat := f.post(acquirePath, repeatBody)
		f.call("POST", acquirePath, repeatBody).wantHeldBecause("it is running or paused")
		f.post(nightlyPath+"/release?exit_status=0&lock_delay=2h", repeat)
		f.call("POST", acquirePath, repeatBody).wantHeldBecause("its last run has succeeded")
		f.call("POST", acquirePath, repeatBody, hourlyJob...).wantVerdict(api.VerdictDone)
	})
}

// A script that sends its usual header must not take a refused repeat for a job that is done.
func TestVerdictOnARefusedRepeatOfAFreeLock(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		wantHarmful := func(situation string) {
			response := f.call("POST", acquirePath, repeatBody, hourlyJob...)
			job := response.wantProblem(http.StatusConflict, "lock_held")["job"].(map[string]any)
			if job["harmless"] != false || job["recheck"] != nil {
				t.Errorf("%s: the verdict is %v", situation, job)
			}
		}
		wantHarmful("an unknown job")
		f.post(acquirePath, "")
		f.post(nightlyPath+"/force-release", `{"reason":"hangs","lock_delay":"0s"}`)
		wantHarmful("after a forced release")
	})
}

func TestRepeatNeedsAnExclusiveTryWithANewLease(t *testing.T) {
	onOpenNode(t, func(t *testing.T, f *rateFixture) {
		for _, field := range []string{
			`"wait":"1s"`, `"mode":"shared"`, `"mode":"permit","limit":2`, `"lease":"` + f.newLease() + `"`, `"rank":7`,
			`"supersede":true`,
		} {
			f.call("POST", acquirePath, `{"again":true,`+field+`}`).wantInvalid("again")
		}
		f.call("POST", acquirePath, `{"again":"perhaps"}`).wantInvalid("again")
		f.call("POST", multiAcquire, `{"again":true,"locks":[{"namespace":"jobs","lock":"nightly"}]}`).wantInvalid("again")
	})
}
