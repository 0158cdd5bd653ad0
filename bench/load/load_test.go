package load

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"lockd/internal/testing/noop"
	"lockd/internal/testing/proc"
)

// served counts the requests to all servers of the tests, which therefore do not run in parallel.
var served atomic.Int64

// On a busy machine, the clients of a short run may do nothing. So each run measures until there were enough requests
// for one of eight clients to begin and complete a pair.
func init() {
	sleepWhileMeasuring = func(ctx context.Context, d time.Duration) error {
		enough := served.Load() + 40
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		err := sleepWithContext(ctx, d)
		for err == nil && served.Load() < enough {
			err = sleepWithContext(ctx, time.Millisecond)
		}
		return err
	}
}

// noopAddr returns the address of a server that grants every request.
func noopAddr(t *testing.T) string {
	t.Helper()
	return addrOf(t, noop.New())
}

func addrOf(t *testing.T, h http.Handler) string {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		served.Add(1)
		h.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

func short(workload string, clients int, addrs ...string) Config {
	return Config{
		Addrs: addrs, Workload: workload, ClientCount: clients, Duration: 10 * time.Millisecond, MinimalClient: true,
	}
}

func TestEveryWorkloadCounts(t *testing.T) {
	addr := noopAddr(t)
	for _, workload := range Workloads() {
		t.Run(workload, func(t *testing.T) {
			reports, err := Run(t.Context(), short(workload, 3, addr, addr))
			if err != nil || len(reports) != 1 {
				t.Fatalf("%d reports, %v", len(reports), err)
			}
			r := reports[0]
			for _, op := range r.Operations {
				if op.Count == 0 || op.PerSecond <= 0 || op.P50 <= 0 || op.P50 > op.P99 || op.P99 > op.Max {
					t.Errorf("%+v", op)
				}
			}
			if len(r.ErrorCounts) != 0 {
				t.Errorf("errors: %v", r.ErrorCounts)
			}
			if !strings.HasSuffix(workload, "contend") && r.LostExclusions != 0 {
				t.Errorf("%d lost exclusions in a workload without contention", r.LostExclusions)
			}
			if renews := strings.HasPrefix(workload, "keepalive"); renews != (r.LeasesPerSecond > 0) {
				t.Errorf("%v leases/s", r.LeasesPerSecond)
			}
		})
	}
}

// The pairs of another service are counted with its errors.
func TestMeasurePairs(t *testing.T) {
	calls := 0
	everySecondFails := func(context.Context) error {
		served.Add(1)
		if calls++; calls%2 == 0 {
			return errors.New("refused")
		}
		return nil
	}
	r, err := MeasurePairs(t.Context(), Config{Addrs: []string{"other"}, Duration: 200 * time.Millisecond},
		[]func(context.Context) error{everySecondFails})
	if err != nil {
		t.Fatal(err)
	}
	if r.Operations[0].Count == 0 || r.ErrorCounts["connection"] == 0 {
		t.Errorf("%+v", r)
	}
}

// The clients must notice that a server grants contended locks to all of them. Whether two of them overlap is up to the
// scheduler, so all grants also have the same token.
func TestContendFindsLostExclusions(t *testing.T) {
	server := noop.New()
	var grants atomic.Int64
	addr := addrOf(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/v1/multilock/acquire":
			fmt.Fprintf(w, `{"lease":"%d","grants":[{"token":1},{"token":1}]}`, grants.Add(1))
		case strings.HasSuffix(r.URL.Path, "/acquire"):
			fmt.Fprintf(w, `{"lease":"%d","token":1}`, grants.Add(1))
		default:
			server.ServeHTTP(w, r)
		}
	}))
	for _, workload := range []string{"contend", "multilock-contend"} {
		reports, err := Run(context.Background(), short(workload, 8, addr))
		if err != nil {
			t.Fatal(err)
		}
		if r := reports[0]; r.LostExclusions == 0 || r.Fairness == nil {
			t.Errorf("%s: %+v", workload, r)
		}
	}
}

func TestExclusion(t *testing.T) {
	const a, b = "a", "b"
	for name, tt := range map[string]struct {
		events func(e *exclusionChecker)
		lost   int
	}{
		"one after the other": {func(e *exclusionChecker) {
			e.noteGranted(a, 1)
			e.noteReleasing()
			e.noteGranted(b, 2)
			e.noteReleasing()
		}, 0},
		"two at once": {func(e *exclusionChecker) { e.noteGranted(a, 1); e.noteGranted(b, 2) }, 1},
		"a grant that is answered after a newer one": {func(e *exclusionChecker) {
			e.noteGranted(b, 2)
			e.noteReleasing()
			e.noteGranted(a, 1)
			e.noteReleasing()
		}, 1},
		"one token for two grants": {func(e *exclusionChecker) {
			e.noteGranted(a, 1)
			e.noteReleasing()
			e.noteGranted(b, 1)
			e.noteReleasing()
		}, 1},
		"taken again after a lost release": {func(e *exclusionChecker) {
			e.noteGranted(a, 1)
			e.noteReleasing()
			e.noteGranted(a, 1)
			e.noteReleasing()
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			var e exclusionChecker
			tt.events(&e)
			if e.lostCount() != tt.lost {
				t.Errorf("%d lost, want %d", e.lostCount(), tt.lost)
			}
		})
	}
}

