package clientcmd_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"lockd/client"
	"lockd/client/lockdtest"
	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/clitest"
)

// wantOutput runs a command, and matches its standard output followed by its standard error.
func wantOutput(t *testing.T, addr, command string, wantStatus int, pattern string) {
	t.Helper()
	status, stdout, stderr := lockd(t, append(strings.Fields(command), "--addr", addr)...)
	if status != wantStatus || !regexp.MustCompile(pattern).MatchString(stdout+stderr) {
		t.Errorf("lockd %s: status %d, want %d and %s:\n%s%s", command, status, wantStatus, pattern, stdout, stderr)
	}
}

func TestJobsRetireWaitsOutsideTheQueue(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	c := patientClient(node)
	monitored := client.Options{Metadata: map[string]string{"overdue_after": "26h"}}
	firstRun, err := c.LockWith(t.Context(), monitored, client.Permit("jobs/a", 2))
	if err != nil {
		t.Fatal(err)
	}
	wantOutput(t, node.Addr(), "jobs retire jobs/a -w 10ms", 75, "is not retired: .*try again when")
	whileWaiting := sync.OnceFunc(func() {
		secondRun, err := c.TryLock(t.Context(), client.Permit("jobs/a", 2))
		if err != nil {
			t.Fatalf("the wait keeps a run out: %v", err)
		}
		for _, l := range []*client.Lock{firstRun, secondRun} {
			if err := l.UnlockWithStatus(0, ""); err != nil {
				t.Fatal(err)
			}
		}
	})
	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	defer cancel()
	var stderr strings.Builder
	args := []string{"jobs", "retire", "jobs/a", "-w", "1h", "--addr", node.Addr()}
	command := clitest.Prepare(t, args...)
	if status := command(ctx, io.Discard, clitest.CancelOnWrite(&stderr, whileWaiting)); status != cli.ExitOK {
		t.Fatalf("status %d: %s", status, &stderr)
	}
	wantOutput(t, node.Addr(), "jobs", cli.ExitOK, `^no monitored jobs.*\n\nnot monitored:\n.*\njobs/a `)
}

func TestJobsClaimNothingUnconfirmed(t *testing.T) {
	t.Parallel()
	start := func(jobs http.HandlerFunc) string {
		mux := http.NewServeMux()
		mux.Handle("/v1/jobs", jobs)
		mux.HandleFunc("/v1/batch", http.NotFound)
		mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprint(w, `{"token":1,"lease":"`+fakeLease+`","expires_in_ms":60000,"ttl":"1m"}`)
		})
		node := httptest.NewServer(mux)
		t.Cleanup(node.Close)
		return node.URL
	}
	withoutRoute := start(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "a proxy lacks the route", http.StatusNotFound)
	})
	for _, command := range []string{"jobs", "jobs --output json", "jobs retire held"} {
		wantOutput(t, withoutRoute, command, cli.ExitFailed, "^lockd.*a proxy lacks the route")
	}
	unchanging := start(func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("after") == "" {
			fmt.Fprint(w, `{"jobs":[],"next":"more"}`)
			return
		}
		fmt.Fprint(w, `{"jobs":[{"namespace":"default","lock":"held","state":"overdue","monitored":true}]}`)
	})
	wantOutput(t, unchanging, "jobs", cli.ExitOK, "default/held +overdue")
	wantOutput(t, unchanging, "jobs retire held", cli.ExitFailed, "^lockd.*is still monitored")
}

func TestResetSaysThatItForgetsJobs(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	const reset = "cluster groups reset 1 --lost n2"
	wantOutput(t, node.Addr(), reset, cli.ExitUsage, "forgets the group's jobs")
	wantOutput(t, node.Addr(), reset+" --accept-data-loss", cli.ExitFailed, "forgets the group's jobs")
}

func TestJobsWarnOfAnEvictionForADay(t *testing.T) {
	t.Parallel()
	for age, want := range map[time.Duration]string{
		23 * time.Hour: `forgot monitored jobs .* 23h(\d+m)? ago`,
		25 * time.Hour: `^no monitored jobs, among those that you may read; .* is in trouble\n$`,
	} {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, `{"jobs":[],"last_evicted_at":%q}`, time.Now().Add(-age).Format(time.RFC3339))
		}))
		t.Cleanup(node.Close)
		wantOutput(t, node.URL, "jobs", cli.ExitOK, want)
		wantOutput(t, node.URL, "jobs --output json", cli.ExitOK, "last_evicted_at")
	}
}

func TestJobsFlagPointsToMetadata(t *testing.T) {
	_, _, stderr := lockd(t, "acquire", "--overdue-after", "26h", "a")
	if !strings.Contains(stderr, "write --meta overdue_after=TIME; a freeze needs neither") {
		t.Errorf("got %q", stderr)
	}
}
