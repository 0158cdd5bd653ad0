//go:build upgrade && soak

package upgrade

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"lockd/client"
	"lockd/internal/testing/javaclient"
	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/soak"
	"lockd/lease"
)

// holderTTL is the shortest TTL for which lockd promises no needless loss. The programs in testdata have it too.
const holderTTL = 10 * time.Second

// holderProgram prints "held" when it has its locks, and releases them when its input ends.
type holderProgram struct {
	command []string
	// locks has one lock of each lease. A multi-lock's renewals are seen only by its home group.
	locks []string
}

// holderPrograms returns programs for all clients of a version. Their namespaces begin with prefix.
func holderPrograms(t *testing.T, binary, source, prefix string) (programs []holderProgram) {
	inEach := func(locks ...string) (names []string) {
		for _, namespace := range namespaces {
			for _, lock := range locks {
				names = append(names, prefix+namespace+"/"+lock)
			}
		}
		return names
	}
	var own []string
	for _, namespace := range namespaces {
		own = append(own, prefix+namespace)
	}
	work := []string{"sh", "-c", "echo held; exec cat"}
	run := func(locks ...string) holderProgram {
		flags := []string{binary, "run", "--ttl", holderTTL.String()}
		return holderProgram{slices.Concat(flags, locks, []string{"--"}, work), locks[:1]}
	}
	for _, lock := range inEach("run") {
		programs = append(programs, run(lock))
	}
	return append(programs, run(inEach("multilock")...),
		holderProgram{
			append([]string{"python3", "-B", "testdata/holder.py", source + "/client/python"}, own...),
			append(inEach("python", "asyncio"), inEach("python-multilock")[0]),
		},
		holderProgram{
			append([]string{"node", "testdata/holder.mjs", source + "/client/js/src/index.js"}, own...),
			inEach("javascript"),
		},
		holderProgram{
			append(javaclient.CommandLineWith(t, source, "testdata/HoldLocks.java"), own...),
			inEach("java"),
		})
}

// The clients of the last release, today's clients and callers that send their grants back keep their locks while the
// nodes are upgraded under load, and none of their releases fails. They have deadlines, so this test needs a quiet
// machine, and does not run beside the others.
//
// The lock history is full and evicts throughout. It must keep the runs of monitored jobs, no job whose lock is closed
// may run again, and all replicas must end up equal.
func TestHoldersKeepTheirLocksThroughAnUpgrade(t *testing.T) {
	c := newCluster(t, 3, append([]string{"--groups", "4"}, snapshotArgs...)...)
	c.start(previous.binary(t), c.Nodes...)
	c.awaitFormat(previous.format)
	stopFlood := floodHistory(c)
	c.awaitEvictions()
	c.runJobs()
	finishJobs := repeatClosedJobs(c)
	upgradeWithHolders(t, c)
	finishJobs()
	stopFlood()
	for _, lock := range jobClients {
		c.requireMonitored(lock, len(c.Nodes)+2) // before the upgrade, after each node, and in the new format
	}
	c.requireMonitored("throughout", 1)
	c.stopAndCompareReplicas(lease.Format)
}

// upgradeWithHolders upgrades the nodes one by one under load, and returns when all holders have released their locks.
// One node loses its disk before the format rises, and again afterwards.
func upgradeWithHolders(t *testing.T, c *cluster) {
	old, current, source := previous.binary(t), proc.BuildBinary(t), proc.CommitSource(t, previous.commit)
	ofBothVersions := func(prefix string) []holderProgram {
		lock := prefix + "script/with-lock"
		withLock := []string{"sh", manual.Root(t) + "/deploy/with-lock", "--ttl", "12", lock, "sh", "-c", "echo held; cat"}
		return slices.Concat(holderPrograms(t, old, source, prefix+"old-"),
			holderPrograms(t, current, manual.Root(t), prefix+"new-"), []holderProgram{{withLock, []string{lock}}})
	}

	longJob := holderProgram{[]string{
		current, "run", "--ttl", holderTTL.String(), "--meta", "overdue_after=26h", "jobs/throughout",
		"--", "sh", "-c", "echo held; exec cat",
	}, []string{"jobs/throughout"}}
	var held []string
	for _, program := range append(ofBothVersions(""), longJob) {
		defer startHolder(t, c, program)()
		held = append(held, program.locks...)
	}
	for _, namespace := range namespaces {
		defer startGrantHolder(t, c, lockPath(namespace, "by-grant"), object{})()
		held = append(held, namespace+"/by-grant")
	}
	defer startGrantHolder(t, c, "/v1/multilock", object{"locks": multiLock(namespaces, "multi-by-grant")})()

	l := startLoad(c)
	shortHolds, stopShortHolds := repeatShortHolds(t, c, ofBothVersions("short-"))
	defer stopShortHolds()
	awaitAllHolders := func() { // each mix of versions must renew the leases, and serve every program's release
		goal := shortHolds.Load() + 2 // the current round may have begun before
		c.awaitRenewals(held)
		c.runJobs()
		c.awaitEvictions()
		proc.Eventually(t, 2*patience, "a round of short holds", func() bool { return shortHolds.Load() >= goal })
	}
	emptied := c.Nodes[1] // only one, because a rejoin would erase a difference between replicas
	for _, n := range c.Nodes {
		n.Args = append(n.Args, "--zone", "zone-of-"+n.Name)
		c.restart(current, n)
		c.awaitRegistration(n)
		if n == emptied {
			c.rejoin(current, emptied)
		}
		l.awaitProgress()
		awaitAllHolders()
	}
	c.awaitFormat(lease.Format)
	c.rejoin(current, emptied)
	awaitAllHolders()
	proc.Eventually(t, patience, "each node has its zone", func() bool {
		lacksZone := func(node object) bool { return node["zone"] != fmt.Sprint("zone-of-", node["name"]) }
		nodes := objects(c.must(get("/v1/cluster")).Body["nodes"])
		return len(nodes) == len(c.Nodes) && !slices.ContainsFunc(nodes, lacksZone)
	})
	l.stop()
}