// node returns a server that also names itself and the leader of every namespace.
func node(name, leader string) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/", noop.New())
	mux.HandleFunc("/v1/cluster", func(w http.ResponseWriter, _ *http.Request) {
		json.NewEncoder(w).Encode(map[string]string{"node": name})
	})
	mux.HandleFunc("/v1/cluster/ring", func(w http.ResponseWriter, _ *http.Request) {
		json.NewEncoder(w).Encode(map[string]string{"leader": leader})
	})
	return mux
}

func TestSingleClientWorksOnTheLeaderAndOnAnother(t *testing.T) {
	addrs := []string{addrOf(t, node("n1", "n2")), addrOf(t, node("n2", "n2")), addrOf(t, node("n3", "n2"))}
	targets, err := singleClientTargets(context.Background(), clusterCredentials{}, addrs, "jobs")
	if err != nil {
		t.Fatal(err)
	}
	if len(targets) != 2 || targets[0] != (benchTarget{"leader", addrs[1]}) || targets[1].name != "other" || targets[1].addr == addrs[1] {
		t.Errorf("places %v of %v", targets, addrs)
	}
	reports, err := Run(context.Background(), short("pair", 1, addrs...))
	if err != nil {
		t.Fatal(err)
	}
	if len(reports) != 2 || reports[0].TargetNodes != "leader" || reports[1].TargetNodes != "other" {
		t.Errorf("%+v", reports)
	}
}

// Clients ask the leader, as soon as a node has named it.
func TestClientsFollowTheLeader(t *testing.T) {
	server := noop.New()
	leader := addrOf(t, server)
	var requests atomic.Int64
	follower := addrOf(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		w.Header().Set("Lockd-Leader", leader)
		server.ServeHTTP(w, r)
	}))
	if _, err := Run(t.Context(), short("pair", 4, follower, leader)); err != nil {
		t.Fatal(err)
	}
	if n := requests.Load(); n != 2 {
		t.Errorf("%d requests went to the follower, want the first one of two clients", n)
	}
	requests.Store(0)
	staying := short("pair", 4, follower, leader)
	staying.IgnoreLeaderHints = true
	if _, err := Run(t.Context(), staying); err != nil {
		t.Fatal(err)
	}
	if n := requests.Load(); n <= 2 {
		t.Errorf("%d requests went to the follower, although hints are ignored", n)
	}
}

func TestRefusalsAreCountedByCode(t *testing.T) {
	server := noop.New()
	addr := addrOf(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/acquire") {
			w.WriteHeader(http.StatusServiceUnavailable)
			w.Write([]byte(`{"type":"urn:lockd:error:unavailable","code":"unavailable"}`))
			return
		}
		server.ServeHTTP(w, r)
	}))
	reports, err := Run(context.Background(), short("pair", 2, addr))
	if err != nil {
		t.Fatal(err)
	}
	if r := reports[0]; r.ErrorCounts["unavailable"] == 0 || r.Operations[0].Count != 0 {
		t.Errorf("%+v", r)
	}
}

func TestLostLeaseIsReplaced(t *testing.T) {
	server, lost := noop.New(), make(chan struct{}, 1)
	lost <- struct{}{}
	addr := addrOf(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/keepalive") {
			select {
			case <-lost:
				w.WriteHeader(http.StatusNotFound)
				w.Write([]byte(`{"code":"lease_not_found"}`))
				return
			default:
			}
		}
		server.ServeHTTP(w, r)
	}))
	reports, err := Run(context.Background(), short("keepalive", 2, addr))
	if err != nil {
		t.Fatal(err)
	}
	if r := reports[0]; len(lost) != 0 || r.ErrorCounts["lease_not_found"] > 1 || r.Operations[0].Count == 0 {
		t.Errorf("%+v", r)
	}
}

func TestNoServer(t *testing.T) {
	if _, err := Run(context.Background(), short("pair", 2, proc.RefusingAddress(t))); err == nil {
		t.Error("no error without a server")
	}
}

func TestRunEndsWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	server := noop.New()
	addr := addrOf(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/acquire") {
			cancel()
		}
		server.ServeHTTP(w, r)
	}))
	c := short("pair", 2, addr)
	c.Duration = time.Hour
	if _, err := Run(ctx, c); !errors.Is(err, context.Canceled) {
		t.Errorf("err = %v", err)
	}
}

func TestValidateReportsEveryProblem(t *testing.T) {
	err := Config{Workload: "x", Warmup: -1}.Validate()
	for _, part := range []string{"address", "workload", "0 clients", "duration", "warmup"} {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Errorf("%v: nothing about %s", err, part)
		}
	}
}

func TestTable(t *testing.T) {
	var out bytes.Buffer
	err := WriteTable(&out, []*Report{{
		Workload: "contend", TargetNodes: "all", ClientCount: 16, Seconds: 2, ClientCPUSeconds: 1,
		Operations:  []OperationStats{{Name: "hand-off", Count: 3000, PerSecond: 1500, P50: 1.25}},
		ErrorCounts: map[string]int{"unavailable": 2, "connection": 1}, LostExclusions: 4,
		Fairness: &Fairness{MostGrants: 12, LeastGrants: 10, MostToLeast: 1.2, MeanWaitMillis: 4, LongestWaitMillis: 30}, Servers: []ServerReport{{PID: 7, CPUSeconds: 2, WrittenBytes: 4096}},
	}})
	if err != nil {
		t.Fatal(err)
	}
	for _, part := range []string{"1500", "1.250", "connection 1, unavailable 2", "lost exclusions: 4", "ratio 1.20", "7.5 times the mean", "process 7", "4096 bytes", "50 % of a core"} {
		if !strings.Contains(out.String(), part) {
			t.Errorf("no %q in\n%s", part, out.String())
		}
	}
}
