package main

import (
	"context"
	"crypto/tls"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"lockd/cmd/lockd/cli"
	"lockd/internal/pki"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testenv"
)

// declaredNode is a node in this process that has all its settings in a file.
type declaredNode struct {
	t        *testing.T
	file     string
	settings string
	config   Config
	stop     func()
}

func newDeclaredNode(t *testing.T, settings string) *declaredNode {
	t.Helper()
	dir := testenv.ShortTempDir(t) // the path of the admin socket is limited
	n := &declaredNode{t: t, file: filepath.Join(dir, "lockd.yaml"), stop: func() {}}
	dataDir := quoteYAML(filepath.Join(dir, "data"))
	n.settings = settings + "listen: " + proc.FreeAddress(t) + "\ndata-dir: " + dataDir + "\n"
	n.configure("")
	var err error
	if n.config, err = loadConfig([]string{"--config", n.file}, nil); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.stop() })
	return n
}

// configure writes the file with additional settings.
func (n *declaredNode) configure(more string) {
	n.t.Helper()
	if err := os.WriteFile(n.file, []byte(n.settings+more), 0o600); err != nil {
		n.t.Fatal(err)
	}
}

// start starts the node, or restarts it.
func (n *declaredNode) start() {
	n.stop()
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		status := cli.Run(ctx, program(), []string{"serve", "--config", n.file}, io.Discard, n.t.Output())
		if status != cli.ExitOK {
			n.t.Errorf("%s has exited with status %d", n.config.Name, status)
		}
	})
	n.stop = func() {
		cancel()
		running.Wait()
	}
}

// awaitHealth waits until lockd health says a text, or "ready".
func (n *declaredNode) awaitHealth(text string) {
	n.t.Helper()
	proc.Eventually(n.t, 3*proc.Patience, "lockd health of "+n.config.Name+" says "+text, func() bool {
		err := checkHealth(n.t.Context(), n.config, io.Discard, io.Discard)
		if err == nil {
			return text == "ready"
		}
		return text != "ready" && strings.Contains(err.Error(), text)
	})
}

// The node has the built-in CA, which exists only once there is a cluster.
func TestR51SingleNodeWaitsUntilInitPermitsItsCluster(t *testing.T) {
	t.Parallel()
	n := newDeclaredNode(t, "secure: true\npeer-listen: 127.0.0.1:0\ngroups: 1\n"+
		"access-file: "+quoteYAML(writeFile(t, "allow: {}\n"))+"\n")
	n.start()
	n.awaitHealth(`restore a backup: run "lockd restore" on n1. For a new cluster, stop all programs`)
	probe := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
	defer probe.CloseIdleConnections()
	proc.Eventually(t, proc.Patience, "the waiting node passes its probe of life", func() bool {
		response, err := probe.Get("https://" + n.config.Addrs.Listen + "/healthz")
		return err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK
	})
	if err := n.config.permitCreation(); err != nil {
		t.Fatal(err)
	}
	n.awaitHealth("ready")

	if err := n.config.withdrawPermission(); err != nil {
		t.Fatal(err)
	}
	n.start()
	n.awaitHealth("ready")
}

// Kubernetes replaces the files of a ConfigMap by changing a link to their directory.
func TestR51PermissionFollowsTheConfigurationFile(t *testing.T) {
	dir := t.TempDir()
	file, current := filepath.Join(dir, "lockd.yaml"), filepath.Join(dir, "..data")
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	publish := func(text string) {
		version := t.TempDir()
		must(os.WriteFile(filepath.Join(version, "lockd.yaml"), []byte(text), 0o600))
		must(os.Symlink(version, current+"_tmp"))
		must(os.Rename(current+"_tmp", current))
	}
	publish("create-until: 2026-01-08\n")
	must(os.Symlink(filepath.Join("..data", "lockd.yaml"), file))

	r := &nodeRun{config: Config{AccessFile: "access.yaml", DataDir: dir, permissionFile: file}}
	defer r.background.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ctx, reload := pki.WithReload(ctx)
	permission, err := r.followPermission(ctx)
	must(err)
	if got := permission().String(); got != "2026-01-09T00:00:00Z" {
		t.Errorf("an unquoted date permits until %s", got)
	}
	until := time.Date(2026, 2, 1, 17, 0, 0, 0, time.UTC)
	for _, step := range []struct {
		text string
		want time.Time
	}{
		{"\ufeffcreate-until: 2026-02-01T17:00:00Z # an hour from now\r\n", until},
		{"create-until:\n", time.Time{}},
		{"create-until: \"2026-02-01 18:00:00+01:00\"\n", until},
		{"zone: a\n", time.Time{}},
	} {
		publish(step.text)
		reload()
		proc.Eventually(t, proc.Patience, "the node follows "+step.text, func() bool {
			return permission().Until.Equal(step.want)
		})
	}
}

func TestFlagOrVariableOverridesTheFilesPermission(t *testing.T) {
	file := writeFile(t, "create-until: 2027-01-08\n")
	for _, tt := range []struct {
		args, environ []string
		want          string
	}{
		{[]string{"--config", file}, []string{"LOCKD_NAME=lockd-0", "LOCKD_CREATE_UNTIL="}, file},
		{nil, []string{"LOCKD_CONFIG=" + file}, file},
		{[]string{"--config", file}, []string{"LOCKD_CREATE_UNTIL=2027-01-07"}, ""},
		{[]string{"--config", file, "--create-until="}, nil, ""},
		{[]string{"--config", os.DevNull}, nil, ""},
		{nil, nil, ""},
	} {
		flags := pflag.NewFlagSet("", pflag.ContinueOnError)
		new(Config).bindFlags(flags)
		if err := flags.Parse(tt.args); err != nil {
			t.Fatal(err)
		}
		if got, err := findPermissionFile(flags, tt.environ); got != tt.want || err != nil {
			t.Errorf("%v %v: got %q and %v, want %q", tt.environ, tt.args, got, err, tt.want)
		}
	}
	_, err := loadConfig([]string{"--config", writeFile(t, "zone: a\ncreate-until: 1h\n")}, nil)
	if err == nil || !strings.Contains(err.Error(), `line 2: create-until: "1h" is neither a time`) {
		t.Errorf("a duration gets %v", err)
	}
}