// rejoin kills a node, and starts it with an empty data directory.
func (c *cluster) rejoin(binary string, n *proc.Node) {
	c.t.Helper()
	n.Kill()
	if err := os.RemoveAll(n.DataDir); err != nil {
		c.t.Fatal(err)
	}
	n.Args = append(n.Args, "--rejoin-if-empty", "--await-all-nodes")
	c.start(binary, n)
}

func pathOfName(name string) string {
	namespace, lock, _ := strings.Cut(name, "/")
	return lockPath(namespace, lock)
}

// awaitRenewals waits until the holders of locks have renewed their leases more than a TTL from now, which they can only
// do if earlier renewals have succeeded too.
func (c *cluster) awaitRenewals(locks []string) {
	c.t.Helper()
	began := time.Now()
	for _, name := range locks {
		proc.Eventually(c.t, patience, name+" has been renewed for a whole TTL", func() bool {
			elapsed := time.Since(began) // heard_ms counts back from a later moment
			return slices.ContainsFunc(objects(c.send(get(pathOfName(name))).Body["holders"]), func(holder object) bool {
				heard, isKnown := holder["heard_ms"].(float64)
				return isKnown && elapsed-time.Duration(heard)*time.Millisecond > holderTTL
			})
		})
	}
}

// newCommand returns the command of a program for the cluster.
func (p holderProgram) newCommand(c *cluster) *exec.Cmd {
	cmd := exec.CommandContext(c.t.Context(), p.command[0], p.command[1:]...)
	cmd.Env = slices.DeleteFunc(cmd.Environ(), func(v string) bool { return strings.HasPrefix(v, "LOCKD_") })
	cmd.Env = append(cmd.Env, "LOCKD_ADDR="+strings.Join(c.NodeURLs(), ","))
	return cmd
}

// checkReleased looks at the locks of a program that has exited. Its status may not show that a release has failed.
func (p holderProgram) checkReleased(c *cluster) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	random := rand.New(rand.NewPCG(1, 1))
	for _, name := range p.locks {
		state, _ := sendToAny(ctx, random, c.NodeURLs(), get(pathOfName(name)))
		if state.Body["held"] != false {
			c.t.Errorf("%q has not released %s: %+v", p.command, name, state)
		}
	}
}

// repeatShortHolds runs the programs in turn without input, and counts the completed rounds.
func repeatShortHolds(t *testing.T, c *cluster, programs []holderProgram) (rounds *atomic.Int64, stop func()) {
	rounds = new(atomic.Int64)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for ; ctx.Err() == nil; rounds.Add(1) {
			for _, p := range programs {
				if output, err := p.newCommand(c).CombinedOutput(); err != nil {
					t.Errorf("%q: %v\n%s", p.command, err, output)
				}
				p.checkReleased(c)
			}
		}
	})
	return rounds, func() { cancel(); running.Wait() }
}

// startGrantHolder acquires at a route's path, and renews by sending the grant back to random nodes. finish releases.
func startGrantHolder(t *testing.T, c *cluster, path string, request object) (finish func()) {
	t.Helper()
	request["ttl"] = holderTTL.String()
	deadline := time.Now().Add(holderTTL)
	grant := c.must(post(path+"/acquire", request)).Body
	random := rand.New(rand.NewPCG(soak.Seed(1), 0))
	sendBack := func(action string, timeout time.Duration) {
		ctx, cancel := context.WithDeadline(context.Background(), deadline)
		defer cancel()
		deadline = time.Now().Add(holderTTL)
		first := random.IntN(len(c.Nodes))
		if response := c.sendInTurn(ctx, first, timeout, post(path+action, grant)); response.StatusCode != 200 {
			t.Errorf("%s%s: %+v", path, action, response)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	var renewing sync.WaitGroup
	renewing.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(holderTTL / 3):
				sendBack("/keepalive", holderTTL/6)
			}
		}
	})
	return func() {
		cancel()
		renewing.Wait()
		sendBack("/release", holderTTL)
	}
}

// sendInTurn retries as the manual says: with a timeout, and at another node. A node that waits for its admission
// accepts connections, but does not respond.
func (c *cluster) sendInTurn(ctx context.Context, first int, timeout time.Duration, r client.Request) proc.Response {
	for i := first; ; i++ {
		attempt, cancel := context.WithTimeout(ctx, timeout)
		response := proc.SendAs(attempt, "", c.Nodes[i%len(c.Nodes)].URL, r)
		cancel()
		mayRetry := response.Err != nil || response.StatusCode == 503 || response.StatusCode == 504
		if !mayRetry || ctx.Err() != nil {
			return response
		}
		time.Sleep(20 * time.Millisecond) // similar to Retry-After
	}
}

// startHolder returns when a program holds its locks. finish ends it, and fails the test if it has lost one.
func startHolder(t *testing.T, c *cluster, p holderProgram) (finish func()) {
	t.Helper()
	cmd := p.newCommand(c)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	if line, err := bufio.NewReader(stdout).ReadString('\n'); line != "held\n" {
		t.Fatalf("%q printed %q (%v), and ended with %v\n%s", p.command, line, err, cmd.Wait(), &stderr)
	}
	return func() {
		if err := errors.Join(stdin.Close(), cmd.Wait()); err != nil {
			t.Errorf("%q: %v\n%s", p.command, err, &stderr)
		}
		p.checkReleased(c)
	}
}
