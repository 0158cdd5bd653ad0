//go:build slow

package clientcmd_test

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"lockd/client/lockdtest"
)

func TestScheduledRunIsRefused(t *testing.T) {
	t.Parallel()
	const (
		run   = `lockd run --hold 1h --owner web-1 `
		again = `; lockd run --hold 1h -q $a -- echo again; echo $?`
		// It prints the messages too, so that the case shows that there are none.
		silent = `; lockd run --hold 1h -q $a -- echo again 2>&1; echo $?`
		waits  = ` $a -- sh -c 'trap "exit 3" TERM; sleep 600 & echo >started; wait' & read x <started; `
	)
	runScripts(t, map[string]scriptCase{
		"held":                {`a=held` + silent, "75", ""},
		"after a wait":        {`lockd run -q -w 50ms held -- echo ran 2>&1; echo $?`, "75", ""},
		"with another status": {`lockd run -q -n -E 9 held -- echo ran 2>&1; echo $?`, "9", ""},
		"a mistake is loud":   {`lockd run $a -- lockd run -q -s $a -- echo ran; echo $?`, "75", "its mode is exclusive"},
		"after a success":     {run + `$a -- true` + silent, "75", ""},
		"after no status": {`LOCKD_LEASE=$(lockd acquire --ttl 30s $a) lockd release --lock-delay 1h` + silent,
			"75", ""},
		"after a failure":    {run + `$a -- sh -c 'exit 3'` + again, "1", "(failed with status 3: the command failed)"},
		"after a time limit": {run + `--max-time 10ms $a -- sleep 600` + again, "1", "stopped after --max-time"},
		"after a take": {`x=$(lockd acquire --ttl 1h $a); lockd take --reason hangs $a >/dev/null` + again,
			"1", "(taken away: hangs)"},
		"a run keeps its own TTL": {`lockd run $a -- lockd keepalive --ttl 5s; echo $?`, "2", "give --ttl to that run"},
		"the second of two locks": {run + `$a -- false; lockd run --hold 1h -q $b $a -- true; echo $?`, "1", "failed"},
		"the command's own 75":    {`lockd run -q $a -- sh -c 'exit 75'; echo $?`, "1", "would pass for a refusal"},
		"-E 0 stays silent":       {run + `$a -- false; lockd run --hold 1h -E 0 $a -- true 2>&1; echo $?`, "0", ""},
		"-q goes before -E 0":     {run + `$a -- false; lockd run --hold 1h -qE0 $a -- true; echo $?`, "1", "failed"},
		"without -q": {run + `$a -- false; lockd run -n $a -- true 2>message; echo $?
			grep -Ec '"web-1" ran at [-0-9]+ [0-9:]+ UTC for .+ \(failed.*\); default/a[0-9]+ opens at .+ UTC \(in ' message`,
			"75 1", ""},

		"every": {`for host in 1 2; do lockd run --every 1d $a -- echo ran 2>&1; echo $?; done
			lockd jobs default/$a | grep -Ec "/$a +succeeded .* 26h "`, "ran 0 75 1", ""},
		"every after a failure": {`for host in 1 2; do lockd run --every 1d $a -- sh -c 'exit 3'; echo $?; done`,
			"3 1", "failed with status 3"},

		"retryable failure": {run + `--retryable $a $b -- false` + again, "again 0", ""},
		"retryable success": {run + `--retryable $a -- true` + silent, "75", ""},
		"retryable with a helper": {run + `--retryable --ttl 1h --grace 30m $a -- sh -c '
			(while kill -0 $$; do sleep 0.01; done; env -u LOCKD_LEASE lockd run -n $a -- true; echo helper $?) &
			exit 3'` + again, "helper 75 again 0", ""},
		"retryable, but killed":      {run + `--retryable $a -- sh -c 'kill -KILL $$'` + again, "1", "SIGKILL"},
		"retryable, but stopped":     {run + `--retryable --grace 50ms` + waits + `kill $!; wait $!` + again, "1", "SIGTERM"},
		"retryable, but timed out":   {run + `--retryable --max-time 10ms $a -- sleep 600` + again, "1", "--max-time"},
		"retryable, but lost":        {run + `--retryable $a $b -- sh -c 'lockd take --now --reason x $b >&2; exit 3'` + again, "1", ""},
		"retryable with --close":     {run + `--retryable --close $a -- echo ran; echo $?`, "125", "excludes --close"},
		"retryable without a --hold": {`lockd run --retryable $a -- echo ran; echo $?`, "125", "needs --hold"},
	})
}

