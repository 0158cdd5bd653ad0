//go:build slow

package e2e

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	lockclient "lockd/client"
	"lockd/consensus/transport"
	"lockd/internal/pki"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testca"
)

// A cluster gets certificates of a new authority in three steps, and no request fails or
// has to be repeated. Afterwards a leader dies, and a node joins.
func TestClusterWithCertificates(t *testing.T) {
	parallelUnlessTimed(t)
	names := []string{"n1", "n2", "n3", "n4"}
	certs := &certifiedNodes{t: t, dir: t.TempDir()}
	old, next := testca.New(t), testca.New(t)
	certs.write(names, old, 10*time.Minute, old)
	c := proc.StartCluster(t, proc.Options{ArgsFor: certs.args})
	e := newElastic(t, c, 16)
	stop := e.start(4)
	rotation := e.measure(func() {
		certs.write(names, old, 20*time.Minute, old, next)
		certs.awaitExpiry(c.Nodes, 15*time.Minute)
		certs.write(names, next, 30*time.Minute, old, next)
		certs.awaitExpiry(c.Nodes, 25*time.Minute)
		certs.write(names, next, 40*time.Minute, next)
		certs.awaitExpiry(c.Nodes, 35*time.Minute)
	})
	t.Logf("new authority: %s", rotation)
	if len(rotation.retried) > 0 {
		t.Errorf("requests had to be repeated: %v", rotation.retried)
	}
	leader := c.AwaitLeader(c.Nodes[0].URL, "elastic-0")
	e.serve(c.OtherNodes(leader)...)
	leader.Kill()
	proc.Eventually(t, proc.Patience, "another leader", func() bool {
		name := proc.LeaderOfNamespace(c.OtherNodes(leader)[0].URL, "elastic-0")
		return name != "" && name != leader.Name
	})
	leader.Start()
	leader.AwaitReady(proc.Patience)
	n4 := c.JoinNewNode()
	e.serve(c.Nodes...)
	e.awaitJoined(n4.Name)
	stop()
	e.report()
}

// New certificates are used under load, and no request fails. Files that do not fit are
// logged, and change nothing.
func TestTLSCertificatesAreReplacedUnderLoad(t *testing.T) {
	parallelUnlessTimed(t)
	c := startTLSCluster(t)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var clients sync.WaitGroup
	var locks atomic.Int64
	for i := range 4 {
		clients.Go(func() { locks.Add(int64(c.lockUntil(ctx, fmt.Sprintf("jobs/%d", i)))) })
	}
	c.authority.IssueFiles(filepath.Join(t.TempDir(), "other.pem"), c.keyFile, testca.Request{}) // the key of another certificate
	for _, n := range c.Nodes {
		proc.Eventually(t, proc.Patience, n.Name+" has logged the wrong key", func() bool {
			return len(n.OutputLines("keeps the old certificate")) > 0
		})
		if name := c.servedName(n); name != "first" {
			t.Errorf("%s serves the certificate %s", n.Name, name)
		}
	}
	c.issue("second", 2*time.Hour)
	for _, n := range c.Nodes {
		proc.Eventually(t, proc.Patience, n.Name+" serves the new certificate", func() bool { return c.servedName(n) == "second" })
		if left := c.secondsToExpiry(n); left < 3600 || left > 7200 {
			t.Errorf("%s: the certificate expires in %v s", n.Name, left)
		}
	}
	stop()
	clients.Wait()
	t.Logf("%d locks", locks.Load())
	if locks.Load() == 0 {
		t.Error("no locks were taken")
	}
}

// A node whose certificate has expired says so in its metrics, and gets a new one without
// a restart.
func TestTLSCertificateHasExpired(t *testing.T) {
	parallelUnlessTimed(t)
	c := startTLSCluster(t)
	n := c.Nodes[0]
	n.Kill()
	c.issue("late", -time.Hour)
	n.Start()
	c.awaitReady(n)
	if left := c.secondsToExpiry(n); left > -3600 || left < -4000 {
		t.Errorf("the certificate expires in %v s", left)
	}
	c.issue("new", time.Hour)
	proc.Eventually(t, proc.Patience, "the new certificate is served", func() bool { return c.servedName(n) == "new" })
}

