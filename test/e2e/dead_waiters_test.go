//go:build chaos

package e2e

import (
	"fmt"
	"net"
	"os/exec"
	"strings"
	"testing"
	"time"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/soak"
)

// probedLock is a held lock, jobs/probed, whose waiters reach the first node over a link that the test can break.
type probedLock struct {
	t        *testing.T
	network  *proc.Network
	serving  *proc.Node
	observer *proc.Node // the last node
	lease    string     // of the holder
	waiters  int64
}

func holdProbedLock(t *testing.T, nodes int) *probedLock {
	network := proc.NewNetwork(t, nodes)
	c := proc.StartCluster(t, proc.Options{NodeCount: nodes, Network: network, NodeArgs: []string{"--groups", "1"}})
	l := &probedLock{t: t, network: network, serving: c.Nodes[0], observer: c.Nodes[nodes-1]}
	grant := proc.PostJSON(l.observer.URL, acquirePath("jobs", "probed"), m{"ttl": "1h"}).RequireStatus(t, 200)
	l.lease = grant.StringField("lease")
	return l
}

func (l *probedLock) setLink(conditions proc.LinkConditions) {
	l.network.SetLink(proc.TesterHost, l.serving.Name, conditions)
	l.network.SetLink(l.serving.Name, proc.TesterHost, conditions)
}

func (l *probedLock) queueLength() int64 {
	return proc.GetJSON(l.observer.URL, lockPath("jobs", "probed")).RequireStatus(l.t, 200).NumberField("queue_length")
}

func (l *probedLock) awaitNextWaiter() {
	l.waiters++
	proc.Eventually(l.t, proc.Patience, "a waiter is queued", func() bool { return l.queueLength() == l.waiters })
}

// queueCurls queues requests that never retry: with and without a key, for the lock alone and in a multi-lock.
func (l *probedLock) queueCurls(count int, ttl time.Duration) {
	for range count {
		i := l.waiters
		path, body := acquirePath("jobs", "probed"), fmt.Sprintf(`"ttl":"%v","wait":"10m"`, ttl)
		if i%4 >= 2 {
			path = "/v1/multilock/acquire"
			body += fmt.Sprintf(`,"locks":[{"namespace":"jobs","lock":"probed"},{"namespace":"jobs","lock":"%d"}]`, i)
		}
		curl := exec.Command("curl", "-s", "--noproxy", "*", "-d", "{"+body+"}", l.serving.URL+path)
		if i%2 == 1 {
			curl.Args = append(curl.Args, "-H", fmt.Sprint("Idempotency-Key: waiter-", i))
		}
		if err := curl.Start(); err != nil {
			l.t.Fatal(err)
		}
		l.t.Cleanup(func() {
			if err := curl.Process.Kill(); err != nil {
				l.t.Error(err)
			}
			_ = curl.Wait() // reports the kill
		})
		l.awaitNextWaiter()
	}
}

// Each grant to a dead waiter delays the living one by a TTL, so the test counts those instead of measuring time.
func TestR47WaitersLosePowerTogether(t *testing.T) {
	t.Parallel()
	ttl := soak.Size(2*time.Second, 20*time.Second)
	l := holdProbedLock(t, 3)
	l.queueCurls(12, ttl)
	living := make(chan proc.Response, 1)
	go func() { living <- proc.PostJSON(l.observer.URL, acquirePath("jobs", "probed"), m{"wait": "10m"}) }()
	l.awaitNextWaiter()

	l.setLink(proc.CutLink)
	cutAt := time.Now()
	proc.PostJSON(l.observer.URL, releasePath("jobs", "probed"), m{"lease": l.lease}).RequireStatus(t, 200)
	(<-living).RequireStatus(t, 200)
	t.Logf("with a TTL of %v, the living waiter was delayed by %v", ttl, time.Since(cutAt))

	history := proc.GetJSON(l.observer.URL, lockPath("jobs", "probed")+"/history").RequireStatus(t, 200)
	expired := 0
	for _, hold := range history.Body["holds"].([]any) {
		if hold.(m)["end"] == "expired" {
			expired++
		}
	}
	if most := int((2*ttl + 5*time.Second) / ttl); expired == 0 || expired > most {
		t.Errorf("%d dead waiters have had the lock, want 1 to %d", expired, most)
	}
}

// The kernel sends no probes while it retransmits, here a "100 Continue".
func TestR47DeadWaiterWithUnacknowledgedData(t *testing.T) {
	t.Parallel()
	l := holdProbedLock(t, 3)
	addr := strings.TrimPrefix(l.serving.URL, "http://")
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	l.network.SetLink(l.serving.Name, proc.TesterHost, proc.CutLink)
	const body = `{"ttl":"1s","wait":"10m"}`
	_, err = fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: %s\r\nExpect: 100-continue\r\nContent-Length: %d\r\n\r\n%s",
		acquirePath("jobs", "probed"), addr, len(body), body)
	if err != nil {
		t.Fatal(err)
	}
	l.awaitNextWaiter()
	l.setLink(proc.CutLink)
	proc.Eventually(t, proc.Patience, "the dead waiter is gone", func() bool { return l.queueLength() == 0 })
}

func TestR47LivingWaitersStayQueued(t *testing.T) {
	t.Parallel()
	ttl := soak.Size(4*time.Second, 20*time.Second)
	detection := ttl + 5*time.Second // after which a node has given up a silent client
	for name, disturb := range map[string]func(*probedLock){
		"interruption": func(l *probedLock) {
			l.setLink(proc.CutLink)
			time.Sleep(ttl / 2)
			l.network.HealLinks()
			time.Sleep(detection - ttl/2)
		},
		"lossy link": func(l *probedLock) {
			l.setLink(proc.LinkConditions{DropRate: soak.Size(0.08, 0.25), Jitter: 100 * time.Millisecond})
			time.Sleep(soak.Size(detection, 3*detection))
			l.network.HealLinks()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := holdProbedLock(t, 1)
			for range 4 { // so that a fault finds the waiters at different points of their probing cycles
				l.queueCurls(2, ttl)
				time.Sleep(ttl / 16)
			}
			disturb(l)
			if counts := l.network.TakeCounts(); counts.Dropped == 0 {
				t.Errorf("no packet was dropped: %+v", counts)
			}
			if got := l.queueLength(); got != l.waiters {
				t.Errorf("%d of %d waiters are still queued", got, l.waiters)
			}
		})
	}
}
