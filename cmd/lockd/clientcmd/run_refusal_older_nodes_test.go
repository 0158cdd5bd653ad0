package clientcmd

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"path"
	"sync/atomic"
	"testing"

	"lockd/api"
	"lockd/client"
)

func TestRefusalOfOlderNodeIsExplained(t *testing.T) {
	heldBy := func(mode api.Mode, heard *int64, ttl int64) api.LockState {
		return api.LockState{Holders: []api.Holder{{Owner: "web-1", Mode: mode, HeardMillis: heard, TTLMillis: ttl}}}
	}
	var (
		long     = new(int64(31_000))
		alive    = heldBy(api.Exclusive, long, 31_000)
		silent   = heldBy(api.Exclusive, long, 30_000)
		free     = api.LockState{}
		reserved = api.LockState{Reserved: true}
		closed   = api.LockState{ClosedForMillis: 60_000}
	)
	type reads = []api.LockState
	const job, working = "-q --hold 1h", "dead or cut off, and may still be working"
	for name, test := range map[string]struct {
		flags   string
		a       api.LockState // the only lock that the refusal shows
		b       reads         // the last one stays; nil if the job has one lock, and empty if reads fail
		status  int
		message string
	}{
		"alive":                {job, alive, nil, 75, ""},
		"silent":               {job, silent, nil, 1, working},
		"silent without -q":    {"-n", silent, nil, 75, working},
		"silent with -E 0":     {"-n -E 0", silent, nil, 0, ""},
		"silent, but shared":   {job, heldBy(api.Shared, long, 30_000), nil, 75, ""},
		"not heard yet":        {job, heldBy(api.Exclusive, nil, 30_000), nil, 75, ""},
		"unknown TTL":          {job, heldBy(api.Exclusive, long, 0), nil, 75, ""},
		"reserved":             {job, reserved, nil, 75, ""},
		"only a queue":         {job, free, nil, 1, "no run has jobs/a"},
		"unreadable history":   {job, closed, nil, 1, "how its last run ended: denied"},
		"both held":            {job, alive, reads{alive}, 75, ""},
		"second is free":       {job, alive, reads{free}, 1, "no run has jobs/b"},
		"free without a hold":  {"-q -n", alive, reads{free}, 75, ""},
		"second is silent":     {job, alive, reads{silent}, 1, working},
		"silent and free":      {job, silent, reads{free}, 1, working},
		"second is unreadable": {job, alive, reads{}, 1, "jobs/b cannot be read: denied"},
		"being granted":        {job, alive, reads{free, reserved, alive}, 75, ""},
		"being refused":        {job, alive, reads{reserved, free}, 1, "no run has jobs/b"},
	} {
		var readsOfB atomic.Int64
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			lock, state := path.Base(r.URL.Path), test.a
			if lock == "history" || lock == "b" && len(test.b) == 0 {
				http.Error(w, `{"code":"forbidden","detail":"denied"}`, http.StatusForbidden)
				return
			}
			if lock == "b" {
				state = test.b[min(int(readsOfB.Add(1)), len(test.b))-1]
			}
			state.LockName = api.LockName{Namespace: "jobs", Lock: lock}
			if err := json.NewEncoder(w).Encode(state); err != nil {
				t.Error(err)
			}
		}))
		t.Cleanup(node.Close)
		o, err := parseRunOptions(t, test.flags)
		if err != nil {
			t.Fatal(err)
		}
		names := []string{"jobs/a"}
		if test.b != nil {
			names = append(names, "jobs/b")
		}
		err = o.explainRefusal(t.Context(), client.New(node.URL), names, &client.Error{Problem: api.Problem{
			Code: api.LockHeld, Holders: test.a.Holders, Reserved: test.a.Reserved,
			ClosedForMillis: test.a.ClosedForMillis,
		}})
		checkExit(t, name, o.exitError(failedAcquire(err)), test.status, test.message)
	}
}
