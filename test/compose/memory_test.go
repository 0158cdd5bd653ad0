//go:build docker

package compose

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/soak"
)

const containerBytes = 256 << 20

// More clients wait than three small nodes have memory for. In the soak, they meet gathered leaders, and their groups
// are full too. A holder still renews and releases its lock, each time on a new connection, and other locks are
// granted.
func TestCrowdInSmallContainers(t *testing.T) {
	nodes := startSmallNodes(t)
	if got := metricOf(t, nodes[0], "lockd_node_budget_bytes"); got != containerBytes*7/16 {
		t.Fatalf("the budget is %d MiB, want 7/16 of the container", got>>20)
	}
	if got := metricOf(t, nodes[0], "go_gc_gomemlimit_bytes"); got >= containerBytes {
		t.Fatalf("Go's limit is %d MiB", got>>20)
	}
	url := "http://" + nodes[0]
	proc.PostJSON(url, "/v1/namespaces/jobs/locks/hot/acquire", map[string]any{"ttl": "1h"}).RequireStatus(t, 200)
	const bystander = "/v1/namespaces/bystander/locks/x"
	held := proc.PostJSON(url, bystander+"/acquire", map[string]any{"ttl": "1h"}).RequireStatus(t, 200)
	lease := held.StringField("lease")

	if soak.Enabled() {
		proc.Eventually(t, patience, "the leaders gather", func() bool { return countLeadingNodes(url) == 1 })
	}
	waiters := soak.Size(4000, 9000)
	refusals := startCrowd(t, nodes, waiters)
	var slowest time.Duration
	mustPost := func(node, path, body string) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		start := time.Now()
		if status, err := postOnNewConn(ctx, node, path, body); status != http.StatusOK {
			t.Fatalf("%s at %s: %d, %v", path, node, status, err)
		}
		slowest = max(slowest, time.Since(start))
	}
	renewUntil := func(moreRefusals int) {
		goal := refusals.Load() + int64(moreRefusals)
		proc.Eventually(t, patience, "waiters are refused", func() bool {
			for _, node := range nodes {
				mustPost(node, "/v1/leases/"+lease+"/keepalive", "")
			}
			return refusals.Load() >= goal
		})
	}
	renewUntil(waiters / 2)
	if soak.Enabled() {
		proc.Eventually(t, patience, "the leaders spread", func() bool { return countLeadingNodes(url) == len(nodes) })
		fillGroupOf(t, nodes[0], "jobs")
		renewUntil(5 * waiters)
	}
	for i, node := range nodes {
		mustPost(node, fmt.Sprintf("/v1/namespaces/other-%d/locks/free/acquire", i), `{"wait":"1m"}`)
	}
	if soak.Enabled() {
		for i := range 20 {
			fillGroupOf(t, nodes[0], fmt.Sprint("large-", i))
		}
		renewUntil(5 * waiters)
	}
	mustPost(nodes[1], bystander+"/release", fmt.Sprintf(`{"lease":%q}`, lease))
	t.Logf("%d refusals; the slowest request of a bystander took %v", refusals.Load(), slowest)
	for _, node := range nodes {
		resident := metricOf(t, node, "process_resident_memory_bytes")
		t.Logf("%s uses %d MiB", node, resident>>20)
		if resident > containerBytes*15/16 {
			t.Errorf("%s has nearly used up its container", node)
		}
	}
}

