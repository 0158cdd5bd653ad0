package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/rs/zerolog"

	"lockd/api"
	"lockd/cmd/lockd/cli"
	"lockd/consensus/storage"
	"lockd/internal/testing/clitest"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testenv"
	"lockd/lease"
)

func TestNodeKeepsItsLocksOverARestart(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "data")
	node := start(t, io.Discard, "--data-dir", dir)
	status, grant := node.Acquire(t, `{"ttl":"5m"}`)
	if status != http.StatusOK {
		t.Fatalf("status %d: %v", status, grant)
	}
	if status := node.Stop(); status != cli.ExitOK {
		t.Fatalf("exit status %d", status)
	}

	node = start(t, io.Discard, "--data-dir", dir)
	if status, answer := node.Acquire(t, `{}`); status != http.StatusConflict {
		t.Errorf("a second acquire was granted: %v", answer)
	}
	status, again := node.Acquire(t, `{"lease":"`+grant["lease"].(string)+`"}`)
	if status != http.StatusOK || again["token"] != grant["token"] {
		t.Errorf("status %d: %v, granted before: %v", status, again, grant)
	}
	if status := node.Stop(); status != cli.ExitOK {
		t.Errorf("exit status %d", status)
	}
}

// listenAsSystemd returns a function that waits for the next notification of a node.
func listenAsSystemd(t *testing.T) (next func() string) {
	socket := filepath.Join(testenv.ShortTempDir(t), "notify")
	manager, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { manager.Close() })
	t.Setenv("NOTIFY_SOCKET", socket)
	return func() string {
		message := make([]byte, 64)
		n, err := manager.Read(message)
		if err != nil {
			return err.Error()
		}
		return string(message[:n])
	}
}

func TestFirstNodeWritesItsFilesBeforeItIsReady(t *testing.T) {
	next, dir := listenAsSystemd(t), t.TempDir()
	checkFiles := func(moment string) {
		for _, name := range []string{"ca.pem", "admin.token"} {
			if _, err := os.Stat(filepath.Join(dir, name)); err != nil {
				t.Errorf("after %s: %v", moment, err)
			}
		}
	}
	var systemd sync.WaitGroup
	systemd.Go(func() { checkFiles(next()) })
	node := start(t, io.Discard, "--data-dir", dir, "--secure")
	defer node.Stop()
	checkFiles("the example request")
	systemd.Wait()
}

func TestNodeTellsSystemdItsState(t *testing.T) {
	next := listenAsSystemd(t)
	node := start(t, io.Discard, "--data-dir", t.TempDir())
	if got := next(); got != "READY=1" {
		t.Errorf("a node that serves says %q", got)
	}
	node.Stop()
	if got := next(); got != "STOPPING=1" {
		t.Errorf("a node that stops says %q", got)
	}
}

// A node that cannot join stops at the first signal, like any other.
func TestNodeThatCannotJoinStops(t *testing.T) {
	t.Parallel()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	dead := proc.RefusingAddress(t)
	read, logs := io.Pipe()
	status := make(chan int, 1)
	go func() {
		status <- cli.Run(ctx, program(), withCommand([]string{"serve", "--name=n4", "--listen=127.0.0.1:0", "--peer-listen=127.0.0.1:0", "--data-dir", t.TempDir(), "--join", dead, "--log-format=json"}), io.Discard, logs)
		logs.Close()
	}()
	for lines := bufio.NewScanner(read); lines.Scan(); {
		if strings.Contains(lines.Text(), "cannot join yet") {
			stop()
		}
	}
	if got := <-status; got != cli.ExitOK {
		t.Errorf("exit status %d", got)
	}
}

