package transport

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"lockd/internal/pki"
	"lockd/internal/testing/testca"
)

// issuing is a loopback network on which the cluster's own authority issues all certificates.
type issuing struct {
	loopback
	authority *pki.Authority
}

func newIssuing(t testing.TB) issuing {
	t.Helper()
	a, err := pki.NewAuthority(nil)
	if err != nil {
		t.Fatal(err)
	}
	return issuing{authority: a}
}

// certificates returns those of the node whose raft id is the digit in its name.
func (n issuing) certificates(t testing.TB, name string) *Certificates {
	t.Helper()
	return n.trusting(n.issue(t, uint64(name[1]-'0'), time.Hour))
}

func (n issuing) issue(t testing.TB, raftID uint64, lifetime time.Duration) tls.Certificate {
	t.Helper()
	key, err := pki.NewNodeKey()
	if err != nil {
		t.Fatal(err)
	}
	chain, err := n.authority.IssueNodeCertificate(pki.NodeRequest{ClusterID: "c", RaftID: raftID, PublicKey: key.Public(), Lifetime: lifetime})
	if err != nil {
		t.Fatal(err)
	}
	own, err := pki.ParseChain(chain, key)
	if err != nil {
		t.Fatal(err)
	}
	return own
}

// trusting returns certificates of a process that trusts the cluster's authority.
func (n issuing) trusting(own tls.Certificate) *Certificates {
	c := NewIssuedCertificates()
	c.Use(own, []*x509.Certificate{n.authority.Certificate})
	c.RequireTLS()
	return c
}

// A process without a certificate of the cluster's authority can ask to join, and nothing else.
// One with a certificate can only speak for the raft id in it.
func TestIntruderInClusterWithAuthority(t *testing.T) {
	ours, foreign := newIssuing(t), newIssuing(t)
	client := testca.New(t).Issue(testca.Request{URIs: []string{"spiffe://c/node/2"}})
	for _, tt := range []struct {
		name         string
		certificates *Certificates
		canAsk       bool // to join; TLS sends no certificate of an authority that the node does not name
	}{
		{"no TLS", nil, false},
		{"no certificate", CertificatesToJoin(pki.HashKey(ours.authority.Certificate)), true},
		{"the certificate of a client", ours.trusting(client), true},
		{"a certificate of another cluster", ours.trusting(foreign.issue(t, 2, time.Hour)), true},
		{"an expired certificate", ours.trusting(ours.issue(t, 2, -time.Minute)), false},
		{"the certificate of another member", ours.trusting(ours.issue(t, 3, time.Hour)), true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			cfg := configs(t, ours, 1)[0]
			var asked, reported atomic.Uint64
			cfg.ServeJoinRequest = func(context.Context, PeerIdentity, []byte) ([]byte, error) {
				asked.Add(1)
				return nil, errors.New("no invitation")
			}
			cfg.OnRefusal = func(string, error) { reported.Add(1) }
			victim := startNode(t, cfg, forbidding(t))
			intrude(t, cfg.Listener.Addr().String(), "n2", tt.certificates)
			if canAsk := asked.Load() > 0; canAsk != tt.canAsk {
				t.Errorf("can ask to join: %v", canAsk)
			}
			waitFor(t, "a report of each refusal", func() bool { return reported.Load() >= 4 })
			if peers := victim.PeerStatuses(); len(peers) > 0 {
				t.Errorf("the node dials %+v", peers)
			}
		})
	}
}

// countingListener counts the bytes that the last connection has received.
type countingListener struct {
	net.Listener
	last atomic.Pointer[countedConn]
}

func (l *countingListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	counted := &countedConn{Conn: c}
	if err == nil {
		l.last.Store(counted)
	}
	return counted, err
}

type countedConn struct {
	net.Conn
	received atomic.Int64
}

func (c *countedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.received.Add(int64(n))
	return n, err
}

