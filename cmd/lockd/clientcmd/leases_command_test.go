package clientcmd_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"lockd/api"
	"lockd/cmd/lockd/cli"
)

// An operator finds what a dead host holds in several groups, and ends its leases.
func TestLeasesOfADeadHost(t *testing.T) {
	node := start(t, io.Discard, "--data-dir", filepath.Join(t.TempDir(), "data"), "--groups", "3")
	t.Cleanup(func() { node.Stop() })
	t.Setenv("LOCKD_ADDR", node.URL)
	run := func(want int, text string, args ...string) string {
		t.Helper()
		status, stdout, stderr := lockd(t, args...)
		if status != want || !strings.Contains(stdout+stderr, text) {
			t.Fatalf("%q: status %d, want %d and %q:\n%s%s", args, status, want, text, stdout, stderr)
		}
		return stdout
	}
	decode := func(to any, args ...string) {
		t.Helper()
		if err := json.Unmarshal([]byte(run(cli.ExitOK, "", append(args, "--output", "json")...)), to); err != nil {
			t.Fatal(err)
		}
	}
	var names []string
	for i := range 8 {
		names = append(names, fmt.Sprintf("team-%d/deploy", i))
	}
	run(cli.ExitOK, "no leases", "leases")
	var dead, alive api.Grant
	decode(&dead, append([]string{"acquire", "--owner", "ci@host-3", "--ttl", "1h"}, names...)...)
	decode(&alive, "acquire", "--owner", "ci@host-4", "--ttl", "1h", "jobs/a")

	// The owner on a lock counts too, also in another group than the lease's.
	for i := range 8 {
		body := fmt.Sprintf(`{"lease":%q,"owner":"step-%d"}`, alive.Lease, i)
		url := fmt.Sprintf("%s/v1/namespaces/team-%d/locks/step/acquire", node.URL, i)
		response, err := http.Post(url, "application/json", strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		run(cli.ExitOK, alive.LeaseID, "leases", "--owner", fmt.Sprint("step-", i))
	}

	var found []api.Lease
	decode(&found, "leases", "--owner", "host-3")
	if len(found) != 1 || found[0].LeaseID != dead.LeaseID || len(found[0].Locks) != len(names) {
		t.Fatalf("found %+v", found)
	}
	run(cli.ExitOK, "team-0/deploy and 7 more", "leases")
	run(cli.ExitOK, "team-7/deploy  exclusive", "leases", dead.LeaseID)
	run(cli.ExitUsage, "--owner", "leases", "host-3")
	run(cli.ExitUsage, "--reason", "leases", "end", dead.LeaseID)

	run(cli.ExitOK, `"ci@host-3"; others can have its 8 locks in 1h`, "leases", "end", dead.LeaseID, "--reason", "dead")
	for _, name := range names {
		var l api.LockState
		if decode(&l, "status", name); l.Held || l.ClosedForMillis == 0 {
			t.Errorf("%s is not closed: %+v", name, l)
		}
	}
	run(cli.ExitFailed, "lease", "leases", "end", dead.LeaseID, "--reason", "dead")

	run(cli.ExitOK, "its 9 locks now", "leases", "end", alive.Lease, "--reason", "off", "--now")
	for i := range 8 {
		run(cli.ExitOK, ": free", "status", fmt.Sprintf("team-%d/step", i))
	}
	run(cli.ExitOK, "no leases", "leases")
}