// The lease key is replaced while clients hold locks for longer than the grace of the old
// one, and others take and release locks. Nobody loses a lock. Afterwards, no node accepts an
// old secret.
func TestNobodyLosesALockWhileTheLeaseKeyIsReplaced(t *testing.T) {
	parallelUnlessTimed(t)
	c := proc.StartCluster(t, proc.Options{})
	lockd := proc.BuildBinary(t)
	newLocker := func(i int) *lockclient.Client {
		locker := lockclient.New(c.Nodes[i%3].URL, c.Nodes[(i+1)%3].URL)
		locker.TTL = shortTTL
		return locker
	}
	var held []*lockclient.Lock
	for i := range 30 {
		wants := []lockclient.Want{lockclient.Exclusive(fmt.Sprintf("held-%d/a", i))}
		if i%2 == 0 {
			wants = append(wants, lockclient.Exclusive(fmt.Sprintf("held-%d/b", i+1)))
		}
		l, err := newLocker(i).Lock(t.Context(), wants...)
		if err != nil {
			t.Fatal(err)
		}
		held = append(held, l)
	}
	run := exec.Command(lockd, "run", "--ttl", shortTTL.String(), "jobs/run", "--", "cat")
	run.Env = append(os.Environ(), "LOCKD_ADDR="+strings.Join(c.NodeURLs(), ","))
	endOfRun, err := run.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := run.Start(); err != nil {
		t.Fatal(err)
	}
	defer startLocking(t, newLocker)()

	old := proc.PostJSON(c.Nodes[0].URL, "/v1/leases", m{"ttl": shortTTL.String()}).RequireStatus(t, 201).StringField("lease")
	keepalive := func(n *proc.Node, secret string) proc.Response {
		return proc.PostJSON(n.URL, "/v1/leases/"+secret+"/keepalive", nil)
	}
	rotate := func(grace string) (string, error) {
		output, err := exec.Command(lockd, "access", "rotate-lease-key", "--grace", grace, "--data-dir", c.Nodes[1].DataDir).CombinedOutput()
		return string(output), err
	}
	began := time.Now() // a new leader of the system group measures the grace in full
	if output, err := rotate("15s"); err != nil || output != "the new lease key is known to n1, n2, n3; the old one is accepted for 15s\n" {
		t.Fatalf("%v: %s", err, output)
	}
	replaced := keepalive(c.Nodes[2], old).RequireStatus(t, 200).StringField("lease")
	if replaced == "" || replaced == old {
		t.Fatalf("the new secret is %q", replaced)
	}
	proc.Eventually(t, time.Minute, "the end of the old key", func() bool {
		for _, n := range c.Nodes {
			if a := keepalive(n, replaced).RequireStatus(t, 200); a.StringField("lease") != "" {
				t.Errorf("%s replaces a new secret: %v", n.Name, a.Body)
			}
		}
		return keepalive(c.Nodes[0], old).StatusCode == 404
	})
	if lasted := time.Since(began); lasted < 14*time.Second {
		t.Errorf("the old key was accepted for %v", lasted)
	}
	for _, n := range c.Nodes {
		proc.Eventually(t, proc.Patience, "the end of the old key at "+n.Name, func() bool {
			return keepalive(n, old).StatusCode == 404
		})
	}
	for i, l := range held {
		if a := keepalive(c.Nodes[i%3], l.Lease()); a.StatusCode != 200 || a.StringField("lease") != "" {
			t.Errorf("lock %d has an old secret: %d %v", i, a.StatusCode, a.Body)
		}
		if err := errors.Join(l.Context().Err(), l.Unlock()); err != nil {
			t.Errorf("lock %d: %v", i, err)
		}
	}
	if err := errors.Join(endOfRun.Close(), run.Wait()); err != nil {
		t.Errorf("lockd run: %v", err)
	}
}

