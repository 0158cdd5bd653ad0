package main

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"

	"lockd/internal/testing/noop"
	"lockd/internal/testing/proc"
)

// measuredServer is a cluster, or the no-op server.
type measuredServer struct {
	name       string
	addrs      []string // URLs, except for Redis
	processIDs []int
	cluster    *proc.Cluster        // nil for other services than lockd
	leaders    *leaderWatch         // of cluster
	etcdNodes  map[string]*etcdNode // by address
	isProfiled bool                 // the nodes are from buildWithProfiler
	java       *javaProcess         // a client of this cluster, if a measurement needs it

	// These are empty with --open. The secrets are tokens or passwords: that of the workers, and that for the set-up.
	ca                  *certificateAuthority
	caFile              string // for clients that take the CA as a file
	secret, adminSecret string
}

// startServers starts the servers for the measurements of one stage.
func startServers(h *harness, o options, todo []measurement) (all []measuredServer) {
	switch todo[0].stage() {
	case sizesStage:
		return startClusterSizes(h, o)
	case scaleStage:
		return startCappedClusters(h, o)
	}
	isNeeded := func(name string) bool {
		return slices.ContainsFunc(todo, func(m measurement) bool { return slices.Contains(m.servers, name) })
	}
	all = append(all, startCluster(h, o, lockdName, o.lockd))
	if slices.ContainsFunc(todo, measurement.isJava) {
		all[0].java = startJava(h, o.java, all[0])
	}
	if isNeeded(baselineName) && o.baseline != "" {
		all = append(all, startCluster(h, o, baselineName, o.baseline))
	}
	if isNeeded(etcdName) && o.etcd != "" {
		all = append(all, startEtcd(h, o))
	}
	if isNeeded(redisName) && o.redis != "" {
		all = append(all, startRedis(h, o))
	}
	if isNeeded(noopName) {
		all = append(all, startNoop(h, o))
	}
	return all
}

// startNoop starts the no-op server in this process, which does nothing else while
// "lockd bench" runs.
func startNoop(h *harness, o options) measuredServer {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	h.check(err)
	s := measuredServer{name: noopName, addrs: []string{o.ca.url(l.Addr().String())}, processIDs: []int{os.Getpid()}}
	server := &http.Server{Handler: noop.New()}
	h.Cleanup(func() { server.Close() })
	if o.ca == nil {
		go server.Serve(l)
		return s
	}
	files := o.ca.issue(h, h.TempDir(), "noop")
	s.caFile = files.ca
	go server.ServeTLS(l, files.certificate, files.key)
	return s
}

// harness implements proc.T, so that this command starts its nodes as the tests do. As in a test,
// only the main goroutine may report a fatal error, which cleans up and ends the command.
type harness struct {
	workDir     string
	interrupted <-chan struct{} // closed by Ctrl-C
	failed      bool
	cleanups    []func()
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

// start starts a server, which the cleanup kills, and returns its process id.
func (h *harness) start(cmd *exec.Cmd) int {
	h.check(cmd.Start())
	h.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
	})
	return cmd.Process.Pid
}

// run runs a program and returns its standard output. A failure ends the command.
func (h *harness) run(name string, args ...string) string {
	cmd := exec.Command(name, args...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	output, err := cmd.Output()
	if err != nil {
		h.Fatalf("%v: %v: %s", cmd, err, &stderr)
	}
	return strings.TrimSpace(string(output))
}

// remove runs a program of a cleanup. A failure is reported, but loses no results.
func (h *harness) remove(name string, args ...string) {
	cmd := exec.Command(name, args...)
	if output, err := cmd.CombinedOutput(); err != nil {
		h.Errorf("compare: %v: %v: %s", cmd, err, output)
	}
}

func (h *harness) Helper()                        {}
func (h *harness) Failed() bool                   { return h.failed }
func (h *harness) Cleanup(f func())               { h.cleanups = append(h.cleanups, f) }
func (h *harness) Logf(format string, a ...any)   { fmt.Fprintf(os.Stderr, format+"\n", a...) }
func (h *harness) Errorf(format string, a ...any) { h.failed = true; h.Logf(format, a...) }
func (h *harness) Fatal(a ...any)                 { h.Fatalf("%s", fmt.Sprint(a...)) }

// Fatalf prints its message last, because the cleanups of a failed run print the logs of the nodes.
func (h *harness) Fatalf(format string, a ...any) {
	message := fmt.Sprintf(format, a...)
	select {
	case <-h.interrupted:
		message = "interrupted"
	default:
		h.failed = true
	}
	h.cleanUp(0)
	h.Logf("compare: %s", message)
	os.Exit(1)
}

func (h *harness) TempDir() string {
	dir, err := os.MkdirTemp(h.workDir, "data-")
	h.check(err)
	return dir
}
