package clientcmd_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"strings"
	"testing"

	"lockd/client/lockdtest"
	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/proc"
)

// proxyTo returns the address of a proxy that calls fault before it forwards a request.
func proxyTo(t *testing.T, addr string, fault proxyFault) string {
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: addr})
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !fault(w, r) {
			forward.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(proxy.Close)
	return proxy.URL
}

func TestShortenedLeaseIsShownWithItsRealEnd(t *testing.T) {
	dir := t.TempDir()
	node := start(t, io.Discard, "--data-dir", filepath.Join(dir, "old"))
	t.Setenv("LOCKD_LEASE", strings.TrimSpace(mustRun(t, "acquire", "--ttl=14d", "--addr", node.URL, "a")))
	if out := mustRun(t, "keepalive", "--ttl=21d", "--addr", node.URL); !strings.Contains(out, "(in 21d)") ||
		strings.Contains(out, "earlier") {
		t.Errorf("after a longer TTL: %s", out)
	}
	requireTexts(t, mustRun(t, "keepalive", "--ttl=48h", "--addr", node.URL), "(in 21d)", "its TTL is 2d",
		"lockd release")
	requireTexts(t, mustRun(t, "keepalive", "--addr", node.URL), "(in 21d)")
	wantOutput(t, node.URL, "keepalive --ttl=1h", cli.ExitFailed, "long from its creation.*release it, and acquire again")
	wantOutput(t, node.URL, "keepalive --ttl=91d", cli.ExitUsage, "91d is not from 1s to 90d")
	node.Stop()
	out := mustRun(t, "restore", "--from-data-dir", filepath.Join(dir, "old"), "--data-dir", filepath.Join(dir, "new"))
	requireTexts(t, out, "TTL 2d but 21d left of an earlier one")
}

func TestKeepaliveWithATTLReportsALoss(t *testing.T) {
	addr := lockdtest.Start(t).Addr()
	t.Setenv("LOCKD_LEASE", strings.TrimSpace(mustRun(t, "acquire", "--ttl=5m", "--addr", addr, "a", "b")))
	wantOutput(t, addr, "keepalive --ttl=10m --output=json", cli.ExitOK, `"ttl": "600s"`)
	mustRun(t, "take", "--now", "--reason=urgent", "--addr", addr, "a")
	wantOutput(t, addr, "keepalive --ttl=20m", cli.ExitFailed, "default/a was taken away: urgent")
}

func TestReleaseWithAWrongSecretSaysThatTheLeaseLives(t *testing.T) {
	addr := lockdtest.Start(t).Addr()
	secret := strings.TrimSpace(mustRun(t, "acquire", "--ttl=14d", "--addr", addr, "a"))
	id, _, _ := strings.Cut(secret, ".")
	_, otherProof, _ := strings.Cut(strings.TrimSpace(mustRun(t, "acquire", "--ttl=30s", "--addr", addr, "b")), ".")
	t.Setenv("LOCKD_LEASE", id+"."+otherProof)
	for _, command := range []string{"release", "release --exit-status=0", "release --lock-delay=1s"} {
		wantOutput(t, addr, command, cli.ExitFailed, `still exists .*\(in 14d\), and holds default/a.*leases end `+id)
	}
	t.Setenv("LOCKD_LEASE", secret)
	mustRun(t, "release", "--addr", addr)
	status, _, stderr := lockd(t, "release", "--addr", addr)
	if status == cli.ExitOK || !strings.Contains(stderr, "nothing was released: it has expired") {
		t.Errorf("after the release: status %d, %s", status, stderr)
	}
}

func TestForcedReleasesPrintTheDelayOfARaisedTTL(t *testing.T) {
	t.Parallel()
	addr := lockdtest.Start(t).Addr()
	for lock, command := range map[string]string{"a": "take a", "b": "leases end ID"} {
		secret := strings.TrimSpace(mustRun(t, "acquire", "--ttl=5m", "--addr", addr, lock))
		proxy := proxyTo(t, addr, func(_ http.ResponseWriter, r *http.Request) bool {
			if strings.HasSuffix(r.URL.Path, "/force-release") {
				proc.PostJSON("http://"+addr, "/v1/leases/"+secret+"/keepalive", map[string]any{"ttl": "10h"})
			}
			return false
		})
		command = strings.Replace(command, "ID", secret, 1) + " --reason=stuck --ignore-leader-hints"
		wantOutput(t, proxy, command, cli.ExitOK, ` in (10h|9h5\S+)\n`)
	}
}

