package load

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"lockd/api"
	"lockd/internal/testing/noop"
)

// asked is a received request.
type asked struct {
	path      string
	Namespace string
	Lease     string
	Locks     []struct{ Namespace, Lock string }
}

// groupAt returns the group of a namespace.
func groupAt(t *testing.T, addr, namespace string) int {
	t.Helper()
	group, err := groupOfNamespace(context.Background(), clusterCredentials{}, addr, namespace)
	if err != nil {
		t.Fatal(err)
	}
	return group
}

// requests runs a workload with one client and returns the received requests.
func requests(t *testing.T, workload string) (addr string, all []asked) {
	t.Helper()
	server := noop.New()
	var mu sync.Mutex
	addr = addrOf(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var body strings.Builder
		if r.Method == http.MethodPost {
			a := asked{path: r.URL.Path}
			if err := json.NewDecoder(r.Body).Decode(&a); err != nil {
				t.Errorf("%s: %v", r.URL.Path, err)
			}
			if err := json.NewEncoder(&body).Encode(map[string]any{"namespace": a.Namespace, "lease": a.Lease, "locks": a.Locks}); err != nil {
				t.Error(err)
			}
			mu.Lock()
			all = append(all, a)
			mu.Unlock()
		}
		again := httptest.NewRequest(r.Method, r.URL.String(), strings.NewReader(body.String()))
		server.ServeHTTP(w, again)
	}))
	if _, err := Run(context.Background(), short(workload, 2, addr)); err != nil {
		t.Fatal(err)
	}
	mu.Lock()
	defer mu.Unlock()
	return addr, all
}

func TestLocksOfAMultilockAreInTheGroupsTheyShouldBe(t *testing.T) {
	for workload, apart := range map[string]bool{"multilock": true, "multilock-same": false} {
		addr, all := requests(t, workload)
		acquires, releases := 0, 0
		for _, a := range all {
			switch {
			case a.path == "/v1/multilock/release" && a.Lease != "":
				releases++
			case a.path == "/v1/multilock/acquire" && len(a.Locks) == 2:
				acquires++
				first, second := a.Locks[0], a.Locks[1]
				if (first.Namespace != second.Namespace) != apart || first.Lock == second.Lock {
					t.Fatalf("%s asked for %v", workload, a.Locks)
				}
				if acquires == 1 && (groupAt(t, addr, first.Namespace) != groupAt(t, addr, second.Namespace)) != apart {
					t.Errorf("%s asked for %v, in groups %d and %d", workload, a.Locks, groupAt(t, addr, first.Namespace), groupAt(t, addr, second.Namespace))
				}
			default:
				t.Fatalf("%s asked for %+v", workload, a)
			}
		}
		if acquires == 0 || releases == 0 {
			t.Errorf("%s: %d acquires, %d releases", workload, acquires, releases)
		}
	}
}

func TestRemoteLocksAreInAnotherGroupThanTheirLease(t *testing.T) {
	addr, all := requests(t, "foreign")
	homes := map[int]bool{}
	for _, a := range all {
		if a.path == "/v1/leases" {
			homes[groupAt(t, addr, a.Namespace)] = true
		}
	}
	at := slices.IndexFunc(all, func(a asked) bool { return strings.HasSuffix(a.path, "/acquire") })
	if at < 0 {
		t.Fatal("nothing was acquired")
	}
	locked := all[at]
	namespace := strings.Split(locked.path, "/")[3]
	home, _, _ := strings.Cut(namespace, "-apart")
	if !homes[groupAt(t, addr, home)] || groupAt(t, addr, home) == groupAt(t, addr, namespace) || locked.Lease == "" {
		t.Errorf("leases in groups %v, a lock in %s", homes, namespace)
	}
}

func TestMultilockNeedsTwoDataGroups(t *testing.T) {
	addr := addrOf(t, node("n1", "n1")) // its responses have no group, so all namespaces seem to be in one
	_, err := Run(context.Background(), short("multilock", 2, addr))
	if err == nil || !strings.Contains(err.Error(), "two data groups") {
		t.Errorf("err = %v", err)
	}
}

