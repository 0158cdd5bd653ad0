package lifetime

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/soak"
	"lockd/test/internal/adapter"
)

const (
	// impatientRelease has clients that give up a handshake after three seconds, and dial again.
	impatientRelease = "4bf36ca8"
	// fleetTTL is the default of the clients.
	fleetTTL = 30 * time.Second
	// nodeShare is the share of a processor that the manifest for Kubernetes requests.
	nodeShare = 0.25
)

// A fleet that starts all at once stops neither the jobs that are running nor the probes.
func TestFleetStartsCold(t *testing.T) {
	c := startSmallCluster(t)
	var jobs []*adapter.Call
	for _, kind := range adapter.Clients {
		jobs = append(jobs, c.startJob(kind))
	}
	defer c.startScript()()
	defer c.startProbes()()

	f := c.startFleet(fleetSize(1500), 2*time.Millisecond)
	f.awaitAllHeld(recoveryLimit)
	time.Sleep(soak.Size(0, bystanderTTL)) // a loss can come a TTL after its cause

	for i, job := range jobs {
		if isHeld, err := job.IsHeld(t.Context()); !isHeld {
			t.Errorf("the job of %s has lost its lock (error: %v)", adapter.Clients[i], err)
		}
	}
	f.requireNoLoss()
}

// After an outage that is well within their TTL, all holders connect anew at the same moment.
func TestFleetOutlastsAnOutage(t *testing.T) {
	c := startSmallCluster(t)
	f := c.startFleet(fleetSize(2000), soak.Size(0, 15*time.Millisecond))
	f.awaitAllHeld(hangLimit)

	for _, n := range c.Nodes {
		n.Pause()
	}
	time.Sleep(soak.Size(time.Second, 8*time.Second))
	for _, n := range c.Nodes {
		n.Resume()
	}
	resumedAt := now()
	c.awaitNewGrant()
	t.Logf("a new client had a lock %.1fs after the outage", (now() - resumedAt).Seconds())
	time.Sleep(soak.Size(0, resumedAt+fleetTTL-now())) // by then, each holder has renewed or lost its lock
	f.requireNoLoss()
}

func fleetSize(full int) int { return max(scaled(full), 50) }

// smallCluster has TLS with an RSA key, whose handshakes are expensive, and little CPU.
type smallCluster struct {
	*proc.Cluster
	t           *testing.T
	certificate string // is its own CA
}

func startSmallCluster(t *testing.T) *smallCluster {
	isolateEnvironment(t)
	dir := t.TempDir()
	c := &smallCluster{t: t, certificate: filepath.Join(dir, "node.pem")}
	mustRun(t, dir, "openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=node",
		"-addext", "subjectAltName=IP:127.0.0.1", "-keyout", "node.key", "-out", c.certificate)
	c.Cluster = proc.NewCluster(t, proc.Options{
		NodeArgs: []string{"--tls-cert", c.certificate, "--tls-key", filepath.Join(dir, "node.key")},
	})
	binary := buildLockd(t)
	for _, n := range c.Nodes {
		n.URL = strings.Replace(n.URL, "http:", "https:", 1)
		n.SetBinary(binary)
		n.Start()
	}
	for _, n := range c.Nodes {
		n.AwaitReady(hangLimit)
		throttle(t, n.ProcessID(), nodeShare)
	}
	return c
}

// startJob returns when a client holds a lock with the shortest TTL that is safe from a needless loss.
func (c *smallCluster) startJob(kind adapter.Client) *adapter.Call {
	process := adapter.Start(c.t, adapter.Options{
		CommandLine: kind.CommandLine(c.t), Addrs: c.NodeURLs(), Owner: string(kind), TTL: bystanderTTL,
		Env: []string{"LOCKD_CACERT=" + c.certificate},
	})
	call := process.Begin(adapter.Acquire(adapter.Forever, "jobs-"+string(kind)+"/lock"))
	if _, err := call.AwaitGrant(c.t.Context()); err != nil {
		c.t.Fatalf("%s: %v", kind, err)
	}
	return call
}

// curl sends one request on a new connection.
func (c *smallCluster) curl(limit time.Duration, args ...string) error {
	cmd := exec.Command("curl", "-fsS", "--cacert", c.certificate, "--max-time", fmt.Sprint(limit.Seconds()))
	cmd.Args = append(cmd.Args, args...)
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, output)
	}
	return nil
}