func TestTakeMentionsNowIfTheLeaseWouldHaveEndedSooner(t *testing.T) {
	t.Parallel()
	addr := lockdtest.Start(t).Addr()
	for lock, tt := range map[string]struct{ lease, want string }{
		"old":     {`{"ttl":"3600s","expires_in_ms":60000}`, `would have ended in 1m;.*--now`},
		"long":    {`{"ttl":"1209600s","expires_in_ms":60000}`, `would have ended in 1m;.*--now`},
		"renewed": {`{"ttl":"3600s","expires_in_ms":3599000}`, `^taken .* in 1h\n$`},
		"unknown": {`{"ttl":"3600s"}`, `^taken .* in 1h\n$`},
	} {
		id, _, _ := strings.Cut(mustRun(t, "acquire", "--ttl=1h", "--addr", addr, lock), ".")
		proxy := proxyTo(t, addr, respondOnce("/v1/leases/"+id, http.StatusOK, tt.lease))
		wantOutput(t, proxy, "take --reason=x --ignore-leader-hints "+lock, cli.ExitOK, tt.want)
	}
}

func TestShortenedPauseOfAMonitoredJobStaysAPause(t *testing.T) {
	addr := lockdtest.Start(t).Addr()
	acquired := mustRun(t, "acquire", "--ttl=30s", "--meta=overdue_after=26h", "--addr", addr, "a")
	t.Setenv("LOCKD_LEASE", strings.TrimSpace(acquired))
	mustRun(t, "release", "--exit-status=0", "--addr", addr)
	t.Setenv("LOCKD_LEASE", strings.TrimSpace(mustRun(t, "acquire", "--ttl=12h", "--addr", addr, "a")))
	wantOutput(t, addr, "keepalive --ttl=10m", cli.ExitOK, `ends it sooner\n$`)
	wantOutput(t, addr, "status --output=json a", cli.ExitOK, `"freeze": ?true`)
}

func TestKeepaliveExplainsAShorterTTL(t *testing.T) {
	addr := lockdtest.Start(t).Addr()
	t.Setenv("LOCKD_LEASE", strings.TrimSpace(mustRun(t, "acquire", "--ttl=1d", "--addr", addr, "a")))
	const keptEnd = `^renewed for 2[34]h\S+\nits TTL is \S+, but it keeps .*"lockd release" ends it sooner\n`
	wantOutput(t, addr, "keepalive --ttl=1d", cli.ExitOK, `^renewed for \S+\n$`)
	wantOutput(t, addr, "keepalive --ttl=2d", cli.ExitFailed, "release it, and acquire again")
	wantOutput(t, addr, "keepalive --ttl=12h", cli.ExitOK,
		keptEnd+`scheduled jobs can now take this holder for a run.*\n$`)
	wantOutput(t, addr, "keepalive --ttl=1h", cli.ExitOK, keptEnd+`$`)
	wantOutput(t, addr, "take a --reason=over", cli.ExitOK, `--now`)
}

func TestFreezeOfADayIsExplainedFromStartToEnd(t *testing.T) {
	addr := lockdtest.Start(t).Addr()
	acquired := mustRun(t, "acquire", "--ttl=30s", "--meta=overdue_after=26h", "--addr", addr, "a")
	t.Setenv("LOCKD_LEASE", strings.TrimSpace(acquired))
	mustRun(t, "release", "--exit-status=0", "--addr", addr)
	mustRun(t, "acquire", "--ttl=1d", "--owner=ann: pause", "--addr", addr, "a")
	wantOutput(t, addr, "jobs", cli.ExitOK, `now held \(ann: pause\) for \S+, until .* \(in 2[34]h\S*\) unless`)
	wantOutput(t, addr, "take a --reason=over", cli.ExitOK, `only a freeze.*--now`)
	wantOutput(t, addr, "jobs", cli.ExitOK, `succeeded .*; closed until .* \(in 2[34]h\S*\), because its lock was taken`)
	wantOutput(t, addr, "history a", cli.ExitOK, `no run; taken away: over\n.*\d +succeeded\n`)
	wantOutput(t, addr, "status a", cli.ExitOK, `no run; taken away: over\n`)
	mustRun(t, "take", "a", "--reason=over", "--now", "--addr", addr)
	wantOutput(t, addr, "jobs", cli.ExitOK, `, after \S+\n$`)
	wantOutput(t, addr, "take a --reason=over", cli.ExitFailed, "default/a is already free")
}
