package clientcmd_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"lockd/api"
	"lockd/client"
	"lockd/client/lockdtest"
	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/clitest"
	"lockd/internal/testing/proc"
)

func TestHistoryExplainsEachHold(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	run := func(command string) string {
		t.Helper()
		status, stdout, stderr := lockd(t, append(strings.Fields(command), "--addr", node.Addr())...)
		if status != cli.ExitOK || stderr != "" {
			t.Fatalf("lockd %s: status %d: %s", command, status, stderr)
		}
		return stdout
	}
	post := func(action string, body, response any) {
		t.Helper()
		r := client.Request{Method: http.MethodPost, Path: "/v1/namespaces/jobs/locks/nightly/" + action, Body: body}
		if err := patientClient(node).Do(t.Context(), r, response); err != nil {
			t.Fatal(err)
		}
	}
	acquire := func(owner string) (grant api.Grant) {
		post("acquire", map[string]string{"ttl": "1h", "owner": owner}, &grant)
		return grant
	}
	wantText(t, "an unknown lock", run("history jobs/nightly"), "jobs/nightly has no recorded history", "first second")

	post("release", map[string]any{"lease": acquire("ann").Lease, "exit_status": 3, "reason": "no disk"}, nil)
	unnamed := acquire("")
	wantText(t, "take", run("take jobs/nightly --now --reason hangs"),
		fmt.Sprintf("taken from the holder with token %d;", unnamed.Token))
	bob := acquire("bob")

	for command, want := range map[string]string{
		"history jobs/nightly": `^STARTED .*\n.* bob .* still held\n.* - .* taken away: hangs\n` +
			`.* ann .* failed with status 3: no disk\n$`,
		"status jobs/nightly": `\nbob .*\n\nlast holder .*first second.*\nSTARTED .*\n.* taken away: hangs\n$`,
	} {
		if got := run(command); !regexp.MustCompile(want).MatchString(got) {
			t.Errorf("lockd %s prints\n%s", command, got)
		}
	}
	// As in a minimum hold, the first TTL keeps the lease of a holder that has stopped renewing.
	post("keepalive", map[string]string{"lease": bob.Lease, "ttl": "1s"}, nil)
	proc.Eventually(t, proc.Patience, "the history presumes the holder dead", func() bool {
		return strings.Contains(run("history jobs/nightly"), "still held, but probably dead: silent for ")
	})

	var history api.LockHistory
	if err := json.Unmarshal([]byte(run("history jobs/nightly --output json")), &history); err != nil {
		t.Fatal(err)
	}
	if len(history.Holds) != 2 || history.Holds[0].Token != unnamed.Token || history.Holds[1].Reason != "no disk" {
		t.Errorf("the history is %+v", history)
	}
}

func TestWatchSaysThatAPlainNameIsANamespace(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	node.Take("default/nightly")
	for name, want := range map[string]string{
		"nightly":         `lockd watch: watching the namespace "nightly"; a lock of that name is default/nightly` + "\n",
		"default/nightly": "",
	} {
		ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
		var stderr strings.Builder
		args := []string{"watch", "--past", "--addr", node.Addr(), name}
		command := clitest.Prepare(t, args...)
		command(ctx, clitest.CancelOnWrite(io.Discard, cancel), clitest.CancelOnWrite(&stderr, cancel))
		cancel()
		if stderr.String() != want {
			t.Errorf("%s: %q, want %q", name, &stderr, want)
		}
	}
}
