package clientcmd

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
)

// night returns a hold that began at 03:00 local time on a day of December. Like a node, it has its times in UTC.
func night(day int, length time.Duration, h api.Hold) api.Hold {
	began := time.Date(2026, 12, day, 3, 0, 0, 0, time.Local).UTC()
	h.Token, h.AcquiredAt, h.EndedAt = uint64(day), api.Time{Time: began}, api.Time{Time: began.Add(length)}
	return h
}

func TestSilenceOfHolderFromAnotherGroup(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if _, err := w.Write([]byte(`{"ttl":"30s","heard_ms":45000}`)); err != nil {
			t.Error(err)
		}
	}))
	defer node.Close()
	c := &call{Call: &cli.Call{Stderr: t.Output()}, Client: client.New(node.URL), CallTimeout: time.Minute}
	silences := c.readFatalSilences(t.Context(), []api.Holder{
		{LeaseID: "foreign", TTLMillis: 30_000},
		{LeaseID: "alive", TTLMillis: 30_000, HeardMillis: new(int64(5))},
		{LeaseID: "long", TTLMillis: (48 * time.Hour).Milliseconds()},
	})
	if len(silences) != 1 || silences["foreign"] != 45_000 {
		t.Errorf("silences: %v", silences)
	}
}

func TestHistoryForPeople(t *testing.T) {
	failed := night(29, 2*time.Hour, api.Hold{Owner: "web-2", End: api.HoldReleased, ExitStatus: new(123), Reason: "late"})
	succeeded := night(28, 252*time.Second, api.Hold{Owner: "web-1", End: api.HoldReleased, ExitStatus: new(0)})
	current := night(30, 65*time.Second, api.Hold{Owner: "web-3"})
	holderOf := func(h api.Hold) api.Holder {
		return api.Holder{Token: h.Token, Owner: h.Owner, AcquiredAt: h.AcquiredAt}
	}
	for name, tt := range map[string]struct {
		lock    api.LockState
		history api.LockHistory
		want    string
	}{
		"none": {lock: api.LockState{LockName: api.LockName{Namespace: "jobs", Lock: "x"}}, want: `
jobs/x has no recorded history
a plain release within its first second is not recorded
`},
		"a listed success": {
			history: api.LockHistory{Holds: []api.Hold{failed, succeeded}, LastSuccessAt: succeeded.EndedAt}, want: `
STARTED              HELD   OWNER  TOKEN  END
2026-12-29 03:00:00  2h     web-2  29     failed with status 123: late
2026-12-28 03:00:00  4m12s  web-1  28     succeeded
`},
		"a forgotten success, and a holder that has left since it was read": {
			lock:    api.LockState{Holders: []api.Holder{holderOf(failed), holderOf(current)}, HoldersCount: 3},
			history: api.LockHistory{Holds: []api.Hold{failed}, LastSuccessAt: succeeded.EndedAt}, want: `
STARTED              HELD  OWNER  TOKEN  END
2026-12-30 03:00:00  1m5s  web-3  30     still held
2026-12-29 03:00:00  2h    web-2  29     failed with status 123: late

"lockd status NAME" shows 1 more current holder
last success: 2026-12-28 03:04:12
`},
		"users' text, and clocks that differ": {history: api.LockHistory{Holds: []api.Hold{
			night(2, -time.Second, api.Hold{End: api.HoldExpired}),
			night(1, time.Second, api.Hold{Owner: "a\tb", End: api.HoldForced, ForcedBy: "\x1b[2J", Reason: "x\ny\u202e"}),
		}}, want: `
STARTED              HELD  OWNER  TOKEN  END
2026-12-02 03:00:00  0s    -      2      expired
2026-12-01 03:00:00  1s    a b    1      taken away by  [2J: x y\u202e

a plain release within its first second is not recorded
`},
	} {
		var out strings.Builder
		writeHistory(&out, &tt.lock, nil, &tt.history, current.EndedAt.Time)
		if want := tt.want[1:]; out.String() != want {
			t.Errorf("%s: the output is\n%s\nnot\n%s", name, &out, want)
		}
	}
}

// lockd status shows a lock whatever the node does with the request for its history.
func TestStatusAndTheHistoryRoute(t *testing.T) {
	const state = `{"namespace":"jobs","lock":"x","holders":[],"holders_count":0,"last_token":7,"unknown":1}`
	for name, tt := range map[string]struct {
		status                  int
		history, added, warning string
	}{
		"holds":     {http.StatusOK, `{"holds":[{"token":7,"unknown":2},{"token":6}]}`, `{"token":7,"unknown":2}`, ""},
		"no holds":  {http.StatusOK, `{"holds":[]}`, "", ""},
		"a failure": {http.StatusForbidden, `{"status":403,"code":"forbidden"}`, "", "the history cannot be read"},
	} {
		t.Run(name, func(t *testing.T) {
			node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				body := state
				if strings.HasSuffix(r.URL.Path, "/history") {
					body = tt.history
					w.WriteHeader(tt.status)
				}
				if _, err := w.Write([]byte(body)); err != nil {
					t.Error(err)
				}
			}))
			defer node.Close()
			var stdout, stderr strings.Builder
			c := &call{Call: &cli.Call{Stdout: &stdout, Stderr: &stderr}, Output: "json", CallTimeout: time.Minute}
			c.Client = client.New(node.URL)
			if err := c.showLock(t.Context(), api.LockName{Namespace: "jobs", Lock: "x"}); err != nil {
				t.Fatal(err)
			}
			want := state
			if tt.added != "" {
				want = `{"last_hold":` + tt.added + "," + state[1:]
			}
			if got := canonicalJSON(t, stdout.String()); got != canonicalJSON(t, want) {
				t.Errorf("the output is %s, want %s", got, want)
			}
			if got := stderr.String(); !strings.Contains(got, tt.warning) || tt.warning == "" && got != "" {
				t.Errorf("the warning is %q, want %q", got, tt.warning)
			}
		})
	}
}

func canonicalJSON(t *testing.T, text string) string {
	t.Helper()
	var value any
	if err := json.Unmarshal([]byte(text), &value); err != nil {
		t.Fatal(err)
	}
	sorted, err := json.Marshal(value)
	if err != nil {
		t.Fatal(err)
	}
	return string(sorted)
}
