//go:build slow

package main

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"lockd/cmd/lockd/cli"
	"lockd/consensus/storage"
	"lockd/internal/testing/clitest"
	"lockd/internal/testing/proc"
	"lockd/lease"
)

// After a restore with --keep-leases, the holder of a lock continues to hold it, and all later
// tokens are greater than any token that was granted after the backup (S2).
func TestBackupAndRestore(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	node := start(t, io.Discard, "--data-dir", filepath.Join(dir, "old"))
	_, grant := node.Acquire(t, `{"ttl":"5m"}`)
	file := filepath.Join(dir, "backup.zip")
	var stdout, stderr bytes.Buffer
	command := func(args ...string) int {
		stdout.Reset()
		stderr.Reset()
		return cli.Run(t.Context(), program(), withCommand(args), &stdout, &stderr)
	}
	if status := command("cluster", "backup", file, "--addr", node.URL); status != cli.ExitOK {
		t.Fatalf("backup: %d, %s", status, &stderr)
	}
	if status := command("cluster", "backup", file, "--addr", node.URL); status != cli.ExitFailed || !strings.Contains(stderr.String(), "exists already") {
		t.Errorf("a backup was written over another: %d, %s", status, &stderr)
	}
	node.Stop()

	data := filepath.Join(dir, "new")
	restore := func(from string) int {
		return command("restore", "--from", from, "--data-dir", data, "--closed-for=1s", "--keep-leases",
			"--grace=1h", "--groups=2", "--heartbeat=20ms", "--election=100ms")
	}
	if status := restore(file); status != cli.ExitOK || !strings.Contains(stdout.String(), " 1 leases with 1 locks") || !strings.Contains(stdout.String(), "accepts the earlier one for 1h0m0s") || !strings.Contains(stdout.String(), "No lock is granted for the first 1s") {
		t.Fatalf("restore: %d, %s%s", status, &stdout, &stderr)
	}
	wantText(t, "restore", stdout.String(), "Change LOCKD_CLUSTER_ID")
	if status := restore(file); status != cli.ExitFailed || !strings.Contains(stderr.String(), "the data directory is not empty") {
		t.Errorf("a cluster was restored over another: %d, %s", status, &stderr)
	}
	node = start(t, io.Discard, "--data-dir", data)
	var status int
	var answer map[string]any
	proc.Eventually(t, time.Minute, "the end of the time without grants", func() bool {
		status, answer = node.Acquire(t, `{}`)
		return status != http.StatusServiceUnavailable
	})
	if status != http.StatusConflict {
		t.Errorf("S1: a second acquire was granted: %v", answer)
	}
	status, again := node.Acquire(t, `{"lease":"`+grant["lease"].(string)+`"}`)
	if status != http.StatusOK || again["token"] != grant["token"] {
		t.Errorf("%d: %v, granted before: %v", status, again, grant)
	}
	released, err := http.Post(node.URL+"/v1/namespaces/jobs/locks/nightly/release", "application/json", strings.NewReader(`{"lease":"`+grant["lease"].(string)+`"}`))
	if err != nil || released.StatusCode != http.StatusOK {
		t.Fatalf("release: %v, %v", released, err)
	}
	released.Body.Close()
	if _, next := node.Acquire(t, `{}`); next["token"].(float64) < 1<<40 {
		t.Errorf("S2: token %v after a restore", next["token"])
	}
	node.Stop()

	archive, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	data = filepath.Join(dir, "broken")
	for _, broken := range [][]byte{nil, archive[:len(archive)/2], bytes.Replace(archive, []byte("groups/3"), []byte("groups/7"), 2)} {
		if err := os.WriteFile(file, broken, 0o600); err != nil {
			t.Fatal(err)
		}
		if status := restore(file); status != cli.ExitFailed || !strings.Contains(stderr.String(), file) {
			t.Errorf("restored %d bytes of %d: %d, %s", len(broken), len(archive), status, &stderr)
		}
	}
}

