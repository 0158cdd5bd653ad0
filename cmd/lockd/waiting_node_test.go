package main

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testca"
)

func TestCommandsSayWhyTheLocalNodeWaits(t *testing.T) {
	const reason = `create-until is not set. If all nodes have lost their data, restore a backup: run "lockd restore"`
	ca := testca.NewCA(t, testca.CARequest{Name: "lockd"})
	caFile := quoteYAML(writeFile(t, testca.PEM(ca)+ca.KeyPEM(t)))
	n := newDeclaredNode(t, "secure: true\npeer-listen: 127.0.0.1:0\ngroups: 1\n"+
		"peer-ca: "+caFile+"\npeer-ca-key: "+caFile+"\n")
	n.start()
	n.awaitHealth(reason)

	const withoutRetries = "the node on this machine serves no requests"
	// On a stalled machine, a command misses the first response, and retries until its time limit.
	wantReason := func(args ...string) {
		t.Helper()
		proc.Eventually(t, proc.Patience, "lockd "+strings.Join(args, " ")+" says why", func() bool {
			status, _, stderr := lockd(t, args...)
			t.Log(args, stderr)
			return status != cli.ExitOK && strings.Contains(stderr, reason) && strings.Contains(stderr, withoutRetries)
		})
	}
	wantReason("access", "list", "--data-dir", n.config.DataDir)
	t.Setenv("LOCKD_DATA_DIR", n.config.DataDir)
	wantReason("cluster", "status") // only the admin socket responds: the port is not the default
	t.Setenv("LOCKD_ADDR", n.config.Addrs.Listen)
	wantReason("cluster", "status")

	// lockd run retries for as long as it may wait. It needs a process of its own, because it executes itself again.
	proc.Eventually(t, proc.Patience, "lockd run says why", func() bool {
		run := exec.CommandContext(t.Context(), os.Args[0], "run", "--wait", "2s", "jobs/nightly", "--", "true")
		run.Env = append(os.Environ(), runMainVariable+"=1")
		output, err := run.CombinedOutput()
		t.Log(string(output))
		return err != nil && strings.Contains(string(output), reason)
	})
}
