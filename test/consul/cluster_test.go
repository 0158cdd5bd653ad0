// Package consultest takes locks of lockd with the official Go client of Consul.
//
// It is a module of its own, so that lockd does not depend on that client. It therefore
// cannot use lockd's package proc, and starts the processes itself.
package consultest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
)

var lockdBinary string

func TestMain(m *testing.M) {
	os.Exit(buildAndRun(m))
}

func buildAndRun(m *testing.M) int {
	dir, err := os.MkdirTemp("", "consultest")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	lockdBinary = filepath.Join(dir, "lockd")
	if out, err := exec.Command("go", "build", "-C", "../..", "-o", lockdBinary, "./cmd/lockd").CombinedOutput(); err != nil {
		fmt.Fprintf(os.Stderr, "go build: %v: %s", err, out)
		return 1
	}
	return m.Run()
}

// node is a lockd process.
type node struct {
	name, restURL, consulAddr string
	args                      []string
	command                   *exec.Cmd
	logs                      *bytes.Buffer
}

// startCluster starts a cluster and returns when all nodes are ready. The processes are
// killed at the end of the test.
func startCluster(t *testing.T, size int) []*node {
	t.Helper()
	addrs := freeAddresses(t, 3*size)
	var nodes []*node
	var members []string
	for i := range size {
		name, rest, peer, consul := fmt.Sprint("n", i+1), addrs[3*i], addrs[3*i+1], addrs[3*i+2]
		members = append(members, name+"="+peer)
		nodes = append(nodes, &node{name: name, restURL: "http://" + rest, consulAddr: consul, logs: new(bytes.Buffer), args: []string{
			"serve", "--name", name, "--data-dir", filepath.Join(t.TempDir(), name), "--listen", rest, "--peer-listen", peer, "--consul-listen", consul,
		}})
	}
	for _, n := range nodes {
		n.args = append(n.args, "--cluster", strings.Join(members, ","))
		n.start(t)
	}
	for _, n := range nodes {
		t.Cleanup(func() {
			n.kill()
			if t.Failed() {
				t.Logf("log of %s:\n%s", n.name, n.logs)
			}
		})
		await(t, 20*time.Second, n.name+" is ready", func() bool {
			response, err := http.Get(n.restURL + "/readyz")
			if err != nil {
				return false
			}
			response.Body.Close()
			return response.StatusCode == http.StatusOK
		})
	}
	return nodes
}

// freeAddresses returns different loopback addresses with unused ports, which the system does
// not give to outgoing connections.
func freeAddresses(t *testing.T, count int) (addrs []string) {
	t.Helper()
	for len(addrs) < count {
		l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", 10000+rand.IntN(20000)))
		if errors.Is(err, syscall.EADDRINUSE) {
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		addrs = append(addrs, l.Addr().String())
	}
	return addrs
}

func (n *node) start(t *testing.T) {
	t.Helper()
	n.command = exec.Command(lockdBinary, n.args...)
	n.command.Stderr = n.logs
	if err := n.command.Start(); err != nil {
		t.Fatal(err)
	}
}

// kill ends the process with SIGKILL. It has no effect on a process that has ended.
func (n *node) kill() {
	n.command.Process.Kill()
	n.command.Wait()
}

// client returns a client with Consul's default settings.
func (n *node) client(t *testing.T) *api.Client {
	t.Helper()
	c, err := api.NewClient(&api.Config{Address: n.consulAddr})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// post sends a request to the REST API, which must succeed.
func (n *node) post(t *testing.T, path, body string) {
	t.Helper()
	response, err := http.Post(n.restURL+path, "application/json", strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		t.Fatalf("%s: %s", path, response.Status)
	}
}

// leaderOfKeys returns the name of the node that leads the group of all keys.
func (n *node) leaderOfKeys(t *testing.T) string {
	t.Helper()
	response, err := http.Get(n.restURL + "/v1/cluster/ring?namespace=consul")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	var location struct {
		Leader string `json:"leader"`
	}
	if err := json.NewDecoder(response.Body).Decode(&location); err != nil {
		t.Fatal(err)
	}
	return location.Leader
}

// await polls a condition.
func await(t *testing.T, limit time.Duration, condition string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(limit); !holds(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("not within %v: %s", limit, condition)
		}
	}
}