// R26: a lease may have taken locks after the backup. Its holder is told that the lease is gone, also after a
// restart and after the restore of a later backup. With --keep-leases, the operator is warned.
func TestRestoreFencesLeases(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	command := func(args ...string) string {
		t.Helper()
		var stdout, stderr bytes.Buffer
		if status := cli.Run(t.Context(), program(), withCommand(args), &stdout, &stderr); status != cli.ExitOK {
			t.Fatalf("%v: %d, %s%s", args, status, &stdout, &stderr)
		}
		return stdout.String()
	}
	node := start(t, io.Discard, "--data-dir", filepath.Join(dir, "old"))
	_, grant := node.Acquire(t, `{"ttl":"5m"}`)
	secret := grant["lease"].(string)
	command("cluster", "backup", filepath.Join(dir, "old.zip"), "--addr", node.URL)
	node.Stop()

	for _, c := range []struct {
		name, from string
		flags      []string
		isFenced   bool
	}{
		{"open", "old", []string{"--closed-for=0"}, true},
		{"unfenced", "old", []string{"--closed-for=0", "--keep-leases"}, false},
		{"kept", "old", []string{"--closed-for=1s", "--keep-leases"}, false},
		{"closed", "old", []string{"--closed-for=1s"}, true},
		{"again", "closed", []string{"--closed-for=0", "--keep-leases"}, true},
	} {
		data := filepath.Join(dir, c.name)
		out := command(append([]string{"restore", "--from", filepath.Join(dir, c.from+".zip"), "--data-dir", data,
			"--groups=2", "--heartbeat=20ms", "--election=100ms"}, c.flags...)...)
		warns, tells := strings.Contains(out, "two holders"), strings.Contains(out, "neither be renewed nor acquire")
		if warns == c.isFenced || tells != c.isFenced {
			t.Errorf("%s: %s", c.name, out)
		}
		start(t, io.Discard, "--data-dir", data).Stop()
		node = start(t, io.Discard, "--data-dir", data)
		checkRestoredLease(t, node, secret, c.isFenced)
		command("cluster", "backup", data+".zip", "--addr", node.URL)
		node.Stop()
	}
}

// R26: a copy of a whole cluster looks complete, but lacks the locks that its leases acquired later.
func TestRestoreFencesTheLeasesOfCopies(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	path := func(name string) string { return filepath.Join(dir, name) }
	node := start(t, io.Discard, "--data-dir", path("old"))
	_, grant := node.Acquire(t, `{"ttl":"5m"}`)
	node.Stop()
	fromCopy := "--from-data-dir=" + path("old")

	requireTexts(t, mustRun(t, "restore", fromCopy, "--data-dir", path("kept"), "--keep-leases"),
		"restore again without --keep-leases")
	out := mustRun(t, "restore", fromCopy, "--data-dir", path("fenced"), "--closed-for=1s")
	requireTexts(t, out, "1 restored leases can neither be renewed nor acquire")
	node = start(t, io.Discard, "--data-dir", path("fenced"))
	checkRestoredLease(t, node, grant["lease"].(string), true)
	node.Stop()
}

// checkRestoredLease uses a restored lease that holds jobs/nightly in all ways that prove it alive.
func checkRestoredLease(t *testing.T, node *clitest.Node, secret string, isFenced bool) {
	t.Helper()
	var status int
	proc.Eventually(t, time.Minute, "the end of the time without grants", func() bool {
		status, _ = node.Acquire(t, `{}`)
		return status != http.StatusServiceUnavailable
	})
	if status != http.StatusConflict {
		t.Errorf("another client gets %d for the lock of the lease", status)
	}
	type object = map[string]any
	locks := []object{{"namespace": "left", "lock": "x"}, {"namespace": "right", "lock": "x"}}
	for _, request := range []struct {
		path string
		body object
	}{
		{"/v1/leases/" + secret + "/keepalive", object{}},
		{"/v1/leases/" + secret + "/keepalive", object{"ttl": "10m"}},
		{"/v1/namespaces/jobs/locks/nightly/acquire", object{"lease": secret}},
		{"/v1/multilock/acquire", object{"lease": secret, "locks": locks}},
	} {
		got := proc.PostJSON(node.URL, request.path, request.body)
		isGone := got.StatusCode == http.StatusNotFound && got.Body["code"] == "lease_not_found"
		if isFenced && !isGone || !isFenced && got.StatusCode != http.StatusOK {
			t.Errorf("%s with %v: %d, %v", request.path, request.body, got.StatusCode, got.Body)
		}
	}
	batch := proc.PostJSON(node.URL, "/v1/leases/keepalive", object{"leases": []string{secret}}).RequireStatus(t, 200)
	if result := batch.Body["results"].([]any)[0].(object); (result["code"] == "lease_not_found") != isFenced {
		t.Errorf("a batch of keepalives: %v", result)
	}
}

