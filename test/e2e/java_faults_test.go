//go:build curl && slow

package e2e

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"lockd/internal/testing/javaclient"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/soak"
)

// Two services share a lock, a semaphore and a leader through a killed node, a paused node and a paused JVM.
//
// They update a fenced store, and no check may pass once the store has seen a successor.
func TestJavaFaultsCauseNoOverlap(t *testing.T) {
	t.Parallel()
	const ttl = 4 * time.Second
	c := proc.StartCluster(t, proc.Options{NodeArgs: []string{"--groups", "1"}})
	store := startServiceStore(t)
	leader := func() *proc.Node { return c.AwaitLeader(c.Nodes[0].URL, "shop") }
	start := func(name string, first *proc.Node) *javaProgram {
		return startJavaProgram(t, c, first, "Service.java", name, fmt.Sprint(ttl.Seconds()), store.url)
	}
	a := start("a", leader())
	start("b", c.OtherNodes(leader())[0])
	store.awaitTurns("at the start", "a", "b")

	killed := leader()
	killed.Kill()
	store.awaitTurns("without a node", "a", "b")
	killed.Start()
	killed.AwaitReady(proc.Patience)

	paused := leader()
	paused.Pause()
	store.awaitTurns("beside a paused node", "a", "b")
	paused.Resume()

	store.stall("a")
	proc.Eventually(t, proc.Patience, "each worker of a is in the middle of an update", func() bool {
		return len(store.stalledTurns()) == len(serviceResources)
	})
	a.signal(syscall.SIGSTOP)
	time.Sleep(ttl)
	store.awaitTurns("beside a paused JVM", "b")
	store.resume() // so the checks are the first thing that the workers do
	before := len(store.allWrites())
	a.signal(syscall.SIGCONT)
	store.awaitTurns("after the pause", "a", "b")
	for _, turn := range store.stalledTurns() {
		writes := slices.DeleteFunc(store.allWrites()[before:], func(w serviceWrite) bool {
			return w.serviceTurn != turn
		})
		if want := []serviceWrite{{serviceTurn: turn}}; !slices.Equal(writes, want) {
			t.Errorf("after the pause: %+v, want one failed check and a refused write for %+v", writes, turn)
		}
	}
	for resource, fence := range store.fences {
		if counts := fence.WriteCounts(); counts.LostUpdates > 0 {
			t.Errorf("%s has lost updates: %+v", resource, counts)
		}
	}
}

// awaitTurns waits until each of the services has updated each resource under a new grant.
func (s *serviceStore) awaitTurns(when string, services ...string) {
	s.t.Helper()
	began, highest := time.Now(), make(map[string]int64)
	for resource, fence := range s.fences {
		highest[resource] = fence.HighestToken()
	}
	for _, service := range services {
		for _, resource := range serviceResources {
			proc.Eventually(s.t, proc.Patience, fmt.Sprintf("%s, %s updates %s", when, service, resource), func() bool {
				return slices.ContainsFunc(s.allWrites(), func(w serviceWrite) bool {
					return w.service == service && w.resource == resource && w.token > highest[resource] && w.isAccepted
				})
			})
		}
	}
	s.t.Logf("%s, all turns took %v", when, time.Since(began))
}

// One client keeps 10,000 locks through the death of the leader to which it talks, and needs no threads for them.
func TestJavaFaultsCostNoneOfManyLocks(t *testing.T) {
	t.Parallel()
	const count, ttl = 10_000, 30 * time.Second
	c := proc.StartCluster(t, proc.Options{NodeArgs: []string{"--groups", "1"}})
	leader := func() *proc.Node { return c.AwaitLeader(c.Nodes[0].URL, "many") }
	first := leader()
	program := startJavaProgram(t, c, first, "ManyLocks.java", fmt.Sprint(ttl.Seconds()))
	type threadCounts struct{ live, peak int }
	hold := func(want int) (left time.Duration, threads threadCounts) {
		var held, leftMillis int
		response := program.exchange(fmt.Sprint(want))
		if _, err := fmt.Sscan(response, &held, &leftMillis, &threads.live, &threads.peak); err != nil {
			t.Fatal(err)
		}
		if held != want {
			t.Fatalf("the client holds %d of %d locks", held, want)
		}
		return time.Duration(leftMillis) * time.Millisecond, threads
	}
	_, forOne := hold(1)
	for n := count / 10; n <= count; n += count / 10 { // each step has its own patience
		hold(n)
	}

	// They are the same node, unless a busy machine has caused an election.
	for _, victim := range slices.Compact([]*proc.Node{first, leader()}) {
		if !first.IsRunning() {
			first.Start()
			first.AwaitReady(proc.Patience)
		}
		victim.Kill()
		// Only a keepalive that was sent after the kill gives a lock a later deadline than this.
		oldDeadline := time.Now().Add(ttl)
		proc.Eventually(t, proc.Patience, "another node has renewed each lock", func() bool {
			time.Sleep(250 * time.Millisecond)
			queriedAt := time.Now()
			left, _ := hold(count)
			return queriedAt.Add(left).After(oldDeadline)
		})
		time.Sleep(soak.Size(0, 2*ttl))
	}

	if _, forAll := hold(count); forAll.live > forOne.live || forAll.peak > forOne.peak {
		t.Errorf("the JVM has had the threads %+v during the faults, and %+v with one lock", forAll, forOne)
	}
}

// javaProgram is a JVM that runs until the end of the test.
type javaProgram struct {
	t       *testing.T
	process *os.Process
	input   io.Writer
	output  *os.File
	lines   *bufio.Reader // of the output
}

// startJavaProgram runs a file of testdata/java_faults, whose client begins at a given node.
func startJavaProgram(t *testing.T, c *proc.Cluster, first *proc.Node, source string, args ...string) *javaProgram {
	t.Helper()
	addrs := []string{first.URL}
	for _, n := range c.OtherNodes(first) {
		addrs = append(addrs, n.URL)
	}
	line := append(javaclient.CommandLine(t, filepath.Join("testdata/java_faults", source)), args...)
	cmd := exec.CommandContext(t.Context(), line[0], line[1:]...)
	cmd.Env = append(os.Environ(), "LOCKD_ADDR="+strings.Join(addrs, ","))
	input, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	output, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer writer.Close()
	cmd.Stdout, cmd.Stderr = writer, t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		defer output.Close()
		if err := cmd.Wait(); cmd.ProcessState.Exited() {
			t.Errorf("%s has exited by itself: %v", source, err)
		}
	})
	return &javaProgram{t, cmd.Process, input, output, bufio.NewReader(output)}
}

func (p *javaProgram) signal(s syscall.Signal) {
	p.t.Helper()
	if err := p.process.Signal(s); err != nil {
		p.t.Fatal(err)
	}
}

// exchange sends the program a line, and returns its response.
func (p *javaProgram) exchange(line string) string {
	p.t.Helper()
	if _, err := fmt.Fprintln(p.input, line); err != nil {
		p.t.Fatal(err)
	}
	if err := p.output.SetReadDeadline(time.Now().Add(proc.Patience)); err != nil {
		p.t.Fatal(err)
	}
	response, err := p.lines.ReadString('\n')
	if err != nil {
		p.t.Fatalf("no response to %q: %v", line, err)
	}
	return response
}
