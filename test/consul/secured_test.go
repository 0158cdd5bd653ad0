package consultest

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/hashicorp/consul/api"

	"lockd/internal/testing/proc"
)

// securedNode is a secured cluster of one node.
type securedNode struct {
	*node
	caFile, logFile, auditFile string
	token                      string // of the caller "ci", which may lock all keys
}

func startSecuredNode(t *testing.T) *securedNode {
	t.Helper()
	dir, addr := t.TempDir(), proc.FreeAddress(t)
	n := &securedNode{logFile: filepath.Join(dir, "log"), auditFile: filepath.Join(dir, "audit")}
	log, err := os.Create(n.logFile)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { log.Close() })
	cluster := proc.NewCluster(t, proc.Options{NodeCount: 1, Output: log, NodeArgs: []string{
		"--secure", "--consul-listen", addr, "--audit-log", n.auditFile, "--log-level", "debug",
	}})
	n.node = &node{cluster.Nodes[0], addr}
	n.caFile = filepath.Join(n.DataDir, "ca.pem")
	n.Start()
	health := []string{"health", "--secure", "--listen", strings.TrimPrefix(n.URL, "http://"), "--data-dir", n.DataDir}
	await(t, "the node is ready", func() bool { return n.command(t, health...).Run() == nil })
	n.token = strings.TrimSpace(n.run(t, "access", "token", "ci", "lock:consul"))
	return n
}

// command returns a lockd command of the cluster's admin.
func (n *securedNode) command(t *testing.T, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), proc.BuildBinary(t), args...)
	cmd.Env = []string{
		"LOCKD_ADDR=" + strings.Replace(n.URL, "http://", "https://", 1),
		"LOCKD_CACERT=" + n.caFile, "LOCKD_TOKEN_FILE=" + filepath.Join(n.DataDir, "admin.token"),
	}
	return cmd
}

// run runs a command that must succeed, and returns its standard output.
func (n *securedNode) run(t *testing.T, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := n.command(t, args...)
	cmd.Stderr = &stderr
	output, err := cmd.Output()
	if err != nil {
		t.Fatalf("lockd %v: %v\n%s", args, err, &stderr)
	}
	return string(output)
}

func (n *securedNode) checkNoToken(t *testing.T, where, text string) {
	t.Helper()
	if secret := n.token[strings.LastIndex(n.token, "_"):]; strings.Contains(text, secret) {
		t.Errorf("the token is in %s:\n%s", where, text)
	}
}

// stopAndCheckLogs stops the node, which flushes its counts of refused requests, and searches its logs for the token.
func (n *securedNode) stopAndCheckLogs(t *testing.T) {
	t.Helper()
	n.Signal(syscall.SIGTERM)
	n.AwaitExit(patience)
	for file, want := range map[string]string{n.logFile: "serving clients of Consul", n.auditFile: "unauthenticated"} {
		text, err := os.ReadFile(file)
		if err != nil || !strings.Contains(string(text), want) {
			t.Errorf("%s lacks %q: %v\n%s", file, want, err, text)
		}
		n.checkNoToken(t, file, string(text))
	}
}

func TestLockInASecuredCluster(t *testing.T) {
	t.Parallel()
	n := startSecuredNode(t)
	connect := func(config api.Config) *api.Client {
		config.Address, config.Scheme, config.TLSConfig.CAFile = n.consulAddr, "https", n.caFile
		c, err := api.NewClient(&config)
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	tokenFile := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(tokenFile, []byte(n.token+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	c := connect(api.Config{TokenFile: tokenFile, Datacenter: "dc1", Namespace: "default", Partition: "default"})
	lock := newLock(t, c, api.LockOptions{Key: "nightly"})
	take(t, lock)
	if err := lock.Unlock(); err != nil {
		t.Error(err)
	}

	for want, config := range map[string]api.Config{
		"the token is not valid":         {Token: n.token + "0"},
		"remove the parameter dc":        {Token: n.token, Datacenter: "west"},
		"remove the parameter ns":        {Token: n.token, Namespace: "team"},
		"remove the parameter partition": {Token: n.token, Partition: "team"},
	} {
		_, err := newLock(t, connect(config), api.LockOptions{Key: "nightly"}).Lock(nil)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	n.stopAndCheckLogs(t)
}