// S2: tokens grow over restores that follow each other immediately, from backups in any order and from a data
// directory. Tokens that are ahead of the clock need --last-token.
func TestTokensGrowOverRestores(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	path := func(name string) string { return filepath.Join(dir, name) }
	command := func(args ...string) (int, string) {
		var out bytes.Buffer
		return cli.Run(t.Context(), program(), withCommand(args), &out, &out), out.String()
	}
	restore := func(name string, flags ...string) (int, string) {
		args := []string{"restore", "--data-dir", path(name), "--groups=2", "--closed-for=1s"}
		return command(append(args, flags...)...)
	}
	var last float64
	serve := func(name string) {
		t.Helper()
		node := start(t, io.Discard, "--data-dir", path(name))
		defer node.Stop()
		if status, out := command("cluster", "backup", path(name+".zip"), "--addr", node.URL); status != cli.ExitOK {
			t.Fatal(out)
		}
		var grant map[string]any
		proc.Eventually(t, time.Minute, "a grant", func() (isGranted bool) {
			status, answer := node.Acquire(t, `{"ttl":"5m"}`)
			grant = answer
			return status == http.StatusOK
		})
		if grant["token"].(float64) <= last {
			t.Errorf("%s: token %.0f after %.0f", name, grant["token"], last)
		}
		last = grant["token"].(float64)
		release := map[string]any{"lease": grant["lease"]}
		proc.PostJSON(node.URL, "/v1/namespaces/jobs/locks/nightly/release", release).RequireStatus(t, http.StatusOK)
	}
	serve("first")
	for _, step := range [][]string{
		{"a", "--from", path("first.zip")},
		{"b", "--from", path("a.zip")},
		{"c", "--from", path("a.zip")},
		{"d", "--from-data-dir", path("b")},
		{"e", "--from", path("first.zip")},
	} {
		if status, out := restore(step[0], step[1:]...); status != cli.ExitOK || strings.Contains(out, "ahead") {
			t.Fatalf("%v: %s", step, out)
		}
		serve(step[0])
	}

	last = 8e15 // granted by a cluster that was restored under a clock in the future
	status, out := restore("ahead", "--from", path("first.zip"), "--last-token=8000000000000000")
	if status != cli.ExitOK || !strings.Contains(out, "ahead of the clock") {
		t.Fatal(out)
	}
	serve("ahead")
	for _, from := range []string{"--from=" + path("ahead.zip"), "--from-data-dir=" + path("ahead")} {
		if status, out := restore("refused", from); status != cli.ExitFailed || !strings.Contains(out, "--last-token") {
			t.Errorf("%s: %d, %s", from, status, out)
		}
	}
	if status, out := restore("refused", "--from", path("ahead.zip"), "--last-token=-1"); status != cli.ExitUsage {
		t.Errorf("a negative token: %d, %s", status, out)
	}
	if status, out := restore("refused", "--from", path("ahead.zip"), "--last-token=1"); status != cli.ExitOK {
		t.Fatalf("after a refusal: %s", out)
	}
	serve("refused")
}

