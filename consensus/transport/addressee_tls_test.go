package transport

import (
	"crypto/tls"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"lockd/consensus/founding"
	"lockd/internal/pki"
	"lockd/internal/testing/testca"
)

// refusalCounts has the refusals of a node, and those of them that would stop it if it were a founder.
type refusalCounts struct{ all, calls atomic.Int64 }

func countRefusals(t *testing.T, cfg *Config) *refusalCounts {
	counts, cluster := new(refusalCounts), cfg.LocalHello.ClusterID
	cfg.OnRefusal = func(from string, reason error) {
		counts.all.Add(1)
		if call, ok := errors.AsType[*founding.Call](reason); ok {
			counts.calls.Add(1)
			if want := (founding.Call{Name: "n2", Cluster: cluster, CallerCluster: "c", Source: from}); *call != want {
				t.Errorf("the call is %#v, want %#v", *call, want)
			}
		}
	}
	return counts
}

func (c *refusalCounts) require(t *testing.T, wantCall bool) {
	t.Helper()
	if all, calls := c.all.Load(), c.calls.Load(); all == 0 || (calls > 0) != wantCall {
		t.Errorf("%d of %d refusals are calls; want any: %v", calls, all, wantCall)
	}
}

func TestR34FormerPeersStopAFounderWithAnotherCA(t *testing.T) {
	for name, tt := range map[string]struct {
		change   func(t *testing.T, founder *Config)
		wantCall bool
	}{
		"former peer":        {func(*testing.T, *Config) {}, true},
		"open founder":       {func(_ *testing.T, c *Config) { c.Certificates = NewIssuedCertificates() }, true},
		"other name":         {func(_ *testing.T, c *Config) { c.LocalHello.Name = "other" }, false},
		"member of the same": {func(_ *testing.T, c *Config) { c.LocalHello.ClusterID = "c" }, false},
		"no cluster yet":     {func(_ *testing.T, c *Config) { c.LocalHello.ClusterID = "" }, true}, // for R51
		"refused source": {func(_ *testing.T, c *Config) {
			c.Listener = checkedListener{Listener: c.Listener}
		}, false},
		"operator's certificates": {func(t *testing.T, c *Config) {
			ca := testca.New(t)
			files := testca.WriteFiles(t, t.TempDir(), ca.Issue(testca.Request{DNSNames: []string{"n2"}}), ca)
			var err error
			c.Certificates, err = LoadCertificates(CertificateConfig{
				NodeName: "n2", CertificateFile: files.Certificate, KeyFile: files.Key, AuthorityFile: files.Authorities,
			})
			if err != nil {
				t.Fatal(err)
			}
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cfgs := configs(t, securedPipes{newPipes(), newIssuing(t)}, 2)
				caller, founder := cfgs[0], cfgs[1]
				founder.PeerAddresses, founder.LocalHello.ClusterID = nil, "new"
				founder.Certificates = newIssuing(t).certificates(t, "n2")
				tt.change(t, &founder)
				refusals := countRefusals(t, &founder)
				startNode(t, founder, &fakeHandler{})
				startNode(t, caller, &fakeHandler{peerName: func(uint64) string { return "n2" }})
				time.Sleep(5 * time.Second) // virtual
				refusals.require(t, tt.wantCall)
			})
		})
	}
}

func TestR34StrangersDoNotStopASecuredFounder(t *testing.T) {
	n := newIssuing(t)
	for name, call := range map[string]func(addr string) error{
		"port scan": func(addr string) error {
			conn, err := dialTCP(t.Context(), addr)
			if err != nil {
				return err
			}
			return conn.Close()
		},
		"curl": func(addr string) error {
			conn, err := tls.Dial("tcp", addr, &tls.Config{NextProtos: []string{"h2", "http/1.1"}})
			if err == nil {
				return errors.Join(errors.New("the certificate is accepted"), conn.Close())
			}
			return nil
		},
		"wrong invitation": func(addr string) error {
			certificates := CertificatesToJoin(pki.HashKey(newIssuing(t).authority.Certificate))
			if _, err := SendJoinRequest(t.Context(), nil, certificates, addr, nil); err == nil {
				return errors.New("the node has joined")
			}
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			founder := configs(t, n, 1)[0]
			refusals := countRefusals(t, &founder)
			startNode(t, founder, &fakeHandler{})
			if err := call(founder.Listener.Addr().String()); err != nil {
				t.Fatal(err)
			}
			waitFor(t, "a refusal", func() bool { return refusals.all.Load() > 0 })
			refusals.require(t, false)
		})
	}
}

// The name of the peer leads elsewhere, so the founder has only inherited its last IP address.
func TestR34CallAtALastAddressStopsNoSecuredFounder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNamedNetwork(t, newIssuing(t))
		_, two := n.startBoth(&fakeHandler{peerName: func(uint64) string { return "n2" }})
		n.set(brokenLookups["fails"], "")
		two.Close()
		founder := n.cfgs[1]
		founder.LocalHello.ClusterID, founder.Certificates = "new", newIssuing(t).certificates(t, "n2")
		refusals := countRefusals(t, &founder)
		n.start(founder, oldIPOfTwo, &fakeHandler{})
		time.Sleep(5 * time.Second) // virtual
		refusals.require(t, false)
	})
}
