//go:build chaos

package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	lockclient "lockd/client"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/soak"
	"lockd/test/internal/faults"
)

// TestChaosHoldersNeverOverlap lets commands of "lockd run" and programs with package
// client compete for locks while faults happen, and while an operator takes locks away.
// Each holder records, again and again, its fencing token and the time. Sorted by time, the
// tokens of a lock must never decrease: else an earlier holder was at work while a later
// one had the lock.
//
//	go test -tags chaos ./test/e2e -run ChaosHolders -timeout 0 -v -chaos.duration 1h
func TestChaosHoldersNeverOverlap(t *testing.T) {
	parallelUnlessTimed(t)
	seed, n := newSeed(t), newNemesis(t, 2)
	n.Rand = rand.New(rand.NewPCG(seed, 0))
	dealt := append(n.deal(t, soak.Size(leaderFaults, everyFault)), fault{"all nodes are paused for longer than every TTL", pauseAll, faults.Disturbs})
	// The nodes write so little here that they do not notice a full disk.
	dealt = slices.DeleteFunc(dealt, func(f fault) bool { return f.name == "full disk of one node" })
	h := competition{binary: proc.BuildBinary(t), dir: t.TempDir()}
	for _, node := range n.cluster.Nodes {
		h.urls = append(h.urls, node.URL)
	}
	working, stop := context.WithCancel(t.Context())
	var workers sync.WaitGroup
	defer workers.Wait()
	defer stop()
	for i, lock := range []string{"first/lock", "second/lock"} {
		n.namespace = strings.TrimSuffix(lock, "/lock")
		for j := range 3 {
			random := rand.New(rand.NewPCG(seed, uint64(1+i*3+j)))
			workers.Go(func() { h.runCommands(t, working, random, lock) })
		}
		workers.Go(func() { h.runProgram(t, working, lock) })
		random := rand.New(rand.NewPCG(seed, uint64(100+i)))
		workers.Go(func() { h.takeAway(working, random, lock) })
	}
	for round := 0; !n.over(round, h.coverage(t)) && !t.Failed(); round++ {
		for _, f := range dealt {
			if n.over(round, h.coverage(t)) {
				break
			}
			if err := f.strike(&n); err != nil {
				t.Fatalf("%s: %v", f.name, err)
			}
			n.network.HealLinks()
			for _, node := range n.cluster.Nodes {
				node.AwaitReady(time.Minute)
			}
		}
	}
	stop()
	workers.Wait()
	h.check(t)
}

func pauseAll(n *nemesis) error {
	for _, node := range n.cluster.Nodes {
		node.Pause()
	}
	last(pastTTL)
	for _, node := range n.cluster.Nodes {
		node.Resume()
	}
	return nil
}

// competition has the commands and programs that compete for locks.
type competition struct {
	urls        []string
	binary, dir string

	mu       sync.Mutex
	statuses map[int]int // how often lockd run has ended with each status
	taken    int         // how often a lock was taken away
}

// recordFile returns the file with the records of a lock. Each line has a token and the
// time in nanoseconds.
func (h *competition) recordFile(lock string) string {
	return filepath.Join(h.dir, strings.ReplaceAll(lock, "/", "-"))
}

// takeAway takes the lock away from its holders now and then, as an operator does. The next
// one must not begin before the holder has stopped.
func (h *competition) takeAway(ctx context.Context, random *rand.Rand, lock string) {
	for ctx.Err() == nil {
		last(time.Duration(random.Int64N(int64(10 * time.Second))))
		cmd := exec.CommandContext(ctx, h.binary, "take", lock, "--reason", "test", "--addr", strings.Join(h.urls, ","))
		if cmd.Run() == nil { // it fails while nobody holds the lock, and while no node answers
			h.mu.Lock()
			h.taken++
			h.mu.Unlock()
		}
	}
}

// recordInterval is the time between two records of a shell, each of which starts two processes.
var recordInterval = soak.Size(100*time.Millisecond, 20*time.Millisecond)

// recordingScript records from a shell and from a process in a session of its own, which
// both ignore SIGTERM. The first one ends by itself.
const recordingScript = `trap "" TERM
record() { echo "$LOCKD_FENCING_TOKEN $(date +%%s%%N)"; sleep %[3]g; }
(exec setsid sh -c 'while :; do echo "$LOCKD_FENCING_TOKEN $(date +%%s%%N)"; sleep %[3]g; done') >>%[1]s &
i=0; while [ $i -lt %[2]d ]; do record; i=$((i+1)); done >>%[1]s`