// metricsPage returns GET /metrics.
func metricsPage(t *testing.T, node *clitest.Node) string {
	t.Helper()
	resp, err := http.Get(node.URL + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	page, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(page)
}

func TestNodeShowsItsMetrics(t *testing.T) {
	dir := t.TempDir()
	node := start(t, io.Discard, "--data-dir", dir, "--metrics-namespaces", "jobs")
	defer func() { node.Stop() }()
	status, answer := node.Acquire(t, `{}`)
	if status != http.StatusOK {
		t.Fatalf("status %d: %v", status, answer)
	}
	lease := answer["lease"].(string)
	for _, path := range []string{"/v1/leases/keepalive", "/v1/namespaces/jobs/locks/nightly/release"} {
		body := `{"lease":"` + lease + `"}`
		if path == "/v1/leases/keepalive" {
			body = `{"leases":["` + lease + `"]}`
		}
		resp, err := http.Post(node.URL+path, "", strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
	}
	page := metricsPage(t, node)
	for _, line := range []string{
		`lockd_node_info{node="n1"} 1`, `lockd_acquires_total{namespace="jobs",outcome="granted"} 1`, `lockd_group_leading{group="4"} 1`,
		`lockd_ring_epoch 1`, `lockd_http_requests_total{code="200",method="POST",`, `lockd_fsync_duration_seconds_count`, `go_goroutines`,
		`lockd_keepalives_total{outcome="renewed"} 1`, `lockd_releases_total{namespace="jobs",reason="released"} 1`, `lockd_hold_duration_seconds_count{namespace="jobs"} 1`,
		`lockd_last_backup_timestamp_seconds 0`, `lockd_store_free_bytes `,
	} {
		if !strings.Contains(page, "\n"+line) {
			t.Errorf("no %s", line)
		}
	}
	if strings.Contains(page, "lockd_store_free_bytes NaN") {
		t.Error("the free bytes are unknown")
	}
}

func TestTimeOfTheLastBackupOutlivesTheProcess(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	node := start(t, io.Discard, "--data-dir", dir)
	defer func() { node.Stop() }()
	before := time.Now().Truncate(time.Second)
	resp, err := http.Get(node.URL + "/v1/cluster/backup")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if _, err := io.Copy(io.Discard, resp.Body); err != nil {
		t.Fatal(err)
	}
	node.Stop()
	node = start(t, io.Discard, "--data-dir", dir)
	_, line, _ := strings.Cut(metricsPage(t, node), "\nlockd_last_backup_timestamp_seconds ")
	value, _, _ := strings.Cut(line, "\n")
	if at, err := strconv.ParseFloat(value, 64); err != nil || at < float64(before.Unix()) || at > float64(time.Now().Unix()+1) {
		t.Errorf("the last backup was at %q, %v; want a time since %v", value, err, before.Unix())
	}
}

// Consul's API has a listener of its own, with the protections of the REST API.
func TestNodeServesClientsOfConsul(t *testing.T) {
	addr := proc.FreeAddress(t)
	node := start(t, io.Discard, "--data-dir", t.TempDir(), "--consul-listen", addr)
	for host, want := range map[string]int{addr: http.StatusOK, "page.example": http.StatusForbidden} {
		r, err := http.NewRequest(http.MethodPut, "http://"+addr+"/v1/session/create", strings.NewReader(`{"TTL":"1h"}`))
		if err != nil {
			t.Fatal(err)
		}
		r.Host = host
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != want {
			t.Errorf("Host %s: %s", host, resp.Status)
		}
	}
	if resp, err := http.Get(node.URL + "/v1/agent/self"); err != nil || resp.StatusCode != http.StatusNotFound {
		t.Errorf("the REST listener serves Consul's API: %v, %v", resp, err)
	}
	if status := node.Stop(); status != cli.ExitOK {
		t.Errorf("exit status %d", status)
	}
}

// A backup and a process that may not join are in the audit log.
func TestNodeWritesItsAuditLog(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "audit.json")
	node := start(t, io.Discard, "--data-dir", t.TempDir(), "--audit-log", file)
	// The command reads the whole archive. A download that stops after the status may be recorded as interrupted.
	archive := filepath.Join(t.TempDir(), "backup.zip")
	if status, _, stderr := lockd(t, "cluster", "backup", "--addr", node.URL, archive); status != cli.ExitOK {
		t.Fatalf("the backup ended with %d: %s", status, stderr)
	}
	resp, err := http.Get(node.URL + "/v1/cluster")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	var cluster api.Cluster
	if err := json.NewDecoder(resp.Body).Decode(&cluster); err != nil {
		t.Fatal(err)
	}
	if status, _, stderr := lockd(t, "serve", "--listen=127.0.0.1:0", "--peer-listen=127.0.0.1:0", "--data-dir", t.TempDir(), "--join", cluster.Nodes[0].PeerListen); status != cli.ExitFailed {
		t.Errorf("another node n1 ended with %d: %s", status, stderr)
	}
	if status := node.Stop(); status != cli.ExitOK {
		t.Errorf("exit status %d", status)
	}
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{`"action":"backup"}`, `"action":"backup","outcome":"done"}`, `"action":"connect","outcome":"refused","reason":"join: the cluster has a node`} {
		if !strings.Contains(string(text), want) {
			t.Errorf("no %s in\n%s", want, text)
		}
	}
}

func TestNodeShowsItsCluster(t *testing.T) {
	node := start(t, io.Discard, "--data-dir", t.TempDir())
	defer node.Stop()
	t.Setenv("LOCKD_ADDR", node.URL)
	status, stdout, stderr := lockd(t, "cluster", "status")
	if status != cli.ExitOK || !strings.Contains(stdout, "\n0 (system)  n1 ") || !strings.Contains(stdout, "\n4           n1 ") {
		t.Errorf("status %d\n%s%s", status, stdout, stderr)
	}
}

func TestServeErrorsSayWhatToDo(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	data := filepath.Join(t.TempDir(), "data")
	node := start(t, io.Discard, "--data-dir", data)
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	refused := func(name, want string, args ...string) {
		t.Run(name, func(t *testing.T) {
			args := append([]string{"serve", "--listen=127.0.0.1:0", "--peer-listen=127.0.0.1:0"}, args...)
			if status, stdout, stderr := lockd(t, args...); status != cli.ExitFailed || stdout != "" || !strings.Contains(stderr, want) {
				t.Errorf("status %d, %q, %q", status, stdout, stderr)
			}
		})
	}
	refused("a port that is taken", "set another address with --listen", "--listen", taken.Addr().String())
	refused("a peer port that is taken", "set another address with --peer-listen", "--peer-listen", taken.Addr().String())
	refused("a port for Consul that is taken", "set another address with --consul-listen", "--consul-listen", taken.Addr().String())
	refused("a directory in use", "in use by another lockd", "--data-dir", data)
	refused("a file as the directory", file, "--data-dir", file)
	refused("an audit log in no directory", "audit-log: open "+file, "--audit-log", filepath.Join(file, "audit.json"))
	node.Stop()
	refused("another node's data", "start the node under its own name", "--data-dir", data, "--name", "n2")
	writeNewerFormat(t, data)
	refused("a newer version's data", "start lockd v9.9.9, or a newer one", "--data-dir", data)
}

// writeNewerFormat marks a data directory as written by a newer version.
func writeNewerFormat(t *testing.T, dir string) {
	store, err := storage.OpenPebble(storage.PebbleConfig{FS: vfs.Default, Dir: dir, NewestFormat: lease.Format + 1})
	if err != nil {
		t.Fatal(err)
	}
	if err := storage.SetDataFormat(store, storage.DataFormat{FormatNumber: lease.Format + 1, SetByVersion: "v9.9.9"}); err != nil {
		t.Fatal(err)
	}
	if err := store.Close(); err != nil {
		t.Fatal(err)
	}
}

// stuck is a writer that blocks until it is released.
type stuck struct{ released chan struct{} }

func (s stuck) Write(b []byte) (int, error) {
	<-s.released
	return len(b), nil
}

// A node must work even if its stdout and stderr are blocked pipes.
func TestNodeWorksWithABlockedOutput(t *testing.T) {
	t.Parallel()
	blocked := stuck{make(chan struct{})}
	defer close(blocked.released)
	node := start(t, blocked, "--data-dir", t.TempDir(), "--log-level=debug")
	if status, answer := node.Acquire(t, `{}`); status != http.StatusOK {
		t.Errorf("status %d: %v", status, answer)
	}
	if status := node.Stop(); status != cli.ExitOK {
		t.Errorf("exit status %d", status)
	}

	// An error message on a blocked stderr must not block the process.
	if status := cli.Run(t.Context(), program(), withCommand([]string{"serve", "--groups=0"}), new(bytes.Buffer), blocked); status != cli.ExitUsage {
		t.Errorf("exit status %d", status)
	}
}

func TestRunWithTimeoutDoesNotWaitForAHungFunction(t *testing.T) {
	hung := make(chan struct{})
	defer close(hung)
	if err := runWithTimeout(0, func(context.Context) error { <-hung; return nil }); err == nil {
		t.Error("it ended")
	}
}

func TestNodeOutsideLinuxIsForDevelopment(t *testing.T) {
	for system, wantsWarning := range map[string]bool{"linux": false, "darwin": true, "windows": true} {
		var log strings.Builder
		warnOutsideLinux(system, zerolog.New(&log))
		if strings.Contains(log.String(), "for development") != wantsWarning {
			t.Errorf("%s: the log is %q", system, &log)
		}
	}
}