// A token is revoked while its clients work at all nodes. After the answer, no node that it
// lists accepts a request of the token, and no waiting request gets a lock. The leases of the
// token end with their TTL, and not before.
func TestRevocationUnderLoad(t *testing.T) {
	parallelUnlessTimed(t)
	const ttl, leases, waiters = shortTTL, 6, 12
	s := startSecuredCluster(t, proc.Options{})
	token, id := s.newToken("ci", "lock:jobs")
	l := &tokenLoad{securedCluster: s, token: token, accepted: make(map[string]time.Time), refused: make(map[string]int)}
	ctx, stop := context.WithCancel(t.Context())
	var clients, successors, waits sync.WaitGroup
	defer clients.Wait()
	defer stop()
	for i := range 6 {
		clients.Go(func() { l.hammer(ctx, i) })
	}

	revoked := make(chan struct{})
	var revokedAt time.Time // may be read when revoked is closed
	for i := range leases {
		lock, n := fmt.Sprint("kept-", i), s.Nodes[i%len(s.Nodes)]
		lease := l.send(n, n.URL, post(acquirePath("jobs", lock), m{"ttl": ttl.String()})).RequireStatus(t, 200).StringField("lease")
		renewed := make(chan time.Time, 1)
		clients.Go(func() { renewed <- l.renew(lease, ttl) })
		successors.Go(func() {
			a := proc.SendAs(ctx, s.adminToken, n.URL, post(acquirePath("jobs", lock), m{"wait": "5m"}))
			ended := time.Now()
			<-revoked
			if last := <-renewed; a.StatusCode != 200 || ended.Before(last.Add(ttl)) || ended.After(revokedAt.Add(promised(3*ttl))) {
				t.Errorf("%s has another holder %s after the last renewal and %s after the revocation: %d %v", lock, ended.Sub(last), ended.Sub(revokedAt), a.StatusCode, a.Err)
			}
		})
	}
	blocker := s.askAsAdmin(s.Nodes[0], post("/v1/leases", m{"namespace": "jobs", "ttl": "5m"})).RequireStatus(t, 201).StringField("lease")
	for i := range waiters {
		lock, n := fmt.Sprint("busy-", i), s.Nodes[i%len(s.Nodes)]
		s.askAsAdmin(n, post(acquirePath("jobs", lock), m{"lease": blocker})).RequireStatus(t, 200)
		waits.Go(func() {
			if a := l.send(n, n.URL, post(acquirePath("jobs", lock), m{"wait": "5m"})); a.StatusCode != 401 {
				t.Errorf("a request that waited for %s is answered with %d %v %v", lock, a.StatusCode, a.Body, a.Err)
			}
		})
		proc.Eventually(t, proc.Patience, "the request waits", func() bool {
			return s.askAsAdmin(n, get(lockPath("jobs", lock))).NumberField("queue_length") == 1
		})
	}
	proc.Eventually(t, proc.Patience, "all nodes accept the token", func() bool {
		accepting, _ := l.counts()
		return accepting == len(s.Nodes)
	})

	answer := proc.SendAs(ctx, s.adminToken, s.Nodes[1].URL, lockclient.Request{Method: "DELETE", Path: "/v1/access/tokens/" + id}).RequireStatus(t, 200)
	revokedAt = time.Now()
	s.askAsAdmin(s.Nodes[2], lockclient.Request{Method: "DELETE", Path: "/v1/leases/" + blocker}).RequireStatus(t, 200)
	close(revoked)
	listed, _ := answer.Body["nodes"].([]any)
	if len(listed) != len(s.Nodes) {
		t.Errorf("the token is refused by %v only", listed)
	}
	proc.Eventually(t, proc.Patience, "all nodes refuse the token", func() bool {
		_, refusing := l.counts()
		return refusing == len(s.Nodes)
	})
	waits.Wait()
	successors.Wait()
	stop()
	clients.Wait()
	for _, n := range listed {
		if last := l.accepted[n.(string)]; last.After(revokedAt) {
			t.Errorf("%s has accepted a request that was sent %s after the revocation", n, last.Sub(revokedAt))
		}
	}
}