// statusLeftovers is that of a run of recordingScript that keeps its lock, because the second process is killed.
const statusLeftovers = 143

// runCommands runs one command after the other under a lock.
func (h *competition) runCommands(t *testing.T, ctx context.Context, random *rand.Rand, lock string) {
	for ctx.Err() == nil {
		ttl := 2*time.Second + time.Duration(random.Int64N(int64(time.Second)))
		script := fmt.Sprintf(recordingScript, h.recordFile(lock), random.IntN(int(time.Second/recordInterval)), recordInterval.Seconds())
		cmd := exec.CommandContext(ctx, h.binary, "run", "--ttl", ttl.String(), "--grace", "200ms", "--addr", strings.Join(h.urls, ","), lock, "--", "sh", "-c", script)
		// When a command of "lockd run" ends, the kernel hangs up its process group if that has
		// stopped processes and no parent in the session. Paused nodes must not be in it.
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
		output, err := cmd.CombinedOutput()
		status := cmd.ProcessState.ExitCode()
		if status != statusLeftovers && status != 124 && ctx.Err() == nil {
			t.Errorf("lockd run: %v: %s", err, output)
			return
		}
		h.mu.Lock()
		if h.statuses == nil {
			h.statuses = make(map[int]int)
		}
		h.statuses[status]++
		h.mu.Unlock()
	}
}

// runProgram takes the lock again and again, and records while its context is not done.
func (h *competition) runProgram(t *testing.T, ctx context.Context, lock string) {
	c := lockclient.New(h.urls...)
	c.TTL = 2 * time.Second
	defer c.Close()
	for ctx.Err() == nil {
		l, err := c.Lock(ctx, lockclient.Exclusive(lock))
		if errors.Is(err, context.Canceled) {
			return
		}
		if err == nil {
			err = h.recordWhileHeld(l, lock)
			_ = l.Unlock() // an error is right if the lock is lost or no node answers
		}
		if err != nil {
			t.Errorf("package client: %v", err)
			return
		}
	}
}

func (h *competition) recordWhileHeld(l *lockclient.Lock, lock string) error {
	file, err := os.OpenFile(h.recordFile(lock), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	for range 50 {
		now := time.Now().UnixNano() // before the context is looked at
		if l.Context().Err() != nil {
			break
		}
		if _, err := fmt.Fprintln(file, l.Token(), now); err != nil {
			return err
		}
		last(10 * time.Millisecond)
	}
	return nil
}

// record says that the holder with a token was at work at a time.
type record struct{ token, at int64 }

// records returns the records of a lock, sorted by time, and the number of its holders.
func (h *competition) records(t *testing.T, lock string) (records []record, holders int) {
	text, err := os.ReadFile(h.recordFile(lock))
	if err != nil && !errors.Is(err, os.ErrNotExist) { // it has had no holder yet
		t.Fatal(err)
	}
	tokens := map[int64]bool{}
	for line := range strings.Lines(string(text)) {
		var r record
		if _, err := fmt.Sscan(line, &r.token, &r.at); err != nil {
			continue // the writer was killed
		}
		records = append(records, r)
		tokens[r.token] = true
	}
	slices.SortStableFunc(records, func(a, b record) int { return int(a.at - b.at) })
	return records, len(tokens)
}

func (h *competition) coverage(t *testing.T) coverage {
	_, first := h.records(t, "first/lock")
	_, second := h.records(t, "second/lock")
	h.mu.Lock()
	defer h.mu.Unlock()
	return coverage{
		"each lock had 20 holders": min(first, second) >= 20,
		"a command lost its lock":  h.statuses[124] > 0,
		"a lock was taken away":    h.taken > 0,
	}
}

func (h *competition) check(t *testing.T) {
	for _, lock := range []string{"first/lock", "second/lock"} {
		records, holders := h.records(t, lock)
		for i := 1; i < len(records); i++ {
			if before, r := records[i-1], records[i]; before.token > r.token {
				t.Errorf("%s: the holder with token %d was at work %v after the one with token %d",
					lock, r.token, time.Duration(r.at-before.at), before.token)
			}
		}
		t.Logf("%s: %d holders, %d records", lock, holders, len(records))
	}
	h.coverage(t).require(t)
	t.Logf("exit statuses of lockd run: %v; %d locks taken away", h.statuses, h.taken)
}
