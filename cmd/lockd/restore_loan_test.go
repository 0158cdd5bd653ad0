package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testca"
	"lockd/sharding"
	"lockd/sharding/routing"
)

func init() { restoreQuietTime = time.Second }

// newDeclaredNodes returns founders with certificates of one CA, and without create-until.
func newDeclaredNodes(t *testing.T, count int) (nodes []*declaredNode) {
	ca, peers := testca.New(t), PeerAddrs{}
	for i := range count {
		peers[fmt.Sprint("n", i+1)] = proc.FreeAddress(t)
	}
	for _, name := range peers.NodeNames() {
		f := testca.WriteFiles(t, t.TempDir(), ca.Issue(testca.Request{DNSNames: []string{name}}), ca)
		nodes = append(nodes, newDeclaredNode(t, fmt.Sprintf(
			"name: %s\npeer-listen: %s\ncluster: %s\npeer-cert: %q\npeer-key: %q\npeer-ca: %q\ngroups: 1\n"+
				"rejoin-if-empty: %v\nlog-level: warn\n",
			name, peers[name], &peers, f.Certificate, f.Key, f.Authorities, count > 1)))
	}
	return nodes
}

// backupWithALock returns the archive of a cluster in which jobs/nightly is held.
func backupWithALock(t *testing.T) string {
	t.Helper()
	old := start(t, io.Discard, "--data-dir", t.TempDir(), "--groups=1")
	defer old.Stop()
	proc.Eventually(t, proc.Patience, "the lock is held", func() bool {
		status, _ := old.Acquire(t, `{"ttl":"1h"}`)
		return status == http.StatusOK || status == http.StatusConflict
	})
	var archive string
	proc.Eventually(t, proc.Patience, "a backup succeeds", func() bool {
		var status int
		status, archive, _ = lockd(t, "cluster", "backup", "-", "--addr", old.URL)
		return status == cli.ExitOK
	})
	return archive
}

func (n *declaredNode) restore(path string, flags ...string) (status int, output string) {
	args := []string{"restore", "--config", n.file, "--closed-for=0", path}
	status, stdout, stderr := lockd(n.t, append(args, flags...)...)
	return status, stdout + stderr
}

// awaitRefusal repeats a restore until it fails for a reason. A peer that is slow to respond gives it another one.
func (n *declaredNode) awaitRefusal(reason, path string, flags ...string) {
	n.t.Helper()
	proc.Eventually(n.t, proc.Patience, "a restore is refused with "+reason, func() bool {
		status, output := n.restore(path, flags...)
		if status == cli.ExitOK {
			n.t.Fatalf("a restore has succeeded, want %q: %s", reason, output)
		}
		return strings.Contains(output, reason)
	})
}

func (n *declaredNode) awaitRestoredLock() {
	n.t.Helper()
	n.awaitHealth("ready")
	proc.Eventually(n.t, proc.Patience, n.config.Name+" knows the restored lock", func() bool {
		const acquire = "/v1/namespaces/jobs/locks/nightly/acquire"
		response := proc.PostJSON("http://"+n.config.Addrs.Listen, acquire, struct{}{})
		if response.StatusCode == http.StatusOK {
			n.t.Fatalf("S1: %s has granted the restored lock", n.config.Name)
		}
		return response.StatusCode == http.StatusConflict
	})
}

func TestR51WaitingNodesTakeOneBackup(t *testing.T) {
	t.Parallel()
	archive := backupWithALock(t)
	backup, nodes := writeFile(t, archive), newDeclaredNodes(t, 2)
	first, second := nodes[0], nodes[1]
	first.start()
	first.awaitHealth("create-until is not set")
	first.awaitRefusal("n2 does not respond", backup)

	second.configure("create-until: " + proc.CreateUntil() + "\n")
	second.start()
	second.awaitHealth("permits no cluster at n1")
	first.awaitRefusal("create-until lets n2 create an empty cluster", backup)

	second.configure("")
	second.start()
	second.awaitHealth("create-until is not set")
	second.awaitRefusal("restore only n1", backup)
	second.awaitRefusal("only n1 takes a backup", backup, "--cluster=")
	first.awaitRefusal("give lockd restore the node's configuration", backup, "--cluster=")
	first.awaitRefusal("an incomplete one", writeFile(t, archive[:len(archive)-1]))

	var restored []string
	proc.Eventually(t, proc.Patience, "one of two restores succeeds", func() bool {
		var commands sync.WaitGroup
		var mu sync.Mutex
		for range 2 {
			commands.Go(func() {
				if status, output := first.restore(backup); status == cli.ExitOK {
					mu.Lock()
					defer mu.Unlock()
					restored = append(restored, output)
				}
			})
		}
		commands.Wait()
		return len(restored) > 0
	})
	if len(restored) != 1 {
		t.Fatalf("both restores have succeeded: %q", restored)
	}
	wantText(t, "restore", restored[0], "1 leases with 1 locks", "The other nodes join it by themselves")
	first.awaitRestoredLock()
	second.awaitRestoredLock()
	first.awaitRefusal("it has the data of a cluster", backup)
}

func TestR51InterruptedRestoreLeavesTheNodeWaiting(t *testing.T) {
	t.Parallel()
	backup, n := writeFile(t, backupWithALock(t)), newDeclaredNodes(t, 1)[0]
	n.start()
	n.awaitHealth("create-until is not set")

	command := &restoreOptions{config: n.config}
	proc.Eventually(t, proc.Patience, "the node lends its directory", func() bool { // its admin socket opens last
		return command.borrowDirectory(t.Context(), io.Discard) == nil && command.loan != nil
	})
	n.awaitRefusal("another lockd restore", backup)
	store, err := openStore(n.config.DataDir, zerolog.Nop(), func(err error) { t.Error(err) })
	if err != nil {
		t.Fatal(err)
	}
	err = sharding.ReplaceWaiting(store, func() error {
		// With these members, the node would not start.
		return errors.Join(sharding.PersistMembers(store, []routing.Member{{ID: 1, Name: "other"}}), os.ErrClosed)
	})
	if closeErr := store.Close(); !errors.Is(err, os.ErrClosed) || closeErr != nil {
		t.Fatal(err, closeErr)
	}
	command.returnDirectory()
	n.awaitHealth("create-until is not set")

	n.stop() // what a waiting node leaves behind counts as empty
	status, output := n.restore(backup)
	if status != cli.ExitOK || !strings.Contains(output, "It needs no create-until") {
		t.Fatalf("status %d: %s", status, output)
	}
	n.start()
	n.awaitRestoredLock()
}

// An emptied node exits beside its old peers. No node can then refuse the restore, and systemd would serve the result.
func TestR51StoppedNodeTakesNoBackupBesideAMember(t *testing.T) {
	t.Parallel()
	backup, nodes := writeFile(t, backupWithALock(t)), newDeclaredNodes(t, 2)
	first, second := nodes[0], nodes[1]
	if status, output := first.restore(backup); status != cli.ExitOK {
		t.Fatalf("beside a stopped peer, the status is %d: %s", status, output)
	}
	first.start()
	second.start()
	second.awaitRestoredLock()
	first.stop()

	// A peer that is slow to respond counts as stopped.
	proc.Eventually(t, proc.Patience, "a restore is refused", func() bool {
		if err := os.RemoveAll(first.config.DataDir); err != nil {
			t.Fatal(err)
		}
		status, output := first.restore(backup)
		return status == cli.ExitFailed && strings.Contains(output, "a cluster is still running on n2")
	})
	if _, err := os.Stat(first.config.DataDir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the refused restore has left a data directory: %v", err)
	}
}