// Nodes with certificates refuse every process that has none of the node that it claims to
// be. They store nothing of it, do not dial it, and go on.
func TestIntruderIsRefused(t *testing.T) {
	parallelUnlessTimed(t)
	const ours, others = "spiffe://test/lockd/*", "spiffe://test/web/*"
	certs := &certifiedNodes{t: t, dir: t.TempDir()}
	ca, foreign := testca.New(t), testca.New(t)
	certs.write([]string{"n1", "n2", "n3"}, ca, time.Hour, ca)
	c := proc.StartCluster(t, proc.Options{ArgsFor: certs.args})
	victim := c.Nodes[0]
	before := proc.GetJSON(victim.URL, "/v1/cluster").RequireStatus(t, 200)
	cluster := before.StringField("id")
	// load returns certificates for a node, which trust the cluster's authority too.
	load := func(signer *testca.Authority, uri, name string) *transport.Certificates {
		f := testca.WriteFiles(t, t.TempDir(), signer.Issue(testca.Request{URIs: []string{uri}}), ca, foreign)
		c, err := transport.LoadCertificates(transport.CertificateConfig{NodeName: name, CertificateFile: f.Certificate, KeyFile: f.Key, AuthorityFile: f.Authorities, NamePatterns: []string{ours, others}})
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	n3 := load(ca, "spiffe://test/lockd/n3", "n3")
	for _, tt := range []struct {
		name         string
		certificates *transport.Certificates
		claims       string
		id           uint64
	}{
		{"without TLS", nil, "n3", 3},
		{"another authority", load(foreign, "spiffe://test/lockd/n3", "n3"), "n3", 3},
		{"a certificate for another service", load(ca, "spiffe://test/web/shop", "shop"), "shop", 4},
		{"the name of another member", n3, "n2", 2},
		{"the raft id of another member", n3, "n3", 2},
		{"a new raft id", n3, "n3", 9},
		{"a member with another data directory", n3, "n3", 3},
	} {
		t.Run(tt.name, func(t *testing.T) {
			i := newIntruder(t, victim, cluster, tt.claims, tt.id, tt.certificates)
			i.mustNotJoin()
			i.mustNotConnect()
		})
	}
	member := testca.Request{URIs: []string{"spiffe://test/lockd/n3"}}
	expired := member
	expired.Lifetime = -time.Minute
	mustRefuseHandshake(t, victim, tls.Certificate{}, tls.VersionTLS13)
	mustRefuseHandshake(t, victim, ca.Issue(expired), tls.VersionTLS13)
	mustRefuseHandshake(t, victim, ca.Issue(member), tls.VersionTLS12)
	if lines := victim.OutputLines("refused a process at the peer address"); len(lines) == 0 {
		t.Errorf("no log line about the intruders: %s", victim.OutputTail())
	}
	after := proc.GetJSON(victim.URL, "/v1/cluster").RequireStatus(t, 200)
	if a, b := len(before.Body["nodes"].([]any)), len(after.Body["nodes"].([]any)); a != b {
		t.Errorf("the cluster had %d nodes and has %d: %v", a, b, after.Body)
	}
	for _, n := range c.Nodes {
		proc.PostJSON(n.URL, acquirePath("jobs", n.Name), m{"ttl": "10m"}).RequireStatus(t, 200)
	}

	newElastic(t, c, 0).change("DELETE", "/v1/cluster/nodes/n3?force=true", nil)
	if code := c.Nodes[2].AwaitExit(proc.Patience); code != 0 {
		t.Errorf("the removed node exited with %d", code)
	}
	for _, id := range []uint64{3, 9} {
		newIntruder(t, victim, cluster, "n3", id, n3).mustNotConnect()
	}
	c.ReplaceRemovedNode(c.Nodes[2]) // which may join again under its old name
	proc.PostJSON(c.Nodes[2].URL, acquirePath("jobs", "after"), m{"ttl": "10m"}).RequireStatus(t, 200)
}

// In a cluster with its own authority, a process that was not invited can do nothing. A removed
// node cannot either, also after another one has got its name.
func TestIntruderInClusterWithAuthority(t *testing.T) {
	parallelUnlessTimed(t)
	c := startInvitedCluster(t)
	victim := c.Nodes[0]
	authority := c.readAuthority(victim)
	foreign, err := pki.NewAuthority(nil)
	if err != nil {
		t.Fatal(err)
	}
	c.join("n2")
	n3 := c.join("n3")
	cluster := c.ask("GET", "/v1/cluster", nil).RequireStatus(t, 200).StringField("id")
	with := func(own tls.Certificate) *transport.Certificates {
		certificates := transport.NewIssuedCertificates()
		certificates.Use(own, []*x509.Certificate{authority.Certificate})
		certificates.RequireTLS()
		return certificates
	}
	third := with(issueCertificate(t, authority, 3, time.Hour))
	client := testca.New(t).Issue(testca.Request{URIs: []string{"spiffe://test/node/3"}})
	expired, others := issueCertificate(t, authority, 3, -time.Minute), issueCertificate(t, foreign, 3, time.Hour)
	attempts := 0
	attack := func(as, claims string, id uint64, certificates *transport.Certificates) {
		t.Run(as, func(t *testing.T) {
			i := newIntruder(t, victim, cluster, claims, id, certificates)
			i.mustNotJoin()
			i.mustNotConnect()
			attempts += 2
		})
	}
	attack("without TLS", "n3", 3, nil)
	attack("without a certificate", "n3", 3, transport.CertificatesToJoin(pki.HashKey(authority.Certificate)))
	attack("a client", "n3", 3, with(client))
	attack("a node of another cluster", "n3", 3, with(others))
	attack("an expired certificate", "n3", 3, with(expired))
	attack("a member with the raft id of another one", "n2", 2, third)
	attack("a member with a new raft id", "n3", 9, third)
	attack("a member with the name of another one", "n2", 3, third)
	attack("a member with another data directory", "n3", 3, third)
	for _, cert := range []tls.Certificate{client, others, expired} {
		mustRefuseHandshake(t, victim, cert, tls.VersionTLS13)
	}

	c.ask("DELETE", "/v1/cluster/nodes/n3?force=true", nil).RequireStatus(t, 202)
	if code := n3.AwaitExit(proc.Patience); code != 0 {
		t.Errorf("the removed node exited with %d", code)
	}
	proc.Eventually(t, proc.Patience, "the cluster has forgotten n3", func() bool { return c.nodeNames() == "n1 n2" })
	attack("a removed node", "n3", 3, third)
	c.join("n3")
	attack("a removed node, whose name another one has", "n3", 3, third)
	attack("a removed node in place of the new one", "n3", 4, third)

	// With the key of the authority, which each node has, a removed one could claim to be new.
	c.ask("POST", "/v1/access/rotate-authority", m{}).RequireStatus(t, 200)
	old := string(pki.EncodeCertificates(authority.Certificate))
	proc.Eventually(t, proc.Patience, "the old authority is not trusted any more", func() bool {
		trusted := c.ask("GET", "/v1/access", nil).StringField("authorities")
		return trusted != "" && !strings.Contains(trusted, old)
	})
	attack("a removed node with the key of the old authority", "n9", 99, with(issueCertificate(t, authority, 99, time.Hour)))

	if names := c.nodeNames(); names != "n1 n2 n3" {
		t.Errorf("the cluster has the nodes %s", names)
	}
	c.mustServe(victim)
	victim.Signal(syscall.SIGTERM) // the audit log gets the refusals once a minute, and at the end
	if code := victim.AwaitExit(proc.Patience); code != 0 {
		t.Errorf("the node exited with %d", code)
	}
	if refused := countConnectRefusals(t, c.auditLog("n1")); refused < attempts {
		t.Errorf("the audit log has %d refusals after %d attempts", refused, attempts)
	}
	store := openCopy(t, victim)
	defer store.Close()
	for _, id := range []string{"2", "3", "4", "9", "99"} {
		if record, err := store.NodeRecord("peer/" + id); err != nil || string(record) == "intruder" {
			t.Errorf("the node has stored %q of raft id %s: %v", record, id, err)
		}
	}
}

// The cluster doubles its number of groups and halves it again, adds a node, removes a
// node and replaces a dead one. For the clients, this must only cause slower responses:
// no lock has two holders, tokens grow, held locks stay held, and waiting requests are
// granted in the end.
func TestClusterChangesWhileItServes(t *testing.T) {
	parallelUnlessTimed(t)
	c := proc.StartCluster(t, proc.Options{})
	e := newElastic(t, c, 48)

	holder, held := e.hold(8)
	waiting := make(chan asked, 1)
	go func() {
		waiting <- e.ask(lockPath("held-0", "x")+"/acquire", m{"ttl": "10m", "wait": "5m"})
	}()

	stop := e.start(12)
	e.change("POST", "/v1/cluster/groups", m{"add": 4})
	for id := 5; id <= 8; id++ {
		e.change("DELETE", fmt.Sprint("/v1/cluster/groups/", id), nil)
	}
	n4 := c.JoinNewNode()
	e.awaitJoined("n4")
	e.mustKnowGroups(c.Nodes, "held-0")
	n1, n2, n3 := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	e.serve(n2, n3, n4)
	e.change("DELETE", "/v1/cluster/nodes/n1", nil)
	if code := n1.AwaitExit(proc.Patience); code != 0 {
		t.Errorf("the removed node exited with %d", code)
	}
	n1.Start()
	if code := n1.AwaitExit(proc.Patience); code == 0 || len(n1.OutputLines("was removed from the cluster: to be part of it again")) == 0 {
		t.Errorf("a restarted removed node exits with %d", code)
	}
	e.serve(n3, n4)
	n2.Kill()
	n5 := c.JoinNewNode()
	e.serve(n3, n4, n5)
	e.awaitJoined("n5")
	e.change("DELETE", "/v1/cluster/nodes/n2", nil)

	stop()
	e.report()
	mustHold(t, n5.URL, "x", holder.StringField("lease_id"), held)
	e.ask(lockPath("held-0", "x")+"/release", m{"lease": holder.StringField("lease")}).RequireStatus(t, 200)
	select {
	case a := <-waiting:
		if a.RequireStatus(t, 200).NumberField("token") <= held["held-0"] {
			t.Errorf("the waiter got token %d after %d", a.NumberField("token"), held["held-0"])
		}
	case <-time.After(proc.Patience):
		t.Errorf("the request that waited through all changes was not granted: %v", proc.GetJSON(n5.URL, lockPath("held-0", "x")).Body)
	}
	e.mustBeSettled([]string{"n3", "n4", "n5"})
}

// A node starts with an earlier copy of its data directory, for example from a snapshot
// of its volume. Since then, it has acknowledged a grant that only one other node has,
// and that node is down. The restored node must exit with an explanation before it can
// grant the same lock again.
func TestNodeWithARevertedDiskIsRefused(t *testing.T) {
	parallelUnlessTimed(t)
	c := proc.StartCluster(t, proc.Options{})
	n1, n2, n3 := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	proc.PostJSON(n2.URL, acquirePath("jobs", "before"), m{"ttl": "10m"}).RequireStatus(t, 200)
	n2.Kill()
	copied := copyDir(t, n2.DataDir)
	n2.Start()
	n2.AwaitReady(proc.Patience)
	proc.Eventually(t, proc.Patience, "n3 has recorded later commits", func() bool { return heard(t, n3, 2) > acknowledged(t, copied) })
	n3.Kill()
	held := retry(t, func() proc.Response { return proc.PostJSON(n2.URL, acquirePath("jobs", "one"), m{"ttl": "10m"}) })
	n1.Kill()
	n2.Kill()

	if err := os.RemoveAll(n2.DataDir); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(copied, n2.DataDir); err != nil {
		t.Fatal(err)
	}
	n3.Start()
	n2.Start()
	for range 2 { // as a supervisor would do
		if code := n2.AwaitExit(proc.Patience); code <= 0 {
			t.Errorf("exit code %d", code)
		}
		n2.Start()
	}
	if len(n2.OutputLines("went back to an earlier state")) == 0 {
		t.Errorf("the log does not give the reason: %s", n2.OutputTail())
	}
	n1.Start()
	n1.AwaitReady(proc.Patience)
	n3.AwaitReady(proc.Patience)
	for _, n := range []*proc.Node{n1, n3} {
		a := retry(t, func() proc.Response { return proc.GetJSON(n.URL, lockPath("jobs", "one")) })
		if h := holders(a); len(h) != 1 || h[0] != held.NumberField("token") {
			t.Errorf("%s: the lock is held by %v, not by %d", n.Name, h, held.NumberField("token"))
		}
	}
	next := retry(t, func() proc.Response { return proc.PostJSON(n3.URL, acquirePath("jobs", "next"), m{"ttl": "10m"}) })
	if next.NumberField("token") <= held.NumberField("token") {
		t.Errorf("token %d after %d", next.NumberField("token"), held.NumberField("token"))
	}
}

// The pause is much longer than the election timeout.
func TestChaosLeaderPausedForTenSeconds(t *testing.T) {
	parallelUnlessTimed(t)
	pausedLeader(t, 10*time.Second)
}

// Acknowledged grants must survive kill -9 of leaders under load (S4).
func TestKilledLeadersUnderLoad(t *testing.T) {
	parallelUnlessTimed(t)
	c := proc.StartCluster(t, proc.Options{})
	l := startLoad(t, c, 8)
	for i := range 3 {
		l.awaitProgress(100)
		n := c.AwaitLeader(c.Nodes[i].URL, fmt.Sprint("load-", i))
		n.Kill()
		l.awaitProgress(100)
		n.Start()
		n.AwaitReady(proc.Patience)
	}
	l.stop(c.Nodes[0].URL)
}

// A node restarts with another peer address. The other nodes must learn the address from
// it, and form a quorum with it.
func TestNodeRestartsAtAnotherAddress(t *testing.T) {
	parallelUnlessTimed(t)
	c := proc.StartCluster(t, proc.Options{})
	held := proc.PostJSON(c.Nodes[0].URL, acquirePath("jobs", "nightly"), m{"ttl": "10m"}).RequireStatus(t, 200)
	moved := c.Nodes[2]
	moved.Kill()
	addr := proc.FreeAddress(t)
	old := moved.Args[slices.Index(moved.Args, "--peer-listen")+1]
	for i, arg := range moved.Args {
		moved.Args[i] = strings.ReplaceAll(arg, old, addr)
	}
	moved.Start()
	moved.AwaitReady(proc.Patience)
	c.Nodes[0].Kill()
	a := retry(t, func() proc.Response { return proc.GetJSON(c.Nodes[1].URL, lockPath("jobs", "nightly")) })
	if h := holders(a); len(h) != 1 || h[0] != held.NumberField("token") {
		t.Errorf("the lock is %v", a.Body)
	}
}

// awaitExpiry waits until all nodes use certificates that expire after more than a time.
func (c *certifiedNodes) awaitExpiry(nodes []*proc.Node, after time.Duration) {
	c.t.Helper()
	for _, n := range nodes {
		proc.Eventually(c.t, proc.Patience, n.Name+" uses its new certificate", func() bool {
			return metric(c.t, n.URL, `lockd_tls_certificate_expires_seconds{use="peer"}`) > float64(time.Now().Add(after).Unix())
		})
	}
}
