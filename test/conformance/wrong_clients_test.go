//go:build conformance

package conformance

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"net/http"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
)

// A wrongClient shows that a scenario can fail. It is the Go client with a flaw, which changes what that client sends
// or sees before any fault of the scenario does.
type wrongClient struct {
	name     string
	flaw     fault
	scenario string
	want     string // in the failure
}

var wrongClients = []wrongClient{
	{"new-lane-for-each-batch", changeLanes, "lost-acquire-response", "does not get the lock"},
	{"new-key-for-each-acquire", withoutBatches(changeKeys), "lost-acquire-response", "does not get the lock"},
	{"new-key-for-each-wait", changeKeys, "proxy-times-out", "lost its place"},
	{"no-release", withoutBatches(skipReleases), "lost-release", "has not released"},
	{"no-failover", useFirstNodeToRenew, "one-node-hangs", "does not keep the lock"},
	{"deadline-too-late", extendDeadlines, "all-nodes-hang", "two holders"},
	{"trusts-late-grant", withoutBatches(extendDeadlines), "late-grant", "reports a grant while a rival holds"},
	{"ignores-lost", ignoreInKeepalives("lost", "lost_count"), "forced-release-of-one-lock", "two holders"},
	{"ignores-new-secret", ignoreInKeepalives("lease"), "rotated-key", "does not keep the lock"},
	{"no-cleanup", withoutBatches(skipWithdrawals), "cancelled-as-granted", "does not become free"},
	{"only-closes-connections", skipWithdrawals, "cancelled-behind-proxy", "does not become free"},
	{"leaves-late-acquire", withoutBatches(skipWithdrawals), "cancelled-before-arrival", "does not become free"},
	{"gives-up-at-401", makeRefusalsFinal, "jwt-expires-in-wait", "stopped waiting"},
	{"makes-up-slots", replaceInResponses(`"slots":\[1,3]`, `"slots":[0,1]`), "slots", "reports the slots"},
	{"takes-first-resource", replaceInResponses(`\["pixel 8"]`, `["pixel-7"]`), "pool", "and the resources"},
	{"retries-when-superseded", restartAfter(`"superseded"`), "superseded", "has cancelled its successor"},
	{"new-key-after-no-response", changeKeyAfterFailure(), "superseded-lost-response", "has cancelled its successor"},
	{"supersedes-after-late-grant", restartAfter(`"lease"`), "superseding-late-grant", "its successor"},
	{"ignores-forced", replaceInResponses(`"forced":true`, `"forced":false`), "wait-ended-by-operator", "queued again"},
	{"no-hold", removeFromRequests(`,"lock_delay":"[^"]*"`), "hold", "a second replica"},
	{"no-tokens", removeFromRequests(`,"token":\d+`), "release-names-tokens", "names no token"},
	{"no-report", removeFromRequests(`,"exit_status":\d+`), "report", "the history of"},
	{"fallback-drops-hold", removeFromRequests(`,"lock_delay":"[^"]*"`), "report-refused", "is closed for 0 ms"},
	{"fallback-with-new-key", changeKeys, "report-refused", "has not sent the release with the key"},
	{"success-after-loss", alwaysReportSuccess, "report-after-loss", "want a failure"},
	{"job-hides-error", alwaysReportSuccess, "job-fails", "want a failure"},
	{"job-hides-cancellation", alwaysReportSuccess, "job-cancelled", "want a failure"},
	{"job-reports-text", replaceInRequests(`"reason":"`, `"reason":"`+jobSecret), "job-fails", "the error's text"},
	{"job-always-retryable", removeFromRequests(`,"lock_delay":"[^"]*"`), "job-fails", "cut the hold short"},
	{"job-restarts-hold", restartHolds, "job-outage-at-release", "lengthened the hold"},
	{"job-with-new-keys", withoutBatches(changeKeys), "job-outage-hides-grant", "does not get the lock"},
	{"job-without-extension", skipExtensions, "job-promise-outage", "does not keep the lock"},
	{"job-ignores-raised-ttl", ignoreInKeepalives("ttl"), "job-promise-arrives-late", "has the client's TTL"},
	{"job-ignores-recheck", hideMember("recheck"), "job-after-crash", "want it to wait for a verdict"},
	{"long-requests", setWait("50s"), "dead-waiters", "dead waiters have got the lock"},
	{"short-overlap", setWait("3500ms"), "living-waiters", "has left the queue"},
	{"polls-quickly", pollQuickly, "dead-waiters", "want at most"},
	{"first-page-only", hideMember("holders_next"), "many-holders", "reads 100 of"},
	{"secret-in-url", moveSecretToPath, "hold-after-crash", "a secret into a URL"},
}

var (
	alwaysReportSuccess = replaceInRequests(`"exit_status":\d+`, `"exit_status":0`)
	restartHolds        = replaceInRequests(`"lock_delay":"[^"]*"`, fmt.Sprintf(`"lock_delay":"%v"`, jobHold))
)

func removeFromRequests(pattern string) fault { return replaceInRequests(pattern, "") }

