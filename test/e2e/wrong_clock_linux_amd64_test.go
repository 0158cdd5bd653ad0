//go:build slow

package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	lockclient "lockd/client"
	"lockd/internal/pki"
	"lockd/internal/testing/proc"
)

const clockYear = 365 * 24 * time.Hour

// restartWithClock kills a node, and starts it with a clock that is ahead by offset. It returns when the node listens.
func restartWithClock(t *testing.T, n *proc.Node, offset time.Duration) *proc.Clock {
	t.Helper()
	n.Kill()
	clock := n.StartWithClock(offset)
	proc.Eventually(t, proc.Patience, n.Name+" responds", func() bool {
		return proc.GetJSON(n.URL, "/healthz").StatusCode == 200
	})
	return clock
}

// servedCertificate returns the certificate of a node, or nil if a client with the right time would refuse it.
func servedCertificate(n *proc.Node) *x509.Certificate {
	authorities, err := os.ReadFile(filepath.Join(n.DataDir, "ca.pem"))
	roots := x509.NewCertPool()
	if err != nil || !roots.AppendCertsFromPEM(authorities) {
		return nil
	}
	conn, err := tls.Dial("tcp", strings.TrimPrefix(n.URL, "https://"), &tls.Config{RootCAs: roots})
	if err != nil {
		return nil
	}
	defer conn.Close()
	return conn.ConnectionState().PeerCertificates[0]
}

func (c *invitedCluster) reportsNoWrongClock(n *proc.Node) bool {
	status := proc.SendAs(c.t.Context(), c.adminToken, n.URL, lockclient.Request{Path: "/v1/cluster"})
	hasWrongClock := func(node any) bool { return node.(m)["clock_offset_ms"] != nil }
	return status.StatusCode == 200 && !slices.ContainsFunc(status.Body["nodes"].([]any), hasWrongClock)
}

// awaitService waits until every node has a valid certificate and grants a lock.
func (c *invitedCluster) awaitService() {
	c.t.Helper()
	for _, n := range c.Nodes {
		proc.Eventually(c.t, proc.Patience, n.Name+" has a valid certificate", func() bool {
			return servedCertificate(n) != nil
		})
		n.AwaitReady(proc.Patience)
		// Until its next pongs, a node judges tokens by the times that its peers had before their correction.
		proc.Eventually(c.t, proc.Patience, n.Name+" reports no wrong clock", func() bool {
			return c.reportsNoWrongClock(n)
		})
		c.mustServe(n)
	}
}

func TestClusterServesOnceItsClocksAreCorrected(t *testing.T) {
	t.Parallel()
	for name, offsets := range map[string][]time.Duration{
		"behind": {-clockYear, -clockYear, -clockYear},
		"ahead":  {clockYear, clockYear, clockYear},
		"mixed":  {-30 * clockYear, 0, 30 * clockYear},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := startInvitedCluster(t)
			c.join("n2")
			c.join("n3")
			for _, n := range c.Nodes {
				n.Kill()
			}
			var clocks []*proc.Clock
			for i, n := range c.Nodes {
				clocks = append(clocks, restartWithClock(t, n, offsets[i]))
			}
			for _, clock := range clocks {
				clock.SetOffset(0)
			}
			c.awaitService()
		})
	}
}

// The node signs a CA, and then its own certificate, which has expired by the right time.
func TestRotationOfTheCAUnderASlowClock(t *testing.T) {
	t.Parallel()
	c := startInvitedCluster(t)
	n := c.Nodes[0]
	clock := restartWithClock(t, n, -30*clockYear)
	n.AwaitReady(proc.Patience)
	c.ask("POST", "/v1/access/rotate-authority", nil).RequireStatus(t, 200)
	proc.Eventually(t, proc.Patience, "the certificate is replaced", func() bool { return servedCertificate(n) == nil })
	clock.SetOffset(0)
	c.awaitService()
}

func TestNodeJoinsThroughAMemberWithASlowClock(t *testing.T) {
	t.Parallel()
	c := startInvitedCluster(t)
	args, _ := c.invite("n2")
	clock := restartWithClock(t, c.Nodes[0], -clockYear)
	c.Nodes[0].AwaitReady(proc.Patience)
	n := c.prepare("n2", args)
	n.Start()
	proc.Eventually(t, proc.Patience, "n2 is admitted", func() bool { return len(n.OutputLines("lockd n2 serves")) > 0 })
	clock.SetOffset(0)
	c.Nodes = append(c.Nodes, n)
	c.awaitService()
	if expiry := servedCertificate(n).NotAfter; time.Until(expiry) > pki.NodeLifetime {
		t.Errorf("n2 keeps a certificate that lasts until %s", expiry)
	}
}

func TestRecoveryUnderAFastClockKeepsTokensAndInvitations(t *testing.T) {
	t.Parallel()
	c := startInvitedCluster(t)
	n := c.Nodes[0]
	c.invite("n2")
	clock := restartWithClock(t, n, clockYear)
	n.AwaitReady(proc.Patience)
	lockd(t, "access", "recover", "--data-dir", n.DataDir)
	c.invite("n3")
	clock.SetOffset(0)

	policy := c.ask("GET", "/v1/access", nil).RequireStatus(t, 200) // with the first admin token
	if left := policy.Body["invitations"].([]any); len(left) != 2 {
		t.Errorf("the invitations are %v, want those of n2 and n3", left)
	}
}

// By the node's clock, the grace of the old token and the life of its successor would have ended long ago.
func TestNodeWithASlowClockRotatesNoToken(t *testing.T) {
	t.Parallel()
	c := startInvitedCluster(t)
	c.join("n2")
	c.join("n3")
	job := c.ask("POST", "/v1/access/tokens", m{"name": "job", "rules": []string{"lock"}}).RequireStatus(t, 201)
	rotate := "/v1/access/tokens/" + job.StringField("id") + "/rotate"
	n := c.Nodes[0]
	clock := restartWithClock(t, n, -clockYear)
	n.AwaitReady(proc.Patience)
	proc.Eventually(t, proc.Patience, "n1 notices its clock", func() bool {
		return len(n.OutputLines("behind the majority")) > 0
	})
	refusal := c.ask("POST", rotate, nil).RequireStatus(t, 503)
	if !strings.Contains(refusal.StringField("detail"), "clock") {
		t.Errorf("the refusal is %v", refusal.Body)
	}
	clock.SetOffset(0)
	proc.Eventually(t, proc.Patience, "n1 rotates", func() bool { return c.ask("POST", rotate, nil).StatusCode == 201 })
}
