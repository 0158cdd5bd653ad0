package lockdtest_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/client/lockdtest"
)

// A single lock is acquired in a batch, and would be released in one.
func TestReportReachesTheHistory(t *testing.T) {
	t.Parallel()
	c := patientClient(lockdtest.Start(t))
	for i, tt := range []struct {
		locks, status, wantStatus int
		hold                      time.Duration
		reason, wantReason        string
	}{
		{locks: 1},
		{locks: 1, status: -1, wantStatus: 255, reason: "a\xff\nb", wantReason: "a\ufffd b"},
		{locks: 30, status: 3, wantStatus: 3, reason: strings.Repeat("<", 1<<20), wantReason: strings.Repeat("<", 253) + "…"},
		{locks: 2, status: 4, wantStatus: 4, hold: time.Hour, reason: "disk full", wantReason: "disk full"},
	} {
		var wants []client.Want
		for j := range tt.locks {
			wants = append(wants, client.Exclusive(fmt.Sprintf("n%d/%d", j, i)))
		}
		l, err := c.LockWith(t.Context(), client.Options{Hold: tt.hold}, wants...)
		if err != nil {
			t.Fatal(err)
		}
		if err := l.UnlockWithStatus(tt.status, tt.reason); err != nil {
			t.Fatal(err)
		}
		for j := range wants {
			name := api.LockName{Namespace: fmt.Sprint("n", j), Lock: fmt.Sprint(i)}
			var history api.LockHistory
			if err := c.Do(t.Context(), client.Request{Lock: name, Path: "/history"}, &history); err != nil {
				t.Fatal(err)
			}
			holds := history.Holds
			if len(holds) != 1 || holds[0].ExitStatus == nil {
				t.Fatalf("%v has the holds %+v", name, holds)
			}
			if got := holds[0]; *got.ExitStatus != tt.wantStatus || got.Reason != tt.wantReason {
				t.Errorf("%v has %d, %q; want %d, %q", name, *got.ExitStatus, got.Reason, tt.wantStatus, tt.wantReason)
			}
		}
	}
}

func TestNoSuccessIsReportedAfterALoss(t *testing.T) {
	t.Parallel()
	c := patientClient(lockdtest.Start(t))
	l, err := c.Lock(t.Context(), client.Exclusive("jobs/taken"))
	if err != nil {
		t.Fatal(err)
	}
	taken, added := api.LockName{Namespace: "jobs", Lock: "taken"}, api.LockName{Namespace: "jobs", Lock: "added"}
	for _, r := range []client.Request{
		{Method: "POST", Lock: added, Path: "/acquire", Body: api.AcquireOptions{Lease: l.Lease()}},
		{Method: "POST", Lock: taken, Path: "/force-release", Body: map[string]string{"reason": "it hangs"}},
	} {
		if err := c.Do(t.Context(), r, nil); err != nil {
			t.Fatal(err)
		}
	}
	if err := l.UnlockWithStatus(0, ""); !errors.Is(err, client.ErrLost) {
		t.Fatalf("got %v, want the loss", err)
	}
	var history api.LockHistory
	if err := c.Do(t.Context(), client.Request{Lock: added, Path: "/history"}, &history); err != nil {
		t.Fatal(err)
	}
	if !history.LastSuccessAt.IsZero() {
		t.Errorf("the other lock has the holds %+v", history.Holds)
	}
}
