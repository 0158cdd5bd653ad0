package main

import (
	"os"
	"strings"
	"testing"

	"lockd/client/lockdtest"
	"lockd/cmd/lockd/cli"
	"lockd/internal/access"
)

// A flag that would have changed somebody's access is refused before any request. Others only cause a warning.
func TestUnusedFlags(t *testing.T) {
	w := newFlagWalk(t)
	t.Setenv("LOCKD_LISTEN", w.server.Listener.Addr().String())
	const refused, warned = "would have no effect", "has no effect"
	for line, want := range map[string]string{
		"access allow a read --ttl=1h":                     "--ttl " + refused,
		"access token a read --uses=1":                     "--uses " + refused,
		"access revoke 1 --grace=1h":                       "--grace " + refused,
		"access list --data-dir=lockd-data --token-file=t": "--token-file " + refused,
		"access enable --yes --addr=n1.invalid:8080":       "--addr " + refused,
		"status --cacert=ca.pem --addr=http://n1.invalid":  "--cacert " + refused,
		"status --client-cert=c.pem --client-key=c.key":    "--client-cert " + refused,
		"access enable --yes --data-dir=":                  "--data-dir " + refused,
		"leases --owner=":                                  "--owner " + warned,
		"access list --ttl=1h":                             "--ttl " + warned,
		"access token a read --yes":                        "--yes " + warned,
		"access recover --token-file=t":                    "--token-file " + warned,
		"cluster drain n1 --dry-run --wait=false":          "--wait " + warned,
		"cluster backup - --output=json":                   "--output " + warned,
		"status a --limit=3":                               "--limit " + warned,
		"keepalive --print-lease --output=json":            "--print-lease " + warned,
		"health --groups=2":                                "--groups " + warned,
	} {
		status, _, stderr := lockd(t, strings.Fields(line)...)
		if err := os.RemoveAll("lockd-data/admin.token"); err != nil { // recover has written an empty one
			t.Fatal(err)
		}
		wasSent := len(w.takeRequests()) > 0
		isRefused := strings.HasSuffix(want, refused)
		if !strings.Contains(stderr, want) || (status == cli.ExitUsage) != isRefused || wasSent == isRefused {
			t.Errorf("lockd %s: status %d, sent a request: %v, want %q in\n%s", line, status, wasSent, want, stderr)
		}
	}
}

func TestRestoreDoesNotIgnoreSettings(t *testing.T) {
	t.Chdir(t.TempDir())
	if status, _, stderr := lockd(t, "cluster", "backup", "b.zip", "--addr", lockdtest.Start(t).Addr()); status != cli.ExitOK {
		t.Fatal(stderr)
	}
	status, _, stderr := lockd(t, "restore", "--from=b.zip", "--data-dir=new", "--secure")
	if _, err := os.Stat("new"); status != cli.ExitUsage || !strings.Contains(stderr, "open cluster") || err == nil {
		t.Errorf("--secure with the backup of an open cluster: status %d, directory: %v\n%s", status, err, stderr)
	}
	status, _, stderr = lockd(t, "restore", "--from=b.zip", "--data-dir=new", "--audit-log=a.log")
	if status != cli.ExitOK || !strings.Contains(stderr, "--audit-log has no effect") {
		t.Errorf("--audit-log: status %d\n%s", status, stderr)
	}
}

func TestUnusedSettingsOfANode(t *testing.T) {
	invitation := access.NewInvitation([32]byte{1}, [access.InvitationRandomBytes]byte{2})
	for line, want := range map[string]string{
		"--invitation=" + invitation:                       "--invitation",
		"--join=127.0.0.1:7081 --groups=2":                 "--groups",
		"--join=127.0.0.1:7081 --invitation=" + invitation: "",
		"--groups=2": "",
	} {
		c, err := loadConfig(strings.Fields(line), nil)
		if err != nil {
			t.Fatal(err)
		}
		if got, _, _ := strings.Cut(strings.Join(c.warnings, ""), " has no effect"); got != want {
			t.Errorf("%s: the warnings are %q, want one of %q", line, c.warnings, want)
		}
	}
}

func TestNodeCommandsDropNoRepeatedFlagSilently(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, line := range []string{
		"serve --cluster=n2=b:1 --cluster=n3=c:1", "serve --config=a --config=b",
		"restore --from=a --from=b", "restore --config=a --config=b",
	} {
		if _, _, stderr := lockd(t, strings.Fields(line)...); !strings.Contains(stderr, "only the last one counts") {
			t.Errorf("lockd %s: %s", line, stderr)
		}
	}
	var r restoreOptions
	for _, token := range []string{"9", "7"} {
		if err := r.setLastToken(token); err != nil || *r.LastToken != 9 {
			t.Errorf("after --last-token %s: %d, %v; want the highest", token, *r.LastToken, err)
		}
	}
}
