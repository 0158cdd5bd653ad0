package load

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"lockd/internal/testing/noop"
)

func shortWithGoClient(workload string, clients int, addrs ...string) Config {
	c := short(workload, clients, addrs...)
	c.MinimalClient = false
	return c
}

func TestWorkloadsUseTheGoClientIfTheyCan(t *testing.T) {
	for _, workload := range Workloads() {
		t.Run(workload, func(t *testing.T) {
			server := noop.New()
			var hasKeys atomic.Bool // only the Go client sends keys
			addr := addrOf(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Header.Get("Idempotency-Key") != "" {
					hasKeys.Store(true)
				}
				server.ServeHTTP(w, r)
			}))
			reports, err := Run(t.Context(), shortWithGoClient(workload, 3, addr))
			if err != nil {
				t.Fatal(err)
			}
			want := "go"
			if slices.Contains([]string{"keepalive", "keepalive-batch", "foreign"}, workload) {
				want = "minimal"
			}
			r := reports[0]
			if r.Client != want || hasKeys.Load() != (want == "go") {
				t.Errorf("client %q, keys %v, want the client %q", r.Client, hasKeys.Load(), want)
			}
			for _, op := range r.Operations {
				if op.Count == 0 || len(r.ErrorCounts) != 0 || r.LongestMillis < op.P50/2 {
					t.Errorf("%+v", r)
				}
			}
		})
	}
}

func TestGoClientFindsLostExclusions(t *testing.T) {
	server := noop.New()
	var grants atomic.Int64
	addr := addrOf(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/acquire") {
			fmt.Fprintf(w, `{"lease":"%d","token":1,"ttl":"30s","expires_in_ms":30000}`, grants.Add(1))
			return
		}
		server.ServeHTTP(w, r)
	}))
	reports, err := Run(t.Context(), shortWithGoClient("contend", 4, addr))
	if err != nil {
		t.Fatal(err)
	}
	if reports[0].LostExclusions == 0 {
		t.Errorf("%+v", reports[0])
	}
}

func TestClientsOfOneNamespaceHaveTheirOwnLocks(t *testing.T) {
	run := &benchRun{runID: "x", namespaceCount: 2, workloadKind: workloads["pair"]}
	users := map[string]int{}
	for i := range 4 {
		c := newBenchClient(run, i, []string{"node"})
		for range locksPerClient {
			locks, _ := run.workloadKind.nextLocks(c)
			if want := fmt.Sprint("bench-x-", i%2); locks[0].Namespace != want {
				t.Fatalf("client %d uses %s, want %s", i, locks[0].Namespace, want)
			}
			users[locks[0].Namespace+"/"+locks[0].Lock]++
		}
	}
	if len(users) != 4*locksPerClient {
		t.Errorf("%d different locks, want %d", len(users), 4*locksPerClient)
	}
}
