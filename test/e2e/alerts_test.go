//go:build promtool && chaos

package e2e

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	lockclient "lockd/client"
	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// An alertScenario provokes trouble on real nodes, under a real Prometheus with the alerts, and repairs it.
type alertScenario struct {
	name   string
	alerts []string // the scenario fails unless it sees each of these become pending and clear again
	isSlow bool     // takes minutes, so only the soak runs it
	run    func(*alertLab)
}

func TestEveryAlertHasAScenario(t *testing.T) {
	var provoked, defined []string
	for _, s := range alertScenarios {
		provoked = append(provoked, s.alerts...)
	}
	rules := manual.Read(t, "deploy/lockd.rules.yml")
	for _, match := range regexp.MustCompile(`\balert: (\w+)`).FindAllStringSubmatch(rules, -1) {
		defined = append(defined, match[1])
	}
	if runtime.GOOS != "linux" || runtime.GOARCH != "amd64" { // its scenario needs proc.Clock
		defined = slices.DeleteFunc(defined, func(alert string) bool { return alert == "LockdClockWrong" })
	}
	slices.Sort(provoked)
	slices.Sort(defined)
	if provoked = slices.Compact(provoked); !slices.Equal(provoked, defined) {
		t.Errorf("the scenarios provoke\n%v, but the alerts are\n%v", provoked, defined)
	}
}

func TestAlerts(t *testing.T) { runAlertScenarios(t, false) }

func runAlertScenarios(t *testing.T, slow bool) {
	t.Parallel()
	for _, s := range alertScenarios {
		if s.isSlow != slow {
			continue
		}
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			lab := &alertLab{t: t, raised: make(map[string]time.Time), cleared: make(map[string]bool)}
			s.run(lab)
			for _, alert := range s.alerts {
				if !lab.cleared[alert] {
					t.Errorf("the scenario has not seen %s become pending and clear again", alert)
				}
			}
		})
	}
}

// alertLab is a cluster with a Prometheus.
type alertLab struct {
	t *testing.T
	*proc.Cluster
	prometheus *prometheusServer
	disk       string               // the mount point of a file system that only these nodes use
	raised     map[string]time.Time // when each alert that the scenario has awaited became pending
	cleared    map[string]bool
}

// start starts the nodes and Prometheus.
func (l *alertLab) start(o proc.Options) {
	l.t.Helper()
	l.startCluster(o)
	l.prometheus = startPrometheus(l.t, l.Cluster)
}

// startCluster starts the nodes. Their disk is in memory, so that alerts do not depend on the machine's.
func (l *alertLab) startCluster(o proc.Options) {
	l.t.Helper()
	l.disk = l.t.TempDir()
	command(l.t, "mount", "-t", "tmpfs", "-o", "size=4g", "tmpfs", l.disk)
	l.t.Cleanup(func() { command(l.t, "umount", l.disk) })
	o.DataDir = func(i int) string { return filepath.Join(l.disk, fmt.Sprint("n", i+1)) }
	l.Cluster = proc.StartCluster(l.t, o)
}

// startNode is start for a cluster of one node.
func (l *alertLab) startNode(args ...string) *proc.Node {
	l.t.Helper()
	l.start(proc.Options{NodeCount: 1, NodeArgs: args})
	return l.Nodes[0]
}

// restart starts nodes that have exited, and waits until they are ready.
func (l *alertLab) restart(nodes ...*proc.Node) {
	l.t.Helper()
	for _, n := range nodes {
		n.Start()
	}
	for _, n := range nodes {
		n.AwaitReady(proc.Patience)
	}
}

// activeAlerts returns the pending and firing alerts by name, with the earliest time at which one became pending.
func (l *alertLab) activeAlerts() map[string]time.Time {
	l.t.Helper()
	var data struct {
		Alerts []struct {
			Labels, Annotations map[string]string
			ActiveAt            time.Time
		}
	}
	l.prometheus.get("alerts", &data)
	active := make(map[string]time.Time)
	for _, a := range data.Alerts {
		name := a.Labels["alertname"]
		if since, ok := active[name]; !ok || a.ActiveAt.Before(since) {
			active[name] = a.ActiveAt
		}
		if text := fmt.Sprint(a.Annotations); strings.Contains(text, "error expanding template") {
			l.t.Fatalf("%s: %s", name, text)
		}
	}
	return active
}