// A process without a certificate must not fill the memory of a node.
func TestStrangerCannotSendMuch(t *testing.T) {
	n := newIssuing(t)
	cfg := configs(t, n, 1)[0]
	l := &countingListener{Listener: cfg.Listener}
	cfg.Listener = l
	cfg.ServeJoinRequest = func(context.Context, PeerIdentity, []byte) ([]byte, error) { return nil, nil }
	var reported atomic.Uint64
	cfg.OnRefusal = func(string, error) { reported.Add(1) }
	startNode(t, cfg, forbidding(t))
	stranger := CertificatesToJoin(pki.HashKey(n.authority.Certificate))
	if _, err := SendJoinRequest(t.Context(), nil, stranger, l.Addr().String(), make([]byte, maxJoinBytes)); err != nil {
		t.Errorf("the longest request to join: %v", err)
	}
	for _, method := range []string{methodMessages, methodRequests, methodSnapshots, methodJoin} {
		reportedBefore := reported.Load()
		cc, err := newClientConn(dialTCP, l.Addr().String(), clientCredentials(stranger, addressee{}))
		if err != nil {
			t.Fatal(err)
		}
		stream, err := cc.NewStream(t.Context(), &streamDesc, method)
		if err != nil {
			t.Fatal(err)
		}
		frame := make([]byte, maxFrameBytes-1)
		if err := stream.SendMsg(&outgoingFrame{frameBuffer: &frame}); err != nil && err != io.EOF {
			t.Error(err)
		}
		if err := stream.RecvMsg(&incomingFrame{}); err == nil {
			t.Errorf("%s was answered", method)
		}
		cc.close()
		if received := l.last.Load().received.Load(); received > 2*maxJoinBytes || received < maxJoinBytes {
			t.Errorf("%s: the node has read %d bytes", method, received)
		}
		if reported.Load() == reportedBefore {
			t.Errorf("%s: no refusal was reported", method)
		}
	}
}

// Processes that ask to join and send nothing must not keep others from joining.
func TestSilentProcessesDoNotPreventJoins(t *testing.T) {
	_, addr := joinable(t, loopback{}, func(context.Context, PeerIdentity, []byte) ([]byte, error) { return []byte("welcome"), nil })
	for range maxConcurrentJoins {
		cc, err := newClientConn(dialTCP, addr, clientCredentials(nil, addressee{}))
		if err != nil {
			t.Fatal(err)
		}
		defer cc.close()
		if _, err := cc.NewStream(t.Context(), &streamDesc, methodJoin); err != nil {
			t.Fatal(err)
		}
	}
	waitFor(t, "the node to wait for all of them", func() bool {
		return strings.Count(strings.Join(ourGoroutines(), "\n"), ").receiveFirstFrame(") >= maxConcurrentJoins
	})
	if answer, err := SendJoinRequest(t.Context(), nil, nil, addr, nil); err != nil || !bytes.Equal(answer, []byte("welcome")) {
		t.Errorf("%q, %v", answer, err)
	}
}

// transition is a network whose nodes are at different steps of the way from plain text to TLS.
type transition struct {
	issuing
	steps map[string]string // by name: "", "optional" or "required"
}

func (n transition) certificates(t testing.TB, name string) *Certificates {
	c := NewIssuedCertificates()
	if n.steps[name] != "" {
		c.Use(n.issue(t, uint64(name[1]-'0'), time.Hour), []*x509.Certificate{n.authority.Certificate})
	}
	if n.steps[name] == "required" {
		c.RequireTLS()
	}
	return c
}

// While a cluster gets its first certificates, nodes that are one step apart reach each other in
// both directions.
func TestLinksWhileAClusterGetsCertificates(t *testing.T) {
	for _, steps := range []map[string]string{
		{"n1": "", "n2": "optional"}, {"n1": "optional", "n2": "optional"}, {"n1": "optional", "n2": "required"},
	} {
		n := transition{newIssuing(t), steps}
		for _, node := range startNodes(t, n, &fakeHandler{}, &fakeHandler{}) {
			waitLinks(t, node)
		}
	}
}
