//go:build browser || chaos

package e2e

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

// The addresses of the machine in a test's own network, besides loopback.
const (
	privateIP = "10.9.0.1"
	publicIP  = "203.0.113.1" // reserved for documentation
)

// ownNetworkVariable marks the process that runs a test in its own network.
const ownNetworkVariable = "E2E_OWN_NETWORK"

// inOwnNetwork runs the body of a top-level test in a new process with an empty network namespace. Nothing outside can
// reach a listener on all addresses there, and all ports are free. It needs root and iproute2.
func inOwnNetwork(t *testing.T, body func()) {
	if os.Getenv(ownNetworkVariable) == "" {
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.v", "-test.timeout=12m")
		child.Env = append(os.Environ(), ownNetworkVariable+"=1")
		child.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
		if out, err := child.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()) {
			t.Fatalf("in a network namespace: %v\n%s", err, out)
		}
		return
	}
	for _, args := range [][]string{
		{"link", "set", "lo", "up"}, {"address", "add", privateIP, "dev", "lo"}, {"address", "add", publicIP, "dev", "lo"},
	} {
		if out, err := exec.Command("ip", args...).CombinedOutput(); err != nil {
			t.Fatalf("ip %v: %v: %s", args, err, out)
		}
	}
	body()
}