// awaitPending waits until an alert is pending. needs is the time that its trouble must last for that.
func (l *alertLab) awaitPending(alert string, needs time.Duration) {
	l.t.Helper()
	l.prometheus.poll(needs+proc.Patience, alert+" is pending", func() bool {
		since, ok := l.activeAlerts()[alert]
		l.raised[alert] = since
		return ok
	})
}

// awaitClear waits until an alert that was pending is gone. needs is the time for which its rule looks back.
func (l *alertLab) awaitClear(alert string, needs time.Duration) {
	l.t.Helper()
	l.awaitAbsent(alert, needs+proc.Patience)
	l.cleared[alert] = !l.raised[alert].IsZero()
}

func (l *alertLab) awaitAbsent(alert string, limit time.Duration) {
	l.t.Helper()
	l.prometheus.poll(limit, alert+" is not pending", func() bool { return l.activeAlerts()[alert].IsZero() })
}

// requireKept waits until Prometheus sees that the trouble is worse, and checks that the alerts have not cleared since
// they became pending.
func (l *alertLab) requireKept(isWorse string, alerts ...string) {
	l.t.Helper()
	l.prometheus.await(isWorse)
	l.prometheus.awaitEvaluation()
	active := l.activeAlerts()
	for _, alert := range alerts {
		if since, ok := active[alert]; !ok || !since.Equal(l.raised[alert]) {
			l.t.Errorf("%s has cleared when its trouble got worse: %s", alert, isWorse)
		}
	}
}

// requireAbsent checks that alerts are not pending, once an expression shows that Prometheus has the data to decide.
// It outwaits a scrape that has timed out on a busy machine, but not an alert whose rule looks back for minutes.
func (l *alertLab) requireAbsent(hasData string, alerts ...string) {
	l.t.Helper()
	l.prometheus.await(hasData)
	l.prometheus.awaitEvaluation()
	for _, alert := range alerts {
		l.awaitAbsent(alert, proc.Patience)
	}
}

// requireNoneFired checks that no alert has fired since the start, except the ignored ones.
func (l *alertLab) requireNoneFired(ignored ...string) {
	l.t.Helper()
	var data struct {
		Result []struct{ Metric map[string]string }
	}
	l.prometheus.get("query?query="+url.QueryEscape(`last_over_time(ALERTS{alertstate="firing"}[1h])`), &data)
	for _, alert := range data.Result {
		if !slices.Contains(ignored, alert.Metric["alertname"]) {
			l.t.Errorf("an alert has fired: %v", alert.Metric)
		}
	}
}

// command returns a lockd command for the cluster.
func (l *alertLab) command(args ...string) *exec.Cmd {
	cmd := exec.Command(proc.BuildBinary(l.t), args...)
	cmd.Env = append(os.Environ(), "LOCKD_ADDR="+strings.Join(l.NodeURLs(), ","), "LOCKD_DATA_DIR="+l.Nodes[0].DataDir)
	return cmd
}

// lockd runs a command that must succeed, and returns its standard output.
func (l *alertLab) lockd(args ...string) string {
	l.t.Helper()
	var stderr strings.Builder
	cmd := l.command(args...)
	cmd.Stderr = &stderr
	stdout, err := cmd.Output()
	if err != nil {
		l.t.Fatalf("lockd %s: %v\n%s", strings.Join(args, " "), err, &stderr)
	}
	return strings.TrimSpace(string(stdout))
}

// background starts a command. The end of the test interrupts it and waits for it.
func (l *alertLab) background(cmd *exec.Cmd) {
	l.t.Helper()
	if err := cmd.Start(); err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() {
		if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
			l.t.Errorf("%v: %v", cmd.Args, err)
		}
		l.t.Logf("%v: %v", cmd.Args[1:], cmd.Wait())
	})
}

// client returns a Go client whose locks outlast any outage of a scenario.
func (l *alertLab) client() *lockclient.Client {
	c := lockclient.New(l.NodeURLs()...)
	c.TTL = time.Hour
	c.ObserveWarning = func(text string) { l.t.Log(text) }
	l.t.Cleanup(func() {
		if err := c.Close(); err != nil {
			l.t.Logf("close the client: %v", err) // the scenario may have ended with the nodes down
		}
	})
	return c
}

