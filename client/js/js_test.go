//go:build tools

// Package js_test starts nodes for the tests of the JavaScript client.
package js_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/client/lockdtest"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testca"
	"lockd/internal/testing/testenv"
)

// runTimeout only ends a program that hangs.
const runTimeout = 10 * time.Minute

func TestMain(m *testing.M) {
	testenv.UnsetLockdVariables()
	status := m.Run()
	if err := proc.RemoveBinary(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		status = 1
	}
	os.Exit(status)
}

// run runs a program in dir, with env in place of any LOCKD_ variables, and returns its output.
func run(t *testing.T, dir string, env []string, program string, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), runTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = dir
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "LOCKD_") })
	cmd.Env = append(cmd.Env, env...)
	cmd.WaitDelay = time.Second
	output, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", program, strings.Join(args, " "), err, output)
	}
	return string(output)
}

// startSecuredNode starts a node that wants a token or a client certificate, and returns variables that describe it.
func startSecuredNode(t *testing.T) (env []string) {
	ca := testca.New(t)
	server := testca.WriteFiles(t, t.TempDir(), ca.Issue(testca.Request{DNSNames: []string{"lockd.test"}}), ca)
	user := testca.WriteFiles(t, t.TempDir(), ca.Issue(testca.Request{DNSNames: []string{"user.test"}}), ca)
	node := proc.NewCluster(t, proc.Options{NodeCount: 1, NodeArgs: []string{
		"--secure", "--tls-cert", server.Certificate, "--tls-key", server.Key, "--client-ca", server.Authorities,
		"--allowed-hosts", "lockd.test",
	}}).Nodes[0]
	node.Start()
	addr := strings.Replace(node.URL, "http://", "https://", 1)
	tokenFile := filepath.Join(node.DataDir, "admin.token")
	proc.Eventually(t, proc.Patience, "the certificate's name gets its rule", func() bool {
		return exec.Command(proc.BuildBinary(t), "access", "allow", "user.test", "lock",
			"--addr", addr, "--cacert", server.Authorities, "--token-file", tokenFile).Run() == nil
	})
	return []string{
		"TEST_SECURE_ADDR=" + addr, "TEST_TOKEN_FILE=" + tokenFile, "TEST_CA=" + server.Authorities,
		"TEST_CERT=" + user.Certificate, "TEST_KEY=" + user.Key, "TEST_OTHER_CA=" + testca.New(t).File(),
	}
}

// TestNode runs each file under test/ with "node --test".
func TestNode(t *testing.T) {
	t.Parallel()
	env := append(startSecuredNode(t),
		"TEST_ADDR="+lockdtest.Start(t).Addr(), "TEST_REFUSING_ADDR="+proc.RefusingAddress(t))
	files, err := filepath.Glob("test/*.test.js")
	if err != nil || len(files) == 0 {
		t.Fatal("no test files:", err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Parallel()
			run(t, ".", env, "node", "--test", file)
		})
	}
}
