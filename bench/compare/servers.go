package main

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"strings"

	"lockd/internal/testing/noop"
	"lockd/internal/testing/proc"
)

// measuredServer is a cluster, or the no-op server.
type measuredServer struct {
	name       string
	addrs      []string
	processIDs []int
}

// startServers starts the servers that are measured beside each other.
func startServers(h *harness, o options) []measuredServer {
	all := []measuredServer{startNoop(h), startCluster(h, o.nodes)}
	if o.etcd != "" {
		all = append(all, startEtcd(h, o.etcd, o.nodes))
	}
	return all
}

// startNoop starts the no-op server in this process, which does nothing else while
// "lockd bench" runs.
func startNoop(h *harness) measuredServer {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	h.check(err)
	server := &http.Server{Handler: noop.New()}
	go server.Serve(l)
	h.Cleanup(func() { server.Close() })
	return measuredServer{noopName, []string{l.Addr().String()}, []int{os.Getpid()}}
}

func startCluster(h *harness, nodes int, args ...string) measuredServer {
	s := measuredServer{name: lockdName}
	for _, n := range proc.StartCluster(h, proc.Options{NodeCount: nodes, NodeArgs: args}).Nodes {
		s.addrs = append(s.addrs, strings.TrimPrefix(n.URL, "http://"))
		s.processIDs = append(s.processIDs, n.ProcessID())
	}
	return s
}

// harness implements proc.T, so that this command starts its nodes as the tests do. As in a test,
// only the main goroutine may report a fatal error, which cleans up and ends the command.
type harness struct {
	workDir  string
	failed   bool
	cleanups []func()
}

// cleanUp runs the cleanups in reverse order, until only the first kept ones are left.
func (h *harness) cleanUp(kept int) {
	for len(h.cleanups) > kept {
		last := h.cleanups[len(h.cleanups)-1]
		h.cleanups = h.cleanups[:len(h.cleanups)-1]
		last()
	}
}

// check ends the command if err is not nil.
func (h *harness) check(err error) {
	if err != nil {
		h.Fatal(err)
	}
}

func (h *harness) Helper()                        {}
func (h *harness) Failed() bool                   { return h.failed }
func (h *harness) Cleanup(f func())               { h.cleanups = append(h.cleanups, f) }
func (h *harness) Logf(format string, a ...any)   { fmt.Fprintf(os.Stderr, format+"\n", a...) }
func (h *harness) Errorf(format string, a ...any) { h.failed = true; h.Logf(format, a...) }
func (h *harness) Fatal(a ...any)                 { h.Fatalf("%s", fmt.Sprint(a...)) }
func (h *harness) Fatalf(format string, a ...any) {
	h.Errorf("compare: "+format, a...)
	h.cleanUp(0)
	os.Exit(1)
}

func (h *harness) TempDir() string {
	dir, err := os.MkdirTemp(h.workDir, "data-")
	h.check(err)
	return dir
}
