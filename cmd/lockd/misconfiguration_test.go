package main

import (
	"io"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testca"
)

func TestOnlyAWrongConfigurationHasItsExitStatus(t *testing.T) {
	const wrong, mayPass = 78, cli.ExitFailed
	// A node that finds its cluster open leaves the store to the exit of the process, so it gets its own directory.
	used, open, file := t.TempDir(), t.TempDir(), writeFile(t, "no PEM")
	start(t, io.Discard, "--data-dir", used).Stop()
	start(t, io.Discard, "--data-dir", open).Stop()
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	ca := testca.New(t)
	peerFlags := func(r testca.Request) string {
		f := testca.WriteFiles(t, t.TempDir(), ca.Issue(r), ca)
		return "--peer-cert=" + f.Certificate + " --peer-key=" + f.Key + " --peer-ca=" + f.Authorities
	}
	nobody := proc.RefusingAddress(t)

	t.Setenv(configExitVariable, "78")
	for args, want := range map[string]int{
		"--nme=x":          wrong,
		"--groups=0":       wrong,
		"--config=" + file: wrong,
		"--tls-cert=/nonexistent --tls-key=" + file: wrong,
		"--tls-cert=" + file + " --tls-key=" + file: wrong,
		"--secure --client-ca=" + file:              wrong,
		"--audit-log=" + filepath.Join(file, "log"): wrong,
		"--data-dir=" + file:                        wrong,
		"--data-dir=" + open + " --secure":          wrong,
		"--data-dir=" + used + " --name=n2":         wrong,
		"--data-dir=" + used + " --join=" + nobody:  wrong,
		"--secure --join=" + nobody:                 wrong,
		"--listen=" + taken.Addr().String():         mayPass,

		peerFlags(testca.Request{DNSNames: []string{"n2"}}):                       wrong,
		peerFlags(testca.Request{DNSNames: []string{"n1"}, ValidIn: time.Minute}): mayPass,
	} {
		serve := []string{"serve", "--listen=127.0.0.1:0", "--peer-listen=127.0.0.1:0", "--data-dir", t.TempDir(),
			"--heartbeat=20ms", "--election=100ms"}
		if status, _, stderr := lockd(t, slices.Concat(serve, strings.Fields(args))...); status != want {
			t.Errorf("%s: status %d, want %d: %s", args, status, want, stderr)
		}
	}

	t.Setenv(configExitVariable, "0")
	status, _, stderr := lockd(t, "serve", "--groups=0")
	if status != cli.ExitUsage || !strings.Contains(stderr, configExitVariable) {
		t.Errorf("status %d: %s", status, stderr)
	}
}
