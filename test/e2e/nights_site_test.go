//go:build slow && curl && promtool

package e2e

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"lockd/api"
	lockclient "lockd/client"
	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// nightlyJob writes the record of a night, in the directory $SITE. It waits, so that faults can strike while it runs.
const nightlyJob = `#!/bin/sh
echo "start $HOST" >>"$SITE/record"
until [ -e "$SITE/continue" ]; do sleep 0.1; done
case $(cat "$SITE/fate") in
  fails) exit 3 ;;
  hangs) trap 'exit 0' TERM; sleep 600 & wait ;;
  *) echo "completion $HOST" >>"$SITE/record" ;;
esac
`

// jobSite is three secured nodes, hosts with the same job, and a Prometheus with the shipped alerts. There is a host
// for each scheduler, and a second one for the scheduler that is to win the night.
type jobSite struct {
	*securedCluster
	random     *rand.Rand
	dir        string
	hosts      []*jobHost
	prometheus *prometheusServer
	date       int // counts the nights
}

func startJobSite(t *testing.T, random *rand.Rand) *jobSite {
	nodeArgs := []string{"--groups", "1"}
	s := &jobSite{securedCluster: startSecuredCluster(t, proc.Options{NodeArgs: nodeArgs}), random: random, dir: t.TempDir()}
	token, _ := s.newToken("nightly", "lock:jobs/nightly")
	for i := range len(schedulers) + 1 {
		urls, first := s.NodeURLs(), i%len(s.Nodes)
		urls = slices.Concat(urls[first:], urls[:first])
		s.hosts = append(s.hosts, newJobHost(t, fmt.Sprint("host", i+1), s.dir, urls, token))
	}
	installLibraries(t, s.dir)
	rules := manual.Read(t, "deploy/lockd.rules.yml")
	s.prometheus = s.startPrometheus(regexp.MustCompile(`for: \d+m`).ReplaceAllString(rules, "for: 1s"))
	return s
}

// read decodes a response about the job's lock. A majority of the nodes must be running.
func (s *jobSite) read(path string, to any) {
	s.t.Helper()
	s.readAsAdmin(lockPath("jobs", "nightly")+path, to)
}

func (s *jobSite) history() (history api.LockHistory) {
	s.read("/history", &history)
	return history
}

func (s *jobSite) lockState() (state api.LockState) {
	s.read("", &state)
	return state
}

// term returns the raft term of the job's group.
func (s *jobSite) term() uint64 {
	var location api.NamespaceLocation
	s.readAsAdmin("/v1/cluster/ring?namespace=jobs", &location)
	var cluster api.Cluster
	s.readAsAdmin("/v1/cluster", &cluster)
	for _, g := range cluster.Groups {
		if g.ID == location.Group {
			return g.Term
		}
	}
	s.t.Fatalf("the cluster has no group %d", location.Group)
	return 0
}

func (s *jobSite) killMajority() {
	for _, i := range s.random.Perm(len(s.Nodes))[:2] {
		s.Nodes[i].Kill()
	}
}

func (s *jobSite) restartNodes() {
	for _, n := range s.Nodes {
		if !n.IsRunning() {
			n.Start()
		}
	}
	for _, n := range s.Nodes {
		n.AwaitReady(proc.Patience)
	}
}

// prepareHosts gives all hosts the night's command, and starts a new record.
func (s *jobSite) prepareHosts(n night) {
	s.t.Helper()
	writeText(s.t, filepath.Join(s.dir, "record"), "")
	writeText(s.t, filepath.Join(s.dir, "fate"), string(n.fate))
	if err := os.RemoveAll(filepath.Join(s.dir, "continue")); err != nil {
		s.t.Fatal(err)
	}
	s.date++
	tonight := append(slices.Clone(schedulers), cmp.Or(n.winner, cronLine))
	for i, host := range s.random.Perm(len(s.hosts)) {
		s.hosts[host].schedule(tonight[i], n, s.date)
	}
}

func (s *jobSite) letJobContinue() { writeText(s.t, filepath.Join(s.dir, "continue"), "") }

// readRecord returns the hosts on which the job has recorded an event tonight.
func (s *jobSite) readRecord(event string) (hosts []string) {
	s.t.Helper()
	record, err := os.ReadFile(filepath.Join(s.dir, "record"))
	if err != nil {
		s.t.Fatal(err)
	}
	for _, match := range regexp.MustCompile(event+` (\w+)\n`).FindAllStringSubmatch(string(record), -1) {
		hosts = append(hosts, match[1])
	}
	return hosts
}

// awaitWinner returns the host on which the job has started, or nil if all have exited without it.
func (s *jobSite) awaitWinner(hosts []*jobHost) (winner *jobHost) {
	s.t.Helper()
	proc.Eventually(s.t, proc.Patience, "a host runs the job, or all have given up", func() bool {
		isAnyRunning := slices.ContainsFunc(hosts, (*jobHost).isRunning)
		starts := s.readRecord("start")
		if i := slices.IndexFunc(hosts, func(h *jobHost) bool { return slices.Contains(starts, h.name) }); i >= 0 {
			winner = hosts[i]
		}
		return winner != nil || !isAnyRunning
	})
	return winner
}

// awaitHolder waits until the lock has a holder that meets a condition.
func (s *jobSite) awaitHolder(what string, condition func(api.Holder) bool) {
	s.t.Helper()
	s.prometheus.poll(proc.Patience, what, func() bool { return slices.ContainsFunc(s.lockState().Holders, condition) })
}

// awaitEndOfHold returns the history once the lock has no holder, for which a lost host's lease has to expire.
func (s *jobSite) awaitEndOfHold() api.LockHistory {
	s.t.Helper()
	s.prometheus.poll(3*proc.Patience, "the lock has no holder", func() bool { return !s.lockState().Held })
	return s.history()
}

// skipDay opens the lock, to save the time in which nothing happens.
func (s *jobSite) skipDay(n night) {
	s.t.Helper()
	closedFor := time.Duration(s.lockState().ClosedForMillis) * time.Millisecond
	if closedFor > n.hold()+time.Second {
		s.t.Errorf("the lock stays closed for %v, which is more than the hold", closedFor)
	}
	if closedFor > 0 {
		s.post("/force-release", map[string]string{"reason": "the day is over", "lock_delay": "0s"})
	}
}

// post sends a request about the job's lock, which must succeed.
func (s *jobSite) post(path string, body map[string]string) {
	s.t.Helper()
	request := lockclient.Request{Method: "POST", Path: lockPath("jobs", "nightly") + path, Body: body}
	s.askAsAdmin(s.Nodes[0], request).RequireStatus(s.t, 200)
}
