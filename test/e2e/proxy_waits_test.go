//go:build browser

package e2e

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	lockclient "lockd/client"
	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// impatientNginx ends a request after three seconds, where the default is a minute.
var impatientNginx = proxyConfig{
	name: "impatient-nginx", program: "nginx",
	text: "server { listen 80; location / { proxy_read_timeout 3s; proxy_pass http://10.0.0.1:8080; } }",
}

// waitingScript is an example of the manual that waits for a lock.
type waitingScript struct {
	t      *testing.T
	dir    string
	exited chan struct{}
	err    error // valid after exited is closed
}

func startWaitingScript(t *testing.T, url, script string, args ...string) *waitingScript {
	w := &waitingScript{t: t, dir: t.TempDir(), exited: make(chan struct{})}
	if err := os.WriteFile(filepath.Join(w.dir, "acquires"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	const countAcquires = `curl() { case $* in */acquire*) echo >>acquires; esac; command curl "$@"; }` + "\n"
	script = countAcquires + strings.ReplaceAll(script, "http://127.0.0.1:8080", url)
	cmd := exec.CommandContext(t.Context(), "sh", append([]string{"-c", script, "example"}, args...)...)
	cmd.Dir, cmd.Env, cmd.Stderr = w.dir, append(os.Environ(), "LOCKD_ADDR="+url), t.Output()
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		w.err = cmd.Wait()
		close(w.exited)
	}()
	t.Cleanup(func() { <-w.exited })
	return w
}

func (w *waitingScript) hasExited() bool {
	select {
	case <-w.exited:
		return true
	default:
		return false
	}
}

// awaitRetries returns when the script has begun so many further requests, or has exited.
func (w *waitingScript) awaitRetries(count int) {
	acquires := func() int {
		lines, err := os.ReadFile(filepath.Join(w.dir, "acquires"))
		if err != nil {
			w.t.Fatal(err)
		}
		return len(lines)
	}
	want := acquires() + count
	proc.Eventually(w.t, proc.Patience, "retries", func() bool { return w.hasExited() || acquires() >= want })
}

// Small holders overlap, and each stays for several of the waiter's requests. So the lock is never free unless the
// waiter keeps the next holder out, also between two of its requests.
func TestLongWaitsThroughNginx(t *testing.T) {
	t.Parallel()
	n := proc.StartCluster(t, proc.Options{NodeCount: 1}).Nodes[0]
	url := "http://" + impatientNginx.start(t, n, n, "")
	loop := replacePattern(t, manual.Blocks(t, "docs/any-language.md", "Waiting")[0].Text(), `-m 50`, "-m 0.7")
	patientLoop := replacePattern(t, loop, `tries=12`, "tries=1000")
	withLock := replacePattern(t, manual.Read(t, "deploy/with-lock"), `"\$request" \$\(\(.*`, `"$request" 0.7`)
	withFields := func(fields string) string { return replacePattern(t, patientLoop, `"ttl"`, fields+`,"ttl"`) }
	multilock := withFields(`"locks":[{"namespace":"a","lock":"free"},{"namespace":"jobs","lock":"reindex"}]`)

	for name, tt := range map[string]struct {
		script string
		small  func(name string) lockclient.Want
	}{
		"writer":    {patientLoop, lockclient.Shared},
		"with-lock": {withLock, lockclient.Shared},
		"multilock": {replacePattern(t, multilock, `LOCK=.*`, "LOCK="+url+"/v1/multilock"), lockclient.Shared},
		"permits": {
			withFields(`"mode":"permit","limit":3,"permits":3`),
			func(name string) lockclient.Want { return lockclient.Permit(name, 3) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, lock := proxied{url: n.URL}.client(t), "jobs/"+name
			holder, err := c.Lock(t.Context(), tt.small(lock))
			if err != nil {
				t.Fatal(err)
			}
			waiter := startWaitingScript(t, url, strings.ReplaceAll(tt.script, "reindex", name), lock, "true")
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			// A multi-lock lets others pass until its patience has grown.
			const maxHolders = 8
			for range maxHolders {
				waiter.awaitRetries(2)
				next := make(chan *lockclient.Lock, 1)
				go func() {
					if l, err := c.Lock(ctx, tt.small(lock)); err == nil { // or the test is over
						next <- l
					}
				}()
				waiter.awaitRetries(3)
				if waiter.hasExited() {
					t.Fatalf("the waiter has exited beside a holder: %v", waiter.err)
				}
				if err := holder.Unlock(); err != nil {
					t.Fatal(err)
				}
				waiter.awaitRetries(3)
				if waiter.hasExited() {
					if waiter.err != nil {
						t.Error(waiter.err)
					}
					return
				}
				proc.Eventually(t, proc.Patience, "a grant", func() bool { return len(next) > 0 })
				holder = <-next
			}
			t.Errorf("%d holders have passed the waiter", maxHolders)
		})
	}

	t.Run("giving up", func(t *testing.T) {
		t.Parallel()
		c := proxied{url: n.URL}.client(t)
		if _, err := c.Lock(t.Context(), lockclient.Exclusive("jobs/reindex")); err != nil {
			t.Fatal(err)
		}
		waiter := startWaitingScript(t, url, replacePattern(t, loop, `tries=12`, "tries=2"))
		proc.Eventually(t, proc.Patience, "the waiter gives up", waiter.hasExited)
		// Without the cancellation, the request would stay queued for its grace period.
		var state lockclient.State
		if err := c.Do(t.Context(), lockclient.Request{Path: lockPath("jobs", "reindex")}, &state); err != nil {
			t.Fatal(err)
		}
		if waiter.err == nil || state.QueueLength != 0 {
			t.Errorf("the waiter has exited with %v, and %d requests wait", waiter.err, state.QueueLength)
		}
	})
}
