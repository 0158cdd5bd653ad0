package hostleases

import (
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"lockd/api"
)

func TestNamesHost(t *testing.T) {
	for owner, want := range map[string]bool{
		"ci@host-3":                         true,
		"user 1000@host-3":                  true,
		"ci@corp.example@host-3":            true,
		"ci@host-3: deploy, process 7":      true,
		"worker.py on host-3":               true,
		"host-3":                            true,
		"host-3:8080":                       true,
		"host-38 for host-3/7":              true,
		"ci@host-38":                        false,
		"ci@my-host-3":                      false,
		"ci@host-3.example.com":             false,
		"ci@HOST-3":                         false,
		"worker.py on host-38":              false,
		"host-3@host-4":                     false,
		"host-3@host-4/7":                   false,
		"host-3 on host-4":                  false,
		"ci@host-4: host-3, process 7":      false,
		"ci@host-4: run on host-3":          false,
		"ci@host-4: a@host-3: b, process 7": false,
		"CORP ci@host-1: ssh host-3 reboot": false,
		"host-3-b":                          false,
		"host-3_b":                          false,
		"éhost-3":                           false,
		"":                                  false,
	} {
		if got := NamesHost(owner, "host-3"); got != want {
			t.Errorf("%q: %v, want %v", owner, got, want)
		}
	}
}

// fakeCluster lists one lease on each page.
type fakeCluster struct {
	mu       sync.Mutex
	leases   map[string]api.Lease
	failures map[string]*api.Problem // by lease; nil stands for a broken connection
	sent     []api.ForceReleaseRequest
	order    []string // of the leases in sent
}

func newFakeCluster(ids ...string) *fakeCluster {
	f := &fakeCluster{leases: make(map[string]api.Lease), failures: make(map[string]*api.Problem)}
	for _, id := range ids {
		f.add(id, "ci@host-3", time.Hour)
	}
	return f
}

func (f *fakeCluster) add(id, owner string, silence time.Duration) {
	state := api.LeaseState{LeaseID: id, Owner: owner, TTL: "2h", HeardMillis: new(silence.Milliseconds())}
	f.leases[id] = api.Lease{LeaseState: state, Locks: make([]api.LeaseLock, 2)}
}

func (f *fakeCluster) ListLeases(query url.Values) (api.LeasePage, error) {
	for _, id := range slices.Sorted(maps.Keys(f.leases)) {
		if id > query.Get("after") && strings.Contains(f.leases[id].Owner, query.Get("owner")) {
			return api.LeasePage{Leases: []api.Lease{f.leases[id]}, Next: id}, nil
		}
	}
	return api.LeasePage{}, nil
}

func (f *fakeCluster) EndLease(id string, request *api.ForceReleaseRequest) (api.Revocation, *api.Problem, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.sent, f.order = append(f.sent, *request), append(f.order, id)
	if refusal, fails := f.failures[id]; fails {
		return api.Revocation{}, refusal, errors.New("failed")
	}
	delete(f.leases, id)
	return api.Revocation{ReleasedCount: 2}, nil, nil
}

func requestFor(ids ...string) *Request {
	return &Request{Host: "host-3", LeaseIDs: ids, ShownAt: time.Now().Add(-time.Minute), Reason: "dead"}
}

func TestEndEndsOnlyWhatWasShown(t *testing.T) {
	f := newFakeCluster("a", "denied", "expiring", "later", "z")
	f.add("other", "ci@host-38", time.Hour)
	f.failures["denied"] = &api.Problem{Status: 403}
	f.failures["expiring"] = &api.Problem{Status: 404, Code: api.LeaseNotFound}
	report, err := End(f, requestFor("a", "denied", "expired", "expiring", "other", "z"))
	if err != nil {
		t.Fatal(err)
	}
	var outcomes []Outcome
	for _, result := range report.Results {
		outcomes = append(outcomes, result.Outcome)
	}
	if want := []Outcome{Ended, Refused, Gone, Gone, Gone, Ended}; !slices.Equal(outcomes, want) {
		t.Errorf("outcomes %v, want %v", outcomes, want)
	}
	if report.Remaining() != 1 || report.Unshown != 1 || report.Locks != 4 || report.LockDelay != 2*time.Hour {
		t.Errorf("report %+v", report)
	}
	if want := slices.Repeat([]api.ForceReleaseRequest{{Reason: "dead"}}, 4); !slices.Equal(f.sent, want) {
		t.Errorf("sent %+v", f.sent)
	}
}