// startSmallNodes starts a cluster in containers of containerBytes without swap. It returns the addresses in their own
// network, because Docker's proxy for published ports would hide refused connections.
func startSmallNodes(t *testing.T) (addrs []string) {
	buildLockdImage(t)
	const network = project + "-memory"
	run(t, "docker", "network", "create", network)
	t.Cleanup(func() { run(t, "docker", "network", "rm", network) })
	for _, name := range []string{"n1", "n2", "n3"} {
		container, size := network+"-"+name, strconv.Itoa(containerBytes)
		run(t, "docker", "run", "--detach", "--name", container, "--network", network, "--network-alias", name,
			"--memory", size, "--memory-swap", size, "--no-healthcheck", lockdImage, "serve", "--insecure",
			"--name", name, "--peer-listen", "0.0.0.0:7080", "--cluster", "n1=n1:7080,n2=n2:7080,n3=n3:7080")
		t.Cleanup(func() {
			if t.Failed() {
				t.Log(run(t, "docker", "logs", "--tail=20", container))
			}
			run(t, "docker", "rm", "--force", "--volumes", container)
		})
		const address = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}:8080"
		addrs = append(addrs, run(t, "docker", "inspect", "--format", address, container))
	}
	for _, addr := range addrs {
		proc.Eventually(t, patience, addr+" is ready", func() bool {
			return proc.GetJSON("http://"+addr, "/readyz").StatusCode == http.StatusOK
		})
	}
	return addrs
}

// countLeadingNodes returns the number of nodes that lead groups, or 0 while that is unknown.
func countLeadingNodes(url string) int {
	groups, _ := proc.GetJSON(url, "/v1/cluster").Body["groups"].([]any) // nil if the request has failed
	leaders := make(map[string]bool)
	for _, group := range groups {
		leader, _ := group.(map[string]any)["leader"].(string)
		if leader == "" {
			return 0
		}
		leaders[leader] = true
	}
	return len(leaders)
}

// startCrowd lets clients wait for jobs/hot and retry until the test ends. It returns the count of their 503s and 429s.
func startCrowd(t *testing.T, nodes []string, clients int) *atomic.Int64 {
	var refusals atomic.Int64
	var crowd sync.WaitGroup
	t.Cleanup(crowd.Wait)
	for i := range clients {
		crowd.Go(func() {
			for t.Context().Err() == nil {
				const path = "/v1/namespaces/jobs/locks/hot/acquire"
				status, err := postOnNewConn(t.Context(), nodes[i%len(nodes)], path, `{"wait":"10m"}`)
				if err == nil && (status == http.StatusServiceUnavailable || status == http.StatusTooManyRequests) {
					refusals.Add(1)
				}
				select {
				case <-time.After(time.Second + time.Duration(i%1000)*time.Millisecond):
				case <-t.Context().Done():
				}
			}
		})
	}
	return &refusals
}

// fillGroupOf creates leases in a namespace until its group refuses them.
func fillGroupOf(t *testing.T, node, namespace string) {
	body := fmt.Sprintf(`{"namespace":%q,"ttl":"1h","metadata":{"text":%q}}`, namespace, strings.Repeat("x", 4000))
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	var clients sync.WaitGroup
	for range 32 {
		clients.Go(func() {
			for {
				status, err := postOnNewConn(ctx, node, "/v1/leases", body)
				if status == http.StatusTooManyRequests {
					return
				}
				if ctx.Err() != nil {
					t.Errorf("%s does not become full: %d, %v", namespace, status, err)
					return
				}
			}
		})
	}
	clients.Wait()
}

// postOnNewConn sends one request, which it never retries, and returns the status.
func postOnNewConn(ctx context.Context, node, path, body string) (int, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", node)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	const request = "POST %s HTTP/1.1\r\nHost: %s\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s"
	if _, err := fmt.Fprintf(conn, request, path, node, len(body), body); err != nil {
		return 0, err
	}
	reader := bufio.NewReader(conn)
	response, err := http.ReadResponse(reader, nil)
	if err != nil {
		return 0, err
	}
	// The side that closes first keeps its port for a minute, and this side would run out of them.
	_, err = io.Copy(io.Discard, reader)
	return response.StatusCode, err
}

func metricOf(t *testing.T, node, name string) int64 {
	t.Helper()
	page := run(t, "curl", "-fsS", "--noproxy", "*", "http://"+node+"/metrics")
	match := regexp.MustCompile(`(?m)^` + name + ` (\S+)$`).FindStringSubmatch(page)
	if match == nil {
		t.Fatalf("%s has no metric %s", node, name)
	}
	value, err := strconv.ParseFloat(match[1], 64)
	if err != nil {
		t.Fatal(err)
	}
	return int64(min(value, 1<<62)) // Go reports the absence of a limit as 2^63
}