// hold takes a free lock with a client of its own.
func (l *alertLab) hold(lock string) *lockclient.Lock {
	l.t.Helper()
	held, err := l.client().TryLock(l.t.Context(), lockclient.Exclusive(lock))
	if err != nil {
		l.t.Fatal(err)
	}
	return held
}

// repeat calls f again and again, with a pause, until stop is called or the test ends. f's context ends then.
func (l *alertLab) repeat(pause time.Duration, f func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(l.t.Context())
	var done sync.WaitGroup
	done.Go(func() {
		for ctx.Err() == nil {
			f(ctx)
			select {
			case <-time.After(pause):
			case <-ctx.Done():
			}
		}
	})
	stop = func() { cancel(); done.Wait() }
	l.t.Cleanup(stop)
	return stop
}

// work has a client take and release a lock until stop is called. It ignores failures, which the scenarios cause.
func (l *alertLab) work(lock string) (stop func()) { return l.workAs(l.client(), lock) }

func (l *alertLab) workAs(c *lockclient.Client, lock string) (stop func()) {
	return l.repeat(5*time.Millisecond, func(ctx context.Context) {
		if held, err := c.Lock(ctx, lockclient.Exclusive(lock)); err == nil {
			_ = held.Unlock()
		}
	})
}

// renew renews a lease again and again until the test ends. Like work, it ignores failures.
func (l *alertLab) renew(lease string) {
	c := l.client()
	l.repeat(5*time.Millisecond, func(ctx context.Context) {
		_ = c.Do(ctx, lockclient.Request{Method: "POST", Path: "/v1/leases/" + lease + "/keepalive"}, nil)
	})
}

// raiseNoAlertUnderContention has many callers queue for a few locks, singly and across groups, while others only try
// or give up. It runs until they have had some grants, and an expression has a result.
func raiseNoAlertUnderContention(l *alertLab, grants int64, limit time.Duration, longEnough string, ignored ...string) {
	l.start(proc.Options{})
	l.lockd("cluster", "backup", filepath.Join(l.t.TempDir(), "backup.zip"))
	a, b := lockclient.Exclusive("red/a"), lockclient.Exclusive("green/b")
	var granted, refused atomic.Int64
	for range 4 {
		c := l.client()
		c.TTL = 30 * time.Second
		calls := []func(context.Context) (*lockclient.Lock, error){
			func(ctx context.Context) (*lockclient.Lock, error) { return c.Lock(ctx, a) },
			func(ctx context.Context) (*lockclient.Lock, error) { return c.Lock(ctx, b) },
			func(ctx context.Context) (*lockclient.Lock, error) { return c.Lock(ctx, b, a) },
			func(ctx context.Context) (*lockclient.Lock, error) { return c.TryLock(ctx, a) },
			func(ctx context.Context) (*lockclient.Lock, error) {
				return c.LockWith(ctx, lockclient.Options{MaxWait: 20 * time.Millisecond}, a)
			},
		}
		for _, call := range slices.Repeat(calls, 2) {
			l.repeat(100*time.Millisecond, func(ctx context.Context) {
				switch held, err := call(ctx); {
				case err == nil:
					granted.Add(1)
					time.Sleep(20 * time.Millisecond) // the work under the lock
					if err := held.Unlock(); err != nil && ctx.Err() == nil {
						l.t.Errorf("unlock: %v", err)
					}
				case errors.Is(err, lockclient.ErrHeld):
					refused.Add(1)
				case ctx.Err() == nil:
					l.t.Logf("lock: %v", err) // a busy machine can cause that; the alerts must judge how often
				}
			})
		}
	}
	l.prometheus.await("sum(lockd_waiters) >= 10")
	l.prometheus.poll(limit+proc.Patience, "the callers have contended", func() bool {
		return granted.Load() >= grants && refused.Load() >= grants && len(l.prometheus.query(longEnough)) > 0
	})
	// An election on a busy machine can make an alert pending for a moment, but none stays or fires.
	l.prometheus.awaitEvaluation()
	var active []string
	defer func() { l.t.Logf("%d grants, %d refusals, alerts: %v", granted.Load(), refused.Load(), active) }()
	l.prometheus.poll(proc.Patience, "no alert is pending", func() bool {
		active = slices.DeleteFunc(slices.Sorted(maps.Keys(l.activeAlerts())), func(alert string) bool {
			return slices.Contains(ignored, alert)
		})
		return len(active) == 0
	})
	l.requireNoneFired()
}