func TestTokensOfAMultilockGrow(t *testing.T) {
	for name, tt := range map[string]struct {
		grants [][]uint64
		lost   int
	}{
		"growing":                {[][]uint64{{1, 1}, {2, 3}}, 0},
		"the second stays":       {[][]uint64{{1, 5}, {2, 5}}, 1},
		"both go back":           {[][]uint64{{9, 9}, {8, 8}}, 2},
		"one grant of two locks": {[][]uint64{{1}}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			c := &benchClient{run: &benchRun{}}
			for i, tokens := range tt.grants {
				grant := api.Grant{Lease: fmt.Sprint(i)}
				for _, token := range tokens {
					grant.Grants = append(grant.Grants, api.GrantedLock{Token: token})
				}
				if err := c.holdLocks(t.Context(), grant, []*exclusionChecker{&c.exclusions[0], &c.exclusions[1]}); err != nil {
					t.Fatal(err)
				}
			}
			if lost := c.lostExclusions + c.exclusions[0].lostCount() + c.exclusions[1].lostCount(); lost != tt.lost {
				t.Errorf("%d lost, want %d", lost, tt.lost)
			}
		})
	}
}

// honest is a server that grants a contended lock to one client at a time.
type honest struct {
	http.Handler // for all other requests

	mu    sync.Mutex
	freed *sync.Cond
	held  map[string]string // the holder's lease by lock
	last  int
}

func newHonest() *honest {
	s := &honest{Handler: noop.New(), held: map[string]string{}}
	s.freed = sync.NewCond(&s.mu)
	return s
}

func (s *honest) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !strings.HasPrefix(r.URL.Path, "/v1/multilock/") {
		s.Handler.ServeHTTP(w, r)
		return
	}
	var a asked
	if err := json.NewDecoder(r.Body).Decode(&a); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.URL.Path == "/v1/multilock/release" {
		for lock, lease := range s.held {
			if lease == a.Lease {
				delete(s.held, lock)
			}
		}
		s.freed.Broadcast()
		fmt.Fprint(w, `{}`)
		return
	}
	x, y := a.Locks[0].Namespace+"/"+a.Locks[0].Lock, a.Locks[1].Namespace+"/"+a.Locks[1].Lock
	for s.held[x] != "" || s.held[y] != "" {
		s.freed.Wait()
	}
	s.last += 2
	lease := fmt.Sprint("lease-", s.last)
	s.held[x], s.held[y] = lease, lease
	fmt.Fprintf(w, `{"lease":%q,"grants":[{"token":%d},{"token":%d}]}`, lease, s.last, s.last+1)
}

func TestContendedPairsAreHeldByOneAtATime(t *testing.T) {
	reports, err := Run(context.Background(), short("multilock-contend", 8, addrOf(t, newHonest())))
	if err != nil {
		t.Fatal(err)
	}
	r := reports[0]
	if r.LostExclusions != 0 || len(r.ErrorCounts) != 0 || r.Operations[0].Count == 0 {
		t.Errorf("%+v", r)
	}
	if r.Fairness.MeanWaitMillis <= 0 || r.Fairness.longestToMean() < 1 {
		t.Errorf("%+v", r.Fairness)
	}
}

func TestWaitLongerThanTheRunCounts(t *testing.T) {
	const delay = 10 * time.Millisecond
	run, server := &benchRun{workloadKind: workloads["multilock-contend"]}, newHonest()
	addr := addrOf(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/multilock/acquire" {
			run.currentPhase.Store(phaseOver)
			time.Sleep(delay)
		}
		server.ServeHTTP(w, r)
	}))
	c := newBenchClient(run, 0, []string{addr})
	defer c.connection.close()
	run.clients = []*benchClient{c}
	if err := c.prepareWorkload(t.Context()); err != nil {
		t.Fatal(err)
	}
	before := resourceUsage{measuredAt: time.Now()}
	run.currentPhase.Store(phaseMeasuring)
	c.runWorkload(t.Context())
	r := newReport(short("multilock-contend", 1, addr), "all", run, before, resourceUsage{measuredAt: time.Now()})
	if r.Operations[0].Count != 0 || r.Fairness.LongestWaitMillis < toMillis(float64(delay)) {
		t.Errorf("%d grants in time, longest wait %v ms", r.Operations[0].Count, r.Fairness.LongestWaitMillis)
	}
}