// R26: the disk of the only node has lost the end of the log, and with it the second lock of a lease.
// The lease must not live on, because its holder would not notice that others get the lock.
func TestRestoreFromADamagedDirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	data, damaged := filepath.Join(dir, "data"), filepath.Join(dir, "damaged")
	node := start(t, io.Discard, "--data-dir", data)
	_, first := node.Acquire(t, `{"ttl":"5m"}`)
	node.Stop()
	if err := os.CopyFS(damaged, os.DirFS(data)); err != nil {
		t.Fatal(err)
	}
	node = start(t, io.Discard, "--data-dir", data)
	body := `{"lease":"` + first["lease"].(string) + `"}`
	second, err := http.Post(node.URL+"/v1/namespaces/jobs/locks/second/acquire", "application/json", strings.NewReader(body))
	if err != nil || second.StatusCode != http.StatusOK {
		t.Fatalf("%v, %v", second, err)
	}
	second.Body.Close()
	node.Stop()

	restore := func(from string) string {
		var stdout, stderr bytes.Buffer
		args := []string{"restore", "--from-data-dir", from, "--data-dir", filepath.Join(t.TempDir(), "new"), "--heartbeat=20ms", "--election=100ms"}
		if status := cli.Run(t.Context(), program(), withCommand(args), &stdout, &stderr); status != cli.ExitOK {
			t.Fatalf("restore: %d, %s%s", status, &stdout, &stderr)
		}
		return stdout.String()
	}
	if out := restore(data); strings.Contains(out, "No lease is restored") {
		t.Errorf("from a sound directory: %s", out)
	}
	acknowledged, err := os.ReadFile(filepath.Join(data, "acknowledged"))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(damaged, "acknowledged"), acknowledged, 0o600); err != nil {
		t.Fatal(err)
	}
	requireTexts(t, restore(damaged), "No lease is restored", "may also lack the longest TTL") // S1
}

// Of the data directories of a cluster without a majority, only those are read that can be of
// use, and the message names the fault of each other one.
func TestRestoreFromDataDirRefusals(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	data := func(name string) string { return filepath.Join(dir, name) }
	for _, name := range []string{"one", "other"} {
		node := start(t, io.Discard, "--data-dir", data(name))
		node.Acquire(t, `{"ttl":"5m"}`)
		node.Stop()
	}
	running := start(t, io.Discard, "--data-dir", data("running"))
	defer running.Stop()
	if err := os.Mkdir(data("empty"), 0o700); err != nil {
		t.Fatal(err)
	}
	store, err := openStore(data("newer"), zerolog.Nop(), func(err error) { t.Error(err) })
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(storage.SetDataFormat(store, storage.DataFormat{FormatNumber: lease.Format + 1, SetByVersion: "v99"}), store.Close()); err != nil {
		t.Fatal(err)
	}
	if store, err = openStore(data("unused"), zerolog.Nop(), func(err error) { t.Error(err) }); err != nil || store.Close() != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		from []string
		want string
	}{
		{[]string{"one", "other"}, "are of two clusters"},
		{[]string{"one", "running"}, "is in use by another lockd"},
		{[]string{"empty"}, "is not the data directory of a node"},
		{[]string{"missing"}, "is not the data directory of a node"},
		{[]string{"unused"}, "has no data of a cluster"},
		{[]string{"newer"}, "start lockd v99"},
	} {
		args := []string{"restore", "--data-dir", filepath.Join(t.TempDir(), "new"), "--heartbeat=20ms", "--election=100ms"}
		for _, name := range c.from {
			args = append(args, "--from-data-dir", data(name))
		}
		var stdout, stderr bytes.Buffer
		if status := cli.Run(t.Context(), program(), withCommand(args), &stdout, &stderr); status != cli.ExitFailed || !strings.Contains(stderr.String(), c.want) {
			t.Errorf("%v: %d, %s%s", c.from, status, &stdout, &stderr)
		}
	}
	if _, err := os.Stat(data("missing")); !os.IsNotExist(err) {
		t.Errorf("a missing directory was created: %v", err)
	}
	if files, err := os.ReadDir(data("empty")); err != nil || len(files) > 0 {
		t.Errorf("an empty directory has %v, %v", files, err)
	}
}
