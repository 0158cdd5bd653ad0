package main

import (
	"bytes"
	"context"
	"net"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"lockd/internal/access"
)

func TestExposure(t *testing.T) {
	local, all := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}, &net.TCPAddr{IP: net.IPv6unspecified}
	private := &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1)}
	clientTLS, bothTLS := Config{TLS: TLSConfig{Cert: "c"}}, Config{TLS: TLSConfig{Cert: "c", PeerCert: "p"}}
	peerTLS, securePeerTLS := Config{TLS: TLSConfig{PeerCert: "p"}}, Config{Secure: true, TLS: TLSConfig{PeerCert: "p"}}
	clientCA := Config{TLS: TLSConfig{Cert: "c", ClientCA: "a"}}
	type outcome struct {
		restrictsClients, restrictsPeers  bool
		insecureIfOpen, insecureIfSecured bool
		warnings                          int
	}
	for name, tt := range map[string]struct {
		config              Config
		rest, consul, peers net.Addr
		want                outcome
	}{
		"loopback":                    {Config{}, local, local, local, outcome{}},
		"REST":                        {Config{}, all, local, local, outcome{true, false, true, true, 1}},
		"REST on a private address":   {Config{}, private, local, local, outcome{true, false, true, true, 1}},
		"Consul":                      {Config{}, local, all, local, outcome{true, false, true, true, 1}},
		"peers":                       {Config{}, local, local, all, outcome{false, true, true, true, 1}},
		"all":                         {Config{}, all, all, all, outcome{true, true, true, true, 3}},
		"--insecure":                  {Config{Insecure: true}, all, all, all, outcome{false, false, true, true, 3}},
		"--insecure on loopback":      {Config{Insecure: true}, local, local, local, outcome{false, false, true, true, 0}},
		"--secure":                    {Config{Secure: true}, all, all, all, outcome{insecureIfOpen: true}},
		"TLS for clients":             {clientTLS, all, all, all, outcome{false, true, true, true, 1}},
		"--client-ca":                 {clientCA, all, all, local, outcome{}},
		"--client-ca, plain peers":    {clientCA, all, all, all, outcome{false, true, true, true, 1}},
		"TLS for both":                {bothTLS, all, all, all, outcome{insecureIfOpen: true}},
		"TLS for peers, local REST":   {peerTLS, local, local, all, outcome{}},
		"--secure with TLS for peers": {securePeerTLS, all, local, all, outcome{true, false, true, true, 1}},
	} {
		e := tt.config.exposure([]net.Addr{tt.rest, tt.consul}, tt.peers)
		var logs bytes.Buffer
		e.logPlainListeners(zerolog.New(&logs))
		warnings := strings.Count(logs.String(), `"level":"warn"`)
		ifOpen, ifSecured := e.isInsecure(&access.Policy{Open: true}), e.isInsecure(new(access.Policy))
		got := outcome{e.restrictsClients(), e.restrictsPeers(), ifOpen, ifSecured, warnings}
		if got != tt.want {
			t.Errorf("%s: got %+v, want %+v", name, got, tt.want)
		}
	}
}

func policyForAnyone(t *testing.T, rule string) *access.Policy {
	rules, err := access.ParseRules([]string{rule})
	if err != nil {
		t.Fatal(err)
	}
	return &access.Policy{Grants: []access.Grant{{Name: access.Anyone, Rules: rules}}}
}

func TestSecuredNodeIsInsecureWhileAnyoneMayLockEverything(t *testing.T) {
	all := &net.TCPAddr{IP: net.IPv6unspecified}
	// In a secured cluster, --client-ca does not keep anonymous callers out.
	ownTLS, clientCA := TLSConfig{Cert: "c", PeerCert: "p"}, TLSConfig{Cert: "c", PeerCert: "p", ClientCA: "a"}
	for _, c := range []Config{{TLS: ownTLS}, {TLS: clientCA}, {Secure: true}, {Secure: true, TLS: clientCA}} {
		for rule, isUnlimited := range map[string]bool{
			"lock": true, "lock:*": true, "lock:*/*": true, "admin": true,
			"lock:jobs": false, "lock:*/a*": false, "read": false, "metrics": false,
		} {
			want := isUnlimited && !c.Secure
			if got := c.exposure([]net.Addr{all}, all).isInsecure(policyForAnyone(t, rule)); got != want {
				t.Errorf("anyone has %s, secure %v, %+v: insecure is %v", rule, c.Secure, c.TLS, got)
			}
		}
	}
}

// policySequence changes to its next policy whenever one has been read, and calls done after the last.
type policySequence struct {
	policies []*access.Policy
	done     func()
}

func (s *policySequence) AccessPolicy(context.Context) (*access.Policy, error) {
	p := s.policies[0]
	if s.policies = s.policies[1:]; len(s.policies) == 0 {
		s.done()
	}
	return p, nil
}

func (s *policySequence) AccessChanged() <-chan struct{} {
	changed := make(chan struct{})
	close(changed)
	return changed
}

func TestLogWarnsOnceOfEachGrantToAnyone(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	locking, reading := policyForAnyone(t, "lock"), policyForAnyone(t, "read")
	policies := []*access.Policy{{Open: true}, reading, locking, locking, reading, locking}
	var logs bytes.Buffer
	logGrantToAnyone(ctx, &policySequence{policies, cancel}, zerolog.New(&logs))
	if n := strings.Count(logs.String(), "lockd access allow anyone"); n != 2 {
		t.Errorf("%d warnings, want 2:\n%s", n, &logs)
	}
}

func TestNodeOnLoopbackDoesNotWarn(t *testing.T) {
	logs := new(bytes.Buffer)
	start(t, logs, "--data-dir", t.TempDir()).Stop()
	if text := logs.String(); strings.Contains(text, "--insecure") || strings.Contains(text, "the cluster is open") {
		t.Errorf("a node on loopback warns:\n%s", text)
	}
}