func TestEndWithoutLockDelayNeedsASilentHost(t *testing.T) {
	for _, tt := range []struct {
		name    string
		renewed string
		silence time.Duration
		now     bool
		wantErr error
	}{
		{"a listed lease was renewed", "b", time.Second, true, ErrAlive},
		{"with the lock-delay", "b", time.Second, false, nil},
		{"the host has rebooted", "new", time.Second, true, nil},
		{"a listed lease was renewed this instant", "b", 0, true, ErrAlive},
	} {
		f := newFakeCluster("a", "b")
		f.add(tt.renewed, "ci@host-3", tt.silence)
		request := requestFor("a", "b")
		request.Now = tt.now
		_, err := End(f, request)
		if !errors.Is(err, tt.wantErr) || (len(f.sent) == 0) != (tt.wantErr != nil) {
			t.Fatalf("%s: error %v, sent %+v", tt.name, err, f.sent)
		}
		if err == nil && (f.sent[0].LockDelay == "0s") != tt.now {
			t.Errorf("%s: sent %+v", tt.name, f.sent)
		}
	}
}

func TestEndStopsAfterAFailureOfTheCluster(t *testing.T) {
	for refusal, want := range map[*api.Problem]Outcome{
		{Status: 503, Code: api.Unavailable}:    Refused,
		{Status: 504, Code: api.OutcomeUnknown}: Unknown,
		{Status: 502}:                           Unknown,
		nil:                                     Unknown,
	} {
		f := newFakeCluster()
		var ids []string
		for i := range 2 * concurrentRequests {
			id := fmt.Sprint(i)
			f.add(id, "ci@host-3", time.Hour)
			ids, f.failures[id] = append(ids, id), refusal
		}
		report, err := End(f, requestFor(ids...))
		if err != nil {
			t.Fatal(err)
		}
		if len(f.sent) > concurrentRequests || report.Counts[want] != len(f.sent) || report.Remaining() != len(ids) {
			t.Errorf("%+v: %d requests, outcomes %v", refusal, len(f.sent), report.Counts)
		}
	}
}

// If a holder or an earlier waiter were ended first, the lock would go to a queued job of the same host.
func TestEndGrantsNothingToTheHost(t *testing.T) {
	ids := []string{"holder", "holder-that-waits", "waiter1", "waiter2", "waiter3"}
	f := newFakeCluster(ids...)
	for i, id := range ids[1:] {
		l := f.leases[id]
		l.Waiting = []api.LeaseLock{{LockName: api.LockName{Lock: "x"}, QueuedAt: api.Time{Time: time.Unix(int64(i), 0)}}}
		if i > 0 {
			l.Locks = nil
		}
		f.leases[id] = l
	}
	request := requestFor(ids...)
	request.Now = true
	if _, err := End(f, request); err != nil {
		t.Fatal(err)
	}
	var got []string
	for i, id := range f.order {
		got = append(got, id+":"+f.sent[i].LockDelay)
	}
	if want := []string{"waiter3:", "waiter2:", "waiter1:", "holder-that-waits:0s", "holder:0s"}; !slices.Equal(got, want) {
		t.Errorf("ended %v, want %v", got, want)
	}
}

func TestLongLeasesOutlastTheirHost(t *testing.T) {
	f := newFakeCluster("job")
	long := api.LeaseState{LeaseID: "freeze", Owner: "ann@host-3", TTL: "336h0m0s"}
	f.leases["freeze"] = api.Lease{LeaseState: long, Waiting: make([]api.LeaseLock, 1)}
	if s, err := Select(f, "host-3"); err != nil || len(s.Leases) != 2 {
		t.Fatalf("while it waits: %+v, %v", s, err)
	}
	f.leases["freeze"] = api.Lease{LeaseState: long, Locks: make([]api.LeaseLock, 1)}
	if s, err := Select(f, "host-3"); err != nil || len(s.Leases) != 1 || len(s.Long) != 1 {
		t.Fatalf("after its grant: %+v, %v", s, err)
	}
	report, err := End(f, &Request{Host: "host-3", LeaseIDs: []string{"freeze", "job"}, ShownAt: time.Now()})
	if err != nil || report.Results[0].Outcome != Refused || !slices.Equal(f.order, []string{"job"}) {
		t.Errorf("ended %v: %+v, %v", f.order, report, err)
	}
}