// repeatUntilStopped calls check at least once, and fails the test with its first error.
func (c *smallCluster) repeatUntilStopped(name string, interval time.Duration, check func() error) (stop func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		err := check()
		for err == nil && sleep(ctx, interval) {
			err = check()
		}
		if err != nil {
			c.t.Errorf("%s: %v", name, err)
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

// startScript renews a lease with curl, and never retries.
func (c *smallCluster) startScript() (stop func()) {
	url := c.Nodes[0].URL
	grant := proc.PostJSON(url, lockName("script/lock").Path()+"/acquire", map[string]any{"ttl": bystanderTTL.String()})
	secret, ok := grant.Body["lease"].(string)
	if !ok {
		c.t.Fatalf("the script got no lock: %+v", grant)
	}
	return c.repeatUntilStopped("a renewal with curl", bystanderTTL/5, func() error {
		return c.curl(bystanderTTL/2, "-X", "POST", url+"/v1/leases/"+secret+"/keepalive")
	})
}

// startProbes asks each node as the liveness probe of the manifest for Kubernetes does, but forgives no failure.
func (c *smallCluster) startProbes() (stop func()) {
	const probeTimeout = 5 * time.Second
	return c.repeatUntilStopped("a probe", time.Second, func() error {
		for _, n := range c.Nodes {
			if err := c.curl(probeTimeout, n.URL+"/healthz"); err != nil {
				return fmt.Errorf("%s: %w", n.Name, err)
			}
		}
		return nil
	})
}

func (c *smallCluster) awaitNewGrant() {
	attempt := 0
	proc.Eventually(c.t, recoveryLimit, "a new client gets a lock", func() bool {
		attempt++
		path := lockName(fmt.Sprint("newcomer/", attempt)).Path() + "/acquire"
		return c.curl(5*time.Second, "-d", "{}", c.Nodes[attempt%len(c.Nodes)].URL+path) == nil
	})
}

// A fleet is one process with many clients of the impatientRelease, each with its own connections and lock.
type fleet struct {
	t          *testing.T
	hosts      int
	held, lost atomic.Int64
}

func (c *smallCluster) startFleet(hosts int, pause time.Duration) *fleet {
	source := proc.CommitSource(c.t, impatientRelease) + "/client/js/src/index.js"
	cmd := exec.CommandContext(c.t.Context(), "sh", "-c", `ulimit -n "$(ulimit -Hn)" && exec node "$@"`, "sh",
		"testdata/fleet.js", source, fmt.Sprint(hosts), fmt.Sprint(fleetTTL.Milliseconds()), fmt.Sprint(pause.Milliseconds()))
	cmd.Env = append(os.Environ(), "LOCKD_ADDR="+strings.Join(c.NodeURLs(), ","), "LOCKD_CACERT="+c.certificate)
	cmd.Stderr = c.t.Output()
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		c.t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		c.t.Fatal(err)
	}
	f := &fleet{t: c.t, hosts: hosts}
	var reading sync.WaitGroup
	reading.Go(func() {
		for lines := bufio.NewScanner(stdout); lines.Scan(); {
			var held, lost int64
			if _, err := fmt.Sscan(lines.Text(), &held, &lost); err != nil {
				c.t.Errorf("the fleet has printed %q: %v", lines.Text(), err)
			}
			f.held.Store(held)
			f.lost.Store(lost)
		}
		if err := cmd.Wait(); c.t.Context().Err() == nil {
			c.t.Errorf("the fleet has exited: %v", err)
		}
	})
	c.t.Cleanup(reading.Wait)
	return f
}

func (f *fleet) awaitAllHeld(limit time.Duration) {
	began := now()
	for ; f.held.Load() < int64(f.hosts); time.Sleep(100 * time.Millisecond) {
		if now()-began > limit {
			f.t.Fatalf("after %v, %d of %d hosts have their locks; %d were lost", limit, f.held.Load(), f.hosts, f.lost.Load())
		}
	}
	f.t.Logf("%d hosts had their locks after %.1fs", f.hosts, (now() - began).Seconds())
}

func (f *fleet) requireNoLoss() {
	if lost := f.lost.Load(); lost > 0 {
		f.t.Errorf("%d hosts have lost %d locks, and hold %d", f.hosts, lost, f.held.Load())
	}
}