// Without a verdict, nothing shows that another run does the job.
func TestScheduledRunBehindAProxyThatDropsTheHeader(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	node.Take("default/held")
	toNode := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: node.Addr()})
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.Header.Del("Lockd-Job")
		toNode.ServeHTTP(w, r)
	}))
	defer proxy.Close()
	for flags, want := range map[string]int{"--every 1d": 1, "--hold 1h -q": 1, "--hold 1h -qE0": 1, "--hold 1h": 75} {
		cmd := lockdProcess(node, strings.Fields("run --ignore-leader-hints "+flags+" held -- true")...)
		cmd.Env = append(cmd.Env, "LOCKD_ADDR="+proxy.URL)
		output, err := cmd.CombinedOutput()
		if cmd.ProcessState.ExitCode() != want || !bytes.Contains(output, []byte("Lockd-Job")) {
			t.Errorf("%s: got %q and %v, want the status %d and the name of the header", flags, output, err, want)
		}
	}
}

// outage fails the requests of one route for a time, which begins with the first of them.
type outage struct {
	route   string
	length  time.Duration
	applies bool // the node carries out the first request, whose response is lost

	once      sync.Once
	began     chan struct{}
	beganAt   time.Time
	hasPassed atomic.Bool
}

// run returns lockd run with these arguments, behind a proxy that has the outage.
func (o *outage) run(t *testing.T, node *lockdtest.Node, args ...string) *exec.Cmd {
	o.began = make(chan struct{})
	toNode := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: node.Addr()})
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, o.route) {
			toNode.ServeHTTP(w, r)
			return
		}
		o.once.Do(func() {
			o.beganAt = time.Now()
			close(o.began)
			if o.applies {
				toNode.ServeHTTP(httptest.NewRecorder(), r)
			}
		})
		if time.Since(o.beganAt) < o.length {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		o.hasPassed.Store(true)
		toNode.ServeHTTP(w, r)
	}))
	t.Cleanup(proxy.Close)
	return lockdProcess(node, append([]string{"run", "--addr", proxy.URL}, args...)...)
}

func TestScheduledRunOutlastsAnOutage(t *testing.T) {
	t.Parallel()
	const length = 11 * time.Second // more than other runs wait
	node := lockdtest.Start(t)
	var runs sync.WaitGroup // not subtests, of which only a few run at a time
	for lock, o := range map[string]*outage{
		"acquire":      {route: "/acquire", length: length},
		"lost-grant":   {route: "/acquire", length: length, applies: true},
		"release":      {route: "/release", length: length},
		"lost-release": {route: "/release", length: length, applies: true},
		"check second": {route: "/keepalive", length: length},
	} {
		runs.Go(func() {
			names := strings.Fields(lock)
			var stderr bytes.Buffer
			cmd := o.run(t, node, append(append([]string{"--hold", "1h", "-q"}, names...), "--", "echo", "ran")...)
			cmd.Stderr = &stderr
			output, err := cmd.Output()
			if err != nil || string(output) != "ran\n" || strings.Contains(stderr.String(), "confirmed") || !o.hasPassed.Load() {
				t.Errorf("%s: %v, with the output %q and the messages: %s", lock, err, output, &stderr)
			}
			if got := describeHistory(t, node, names[0]); got != "0" {
				t.Errorf("%s: the history is %q, want a success", lock, got)
			}
			closedFor := time.Duration(readLockState(t, node, names[0]).ClosedForMillis) * time.Millisecond
			if o.route == "/release" && (closedFor > time.Hour-length+2*time.Second || closedFor < time.Hour-hangTimeout) {
				t.Errorf("%s: the lock is closed for %v after an outage of %v", lock, closedFor, length)
			}
		})
	}
	runs.Go(func() {
		o := &outage{route: "/release", length: time.Hour}
		cmd := o.run(t, node, "--hold", "1h", "stopped", "--", "sh", "-c", "exit 3")
		if err := cmd.Start(); err != nil {
			t.Error(err)
			return
		}
		<-o.began
		if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
			t.Error(err)
		}
		if err := cmd.Wait(); cmd.ProcessState.ExitCode() != 3 || time.Since(o.beganAt) > hangTimeout {
			t.Errorf("after SIGTERM, the release took %v: %v", time.Since(o.beganAt), err)
		}
	})
	runs.Wait()
}