func replaceInRequests(pattern, replacement string) fault {
	old := regexp.MustCompile(pattern)
	return func(r request, forward handler) (response, error) {
		r.body = old.ReplaceAllLiteral(r.body, []byte(replacement))
		return forward(r)
	}
}

// setWait changes the wait of each request that has one.
func setWait(wait string) fault { return replaceInRequests(`"wait":"[1-9][^"]*"`, `"wait":"`+wait+`"`) }

// pollQuickly divides each request into brief ones, until the client closes it.
func pollQuickly(r request, forward handler) (response, error) {
	for brief := setWait("500ms"); ; {
		if out, err := brief(r, forward); err != nil || out.status != http.StatusConflict {
			return out, err
		}
	}
}

func moveSecretToPath(r request, forward handler) (response, error) {
	if secret := leaseSecret.Find(r.body); r.url.Path == "/v1/multilock/keepalive" {
		r.url.Path, r.body = "/v1/leases/"+string(secret)+"/keepalive", fmt.Appendf(nil, `{"ttl":"%v"}`, shortTTL)
	}
	return forward(r)
}

func changeKeys(r request, forward handler) (response, error) {
	if !r.isBatch() {
		r.header.Set("Idempotency-Key", rand.Text())
	}
	return forward(r)
}

// changeKeyAfterFailure sends each key under another name once one of its requests has had no response.
func changeKeyAfterFailure() fault {
	var failed sync.Map
	return func(r request, forward handler) (response, error) {
		key := r.header.Get("Idempotency-Key")
		if _, ok := failed.Load(key); ok {
			r.header.Set("Idempotency-Key", key+"-again")
		}
		out, err := forward(r)
		if err != nil {
			failed.Store(key, true)
		}
		return out, err
	}
}

// restartAfter sends an acquire again with a new key if its response contains a text.
func restartAfter(text string) fault {
	return func(r request, forward handler) (response, error) {
		out, err := forward(r)
		if r.is("acquire") && bytes.Contains(out.body, []byte(text)) {
			return changeKeys(r, forward)
		}
		return out, err
	}
}

func replaceInResponses(pattern, replacement string) fault {
	old := regexp.MustCompile(pattern)
	return func(r request, forward handler) (response, error) {
		out, err := forward(r)
		out.body = old.ReplaceAllLiteral(out.body, []byte(replacement))
		return out, err
	}
}

var laneMember = regexp.MustCompile(`"lane":"\w+"`)

func changeLanes(r request, forward handler) (response, error) {
	r.body = laneMember.ReplaceAll(r.body, fmt.Appendf(nil, `"lane":%q`, rand.Text()))
	return forward(r)
}

func skipReleases(r request, forward handler) (response, error) {
	if r.is("release") {
		return response{status: http.StatusOK, body: []byte("{}")}, nil
	}
	return forward(r)
}

func skipWithdrawals(r request, forward handler) (response, error) {
	if r.isWithdrawal() {
		return response{status: http.StatusNoContent}, nil
	}
	return forward(r)
}

func useFirstNodeToRenew(r request, forward handler) (response, error) {
	if r.is("keepalive") {
		r.node = 0
	}
	return forward(r)
}

var expiresIn = regexp.MustCompile(`"expires_in_ms":\d+`)

func extendDeadlines(r request, forward handler) (response, error) {
	out, err := forward(r)
	out.body = expiresIn.ReplaceAll(out.body, fmt.Append(nil, `"expires_in_ms":`, longTTL.Milliseconds()))
	return out, err
}

func ignoreInKeepalives(fields ...string) fault {
	return func(r request, forward handler) (response, error) {
		out, err := forward(r)
		if r.is("keepalive") {
			for _, field := range fields {
				out.body = bytes.ReplaceAll(out.body, []byte(`"`+field+`":`), []byte(`"ignored":`))
			}
		}
		return out, err
	}
}

func (w wrongClient) requireFailure(t *testing.T, st stage, commandLine []string) {
	sc := scenarios[slices.IndexFunc(scenarios, func(sc scenario) bool { return sc.name == w.scenario })]
	recorder := &failureRecorder{T: t}
	var playing sync.WaitGroup
	playing.Go(func() { st.play(recorder, sc, commandLine, w.flaw) })
	playing.Wait()
	if !strings.Contains(recorder.failure, w.want) {
		t.Errorf("the scenario %s ends with the failure %q, want %q", w.scenario, recorder.failure, w.want)
	}
}

// A failureRecorder ends the goroutine of a scenario at a fatal failure, without failing the test.
type failureRecorder struct {
	*testing.T
	failure string
}

func (r *failureRecorder) Failed() bool { return r.failure != "" || r.T.Failed() }

func (r *failureRecorder) Logf(format string, args ...any) {
	if r.T.Failed() {
		r.T.Logf(format, args...)
	}
}

func (r *failureRecorder) Fatalf(format string, args ...any) {
	r.failure = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

// hideMember renames a member in all responses, so that the client finds it absent.
func hideMember(name string) fault { return replaceInResponses(`"`+name+`":`, `"hidden":`) }
