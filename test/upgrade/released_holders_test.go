//go:build upgrade && soak

package upgrade

import (
	"bufio"
	"bytes"
	"errors"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/internal/testing/proc"
	"lockd/lease"
)

// holderTTL is the shortest TTL for which lockd promises no needless loss. The programs in testdata have it too.
const holderTTL = 10 * time.Second

// heldLocks are the locks that the programs hold in each namespace.
var heldLocks = []string{"python", "asyncio", "javascript", "run", "multilock", "python-multilock"}

// The clients of the last release keep their locks while its nodes are upgraded under load. They have deadlines,
// so this test needs a quiet machine, and does not run beside the others.
func TestReleasedClientsKeepTheirLocksThroughAnUpgrade(t *testing.T) {
	old, current, source := previous.binary(t), proc.BuildBinary(t), proc.CommitSource(t, previous.commit)
	c := newCluster(t, 3, "--groups", "4")
	c.start(old, c.Nodes...)
	c.awaitFormat(previous.format)

	run := func(locks ...string) []string {
		return slices.Concat([]string{old, "run", "--ttl", holderTTL.String()}, locks,
			[]string{"--", "sh", "-c", "echo held; exec cat"})
	}
	programs := [][]string{
		append([]string{"python3", "-B", "testdata/holder.py", source + "/client/python"}, namespaces...),
		append([]string{"node", "testdata/holder.mjs", source + "/client/js/src/index.js"}, namespaces...),
	}
	var multilock []string
	for _, namespace := range namespaces {
		programs = append(programs, run(namespace+"/run"))
		multilock = append(multilock, namespace+"/multilock")
	}
	for _, program := range append(programs, run(multilock...)) {
		defer startHolder(t, c, program)()
	}

	l := startLoad(c)
	for _, n := range c.Nodes {
		c.restart(current, n)
		c.awaitRegistration(n)
		l.awaitProgress()
		c.awaitRenewals() // each mix of versions must renew the leases
	}
	c.awaitFormat(lease.Format)
	c.awaitRenewals()
	l.stop()
}

// awaitRenewals waits until every holder has renewed its lease more than a TTL from now, which it can only do if
// earlier renewals have succeeded too.
func (c *cluster) awaitRenewals() {
	c.t.Helper()
	began := time.Now()
	for _, namespace := range namespaces {
		for _, lock := range heldLocks {
			if strings.HasSuffix(lock, "multilock") && namespace != namespaces[0] {
				continue // it has one lease, whose renewals only its home group sees
			}
			proc.Eventually(c.t, patience, namespace+"/"+lock+" has been renewed for a whole TTL", func() bool {
				elapsed := time.Since(began) // heard_ms counts back from a later moment
				return slices.ContainsFunc(objects(c.send(get(lockPath(namespace, lock))).Body["holders"]),
					func(holder object) bool {
						heard, isKnown := holder["heard_ms"].(float64)
						return isKnown && elapsed-time.Duration(heard)*time.Millisecond > holderTTL
					})
			})
		}
	}
}

// startHolder returns when a program holds its locks. finish ends it, and fails the test if it has lost one.
func startHolder(t *testing.T, c *cluster, program []string) (finish func()) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program[0], program[1:]...)
	cmd.Env = slices.DeleteFunc(cmd.Environ(), func(v string) bool { return strings.HasPrefix(v, "LOCKD_") })
	cmd.Env = append(cmd.Env, "LOCKD_ADDR="+strings.Join(c.NodeURLs(), ","))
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
		t.Fatalf("%q printed %q (%v), and ended with %v\n%s", program, line, err, cmd.Wait(), &stderr)
	}
	return func() {
		if err := errors.Join(stdin.Close(), cmd.Wait()); err != nil {
			t.Errorf("%q: %v\n%s", program, err, &stderr)
		}
	}
}
