package systemgroup

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/internal/access"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// testMachine is the system group's state machine of a cluster of the nodes n1 and n2.
type testMachine struct {
	*StateMachine
	t     *testing.T
	index uint64
}

// newTestMachine returns a cluster with an authority if it is secured.
func newTestMachine(t *testing.T, secured bool) *testMachine {
	t.Helper()
	s := testSystem(routing.NewTopologyCache())
	s.bootstrapTemplate.Access = &shardpb.Access{Secured: secured}
	s.StartLeading(0, 1)
	proposals, _ := s.CollectProposals(time.Second, 0)
	m := &testMachine{StateMachine: s, t: t}
	m.apply(proposals[0].Data, "")
	return m
}

// apply applies an entry, which must be refused for a reason that contains refusal. A refused
// entry must not change anything.
func (m *testMachine) apply(entry []byte, refusal string) *shardpb.SystemApplied {
	m.t.Helper()
	before := proto.CloneOf(m.State)
	m.index++
	a := m.Apply(0, consensus.Entry{Index: m.index, Term: 1, Data: entry}).(*shardpb.SystemApplied)
	if refusal == "" && a.Refused != "" || !strings.Contains(a.Refused, refusal) {
		m.t.Errorf("refused: %q, want %q", a.Refused, refusal)
	}
	if a.Refused != "" && !proto.Equal(m.State, before) {
		m.t.Errorf("the entry is refused (%s), but the state has changed", a.Refused)
	}
	return a
}

func (m *testMachine) changeAccess(c *shardpb.ChangeAccess, refusal string) {
	m.t.Helper()
	m.apply(shardpb.MustMarshal(&shardpb.SystemCommand{AtUnixMs: 1000, Op: &shardpb.SystemCommand_ChangeAccess{ChangeAccess: c}}), refusal)
}

// NewAuthority returns an authority that replaces the present one.
func (m *testMachine) newAuthority() *shardpb.Authority {
	m.t.Helper()
	a, err := NewAuthority(nil)
	if err != nil {
		m.t.Fatal(err)
	}
	return a
}

// reportCertificate registers a node that has a certificate of an authority.
func (m *testMachine) reportCertificate(node uint64, by *shardpb.Authority) {
	m.t.Helper()
	n := proto.CloneOf(m.findNode(node))
	n.Authority = by.KeyHash
	m.apply(shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_RegisterNode{RegisterNode: &shardpb.RegisterNode{Node: n}}}), "")
}

// invite makes an invitation that expires when the wall clock shows 2000 ms.
func (m *testMachine) invite(text, node string, uses uint32) {
	m.t.Helper()
	m.changeAccess(&shardpb.ChangeAccess{Invitation: testInvitation(text, node, uses)}, "")
}

func testInvitation(text, node string, uses uint32) *shardpb.Invitation {
	hash := access.HashInvitation(text)
	return &shardpb.Invitation{Hash: hash[:], Node: node, Uses: uses, ExpiresAtUnixMs: 2000}
}

// join lets a process with a key ask to join, and returns its raft id.
func (m *testMachine) join(name, key, invitation string, atUnixMs int64, refusal string) uint64 {
	m.t.Helper()
	add := &shardpb.AddNode{Node: &shardpb.Node{Name: name, Nonce: []byte(key), Format: m.State.Format}}
	if invitation != "" {
		hash := access.HashInvitation(invitation)
		add.Invitation = hash[:]
	}
	return m.apply(shardpb.MustMarshal(&shardpb.SystemCommand{AtUnixMs: atUnixMs, Op: &shardpb.SystemCommand_AddNode{AddNode: add}}), refusal).Node
}

func (m *testMachine) requireAuthorities(when string, isEncrypted bool, want ...*shardpb.Authority) {
	m.t.Helper()
	hashes := func(all []*shardpb.Authority) (hashes []string) {
		for _, a := range all {
			hashes = append(hashes, fmt.Sprintf("%x", a.KeyHash[:4]))
		}
		return hashes
	}
	if got, want := fmt.Sprint(hashes(m.State.Authorities)), fmt.Sprint(hashes(want)); got != want || m.State.Encrypted != isEncrypted {
		m.t.Errorf("%s: the authorities are %s, encrypted: %v; want %s, %v", when, got, m.State.Encrypted, want, isEncrypted)
	}
}

// An old authority is trusted until every node has a certificate of the new one. Only then can
// there be a third one.
func TestReplacedAuthority(t *testing.T) {
	m := newTestMachine(t, true)
	first, second, third := m.State.Authorities[0], m.newAuthority(), m.newAuthority()
	m.requireAuthorities("at first", true, first)
	m.changeAccess(&shardpb.ChangeAccess{Authority: second}, "")
	m.changeAccess(&shardpb.ChangeAccess{Authority: second}, "") // repeated, because the answer was lost
	m.requireAuthorities("replaced", true, second, first)
	m.changeAccess(&shardpb.ChangeAccess{Authority: third}, "some nodes have no certificate of the present authority yet")
	m.reportCertificate(1, second)
	m.requireAuthorities("one node has a new certificate", true, second, first)
	m.reportCertificate(2, second)
	m.requireAuthorities("both nodes have new certificates", true, second)
	m.changeAccess(&shardpb.ChangeAccess{Authority: third}, "")
	m.requireAuthorities("replaced again", true, third, second)
}

// A cluster that was open refuses connections without TLS, and lets nodes join, only when all
// nodes have certificates.
func TestFirstAuthorityOfAnOpenCluster(t *testing.T) {
	m := newTestMachine(t, false)
	m.changeAccess(&shardpb.ChangeAccess{Invitation: testInvitation("early", "n3", 1)}, "the cluster is open: every process can join it without an invitation")
	if id := m.join("n3", "key 3", "", 1000, ""); id != 3 {
		t.Errorf("n3 has raft id %d", id)
	}
	first := m.newAuthority()
	m.changeAccess(&shardpb.ChangeAccess{Authority: first, Secure: true}, "")
	m.requireAuthorities("no node has a certificate", false, first)
	m.changeAccess(&shardpb.ChangeAccess{Authority: m.newAuthority()}, "some nodes have no certificate of the present authority yet")
	m.reportCertificate(1, first)
	m.reportCertificate(2, first)
	m.invite("text", "n4", 1)
	m.join("n4", "key 4", "text", 1000, "join when all its nodes have certificates")
	m.reportCertificate(3, first)
	m.requireAuthorities("all nodes have certificates", true, first)
	m.join("n4", "key 4", "text", 1000, "")
}

// A change with several parts is made as a whole or not at all.
func TestRefusedChangeOfAccessChangesNothing(t *testing.T) {
	m := newTestMachine(t, true)
	_, token := testToken(1, "ci", "read")
	m.changeAccess(&shardpb.ChangeAccess{Token: encodeToken(token)}, "")
	other := encodeToken(token)
	other.Hash = make([]byte, len(other.Hash))
	m.changeAccess(&shardpb.ChangeAccess{Authority: m.newAuthority(), Token: other}, "another token with the id")
	m.changeAccess(&shardpb.ChangeAccess{Invitation: testInvitation("text", "n3", 1), Token: other}, "another token with the id")
}

func TestInvitations(t *testing.T) {
	for _, tt := range []struct {
		name, node, invitation string
		atUnixMs               int64
		refusal                string
	}{
		{"the invited node", "n3", "for n3", 2000, ""},
		{"without an invitation", "n3", "", 1000, "a new node needs an invitation: lockd access invite n3"},
		{"an unknown invitation", "n3", "for n4", 1000, "was used or has expired: make another one with lockd access invite n3"},
		{"an expired invitation", "n3", "for n3", 2001, "was used or has expired: make another one with lockd access invite n3"},
		{"another name", "n4", "for n3", 1000, `the invitation is for node "n3"`},
		{"a name that begins like the invited one", "n33", "for n3", 1000, `the invitation is for node "n3"`},
		{"the name of a member", "n2", "for all", 1000, `has a node "n2" already`},
		{"one of many names", "db-7", "for db", 1000, ""},
		{"none of many names", "web-7", "for db", 1000, `the invitation is for node "db-*"`},
		{"any name", "web-7", "for all", 1000, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			m := newTestMachine(t, true)
			m.invite("for n3", "n3", 1)
			m.invite("for db", "db-*", 1)
			m.invite("for all", "*", 1)
			m.join(tt.node, "key", tt.invitation, tt.atUnixMs, tt.refusal)
		})
	}
}

// An invitation lets as many nodes join as it has uses. A node that asks again, because it was
// killed or the answer was lost, uses it once, and is the same node, also after the end of the
// invitation.
func TestInvitationIsUsedOncePerNode(t *testing.T) {
	m := newTestMachine(t, true)
	m.invite("text", "*", 2)
	for range 2 {
		if id := m.join("n3", "key 3", "text", 1000, ""); id != 3 {
			t.Errorf("n3 has raft id %d", id)
		}
	}
	m.join("n4", "key 4", "text", 1000, "")
	m.join("n5", "key 5", "text", 1000, "was used")
	if id := m.join("n3", "key 3", "text", 9000, ""); id != 3 {
		t.Errorf("n3 has raft id %d", id)
	}
	m.join("n3", "key of a thief", "text", 1000, "was used")
	if len(m.State.Invitations) > 0 {
		t.Errorf("the cluster still has %v", m.State.Invitations)
	}
}

// A removed node needs an empty data directory, and so another key, to join again.
func TestRemovedNodeIsNotInvitedAgain(t *testing.T) {
	m := newTestMachine(t, true)
	m.State.Removed = []*shardpb.Node{{Id: 9, Name: "n3", Nonce: []byte("old key")}}
	m.invite("text", "n3", 1)
	m.join("n3", "old key", "text", 1000, "join with an empty data directory")
	m.join("n3", "new key", "text", 1000, "")
}

// The nodes of a cluster with an authority can get certificates of the operator's own one later.
func TestNodeWithOwnCertificateNeedsNoInvitation(t *testing.T) {
	m := newTestMachine(t, true)
	add := &shardpb.AddNode{Node: &shardpb.Node{Name: "n3", Nonce: []byte("nonce"), Format: m.State.Format}, HasOwnCertificate: true}
	m.apply(shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_AddNode{AddNode: add}}), "")
}

func TestNumberOfInvitationsIsLimited(t *testing.T) {
	m := newTestMachine(t, true)
	for i := range maxInvitations {
		m.invite(fmt.Sprint(i), "n3", 1)
	}
	m.invite("0", "n3", 1) // repeated
	more := testInvitation("one more", "n3", 1)
	m.changeAccess(&shardpb.ChangeAccess{Invitation: more}, "wait until some expire")
	for _, i := range m.State.Invitations[:10] {
		i.ExpiresAtUnixMs = 999
	}
	m.changeAccess(&shardpb.ChangeAccess{Invitation: more}, "")
	if n := len(m.State.Invitations); n != maxInvitations { // only one has given way
		t.Errorf("the cluster has %d invitations", n)
	}
}

func TestMalformedInvitationsAndAuthoritiesAreRefused(t *testing.T) {
	m := newTestMachine(t, true)
	good, other := m.newAuthority(), m.newAuthority()
	for name, c := range map[string]*shardpb.ChangeAccess{
		"an invitation without a node":           {Invitation: testInvitation("text", "", 1)},
		"an invitation without a use":            {Invitation: testInvitation("text", "n3", 0)},
		"an invitation without a hash":           {Invitation: &shardpb.Invitation{Node: "n3", Uses: 1}},
		"an authority with the hash of another":  {Authority: &shardpb.Authority{KeyHash: other.KeyHash, Encoded: good.Encoded}},
		"an authority without a key":             {Authority: &shardpb.Authority{KeyHash: good.KeyHash, Encoded: good.Encoded[:len(good.Encoded)/2]}},
		"an authority with an invitation":        {Authority: good, Invitation: testInvitation("text", "n3", 1)},
		"an authority that is no PEM":            {Authority: &shardpb.Authority{KeyHash: good.KeyHash, Encoded: []byte("text")}},
		"an authority with the key of another":   {Authority: &shardpb.Authority{KeyHash: good.KeyHash, Encoded: withKeyOf(good, other)}},
		"an authority with a broken certificate": {Authority: &shardpb.Authority{KeyHash: good.KeyHash, Encoded: []byte(strings.Replace(string(good.Encoded), "MII", "MIA", 1))}},
	} {
		if validateAccess(c) == nil && checkAuthority(c.Authority) == nil {
			t.Errorf("%s is accepted", name)
		}
	}
	for _, c := range []*shardpb.ChangeAccess{{Authority: good}, {Invitation: testInvitation("text", "n3", 1)}} {
		if err := errors.Join(validateAccess(c), checkAuthority(c.Authority)); err != nil {
			t.Error(err)
		}
	}
}

// withKeyOf returns the certificate of an authority with the private key of another one.
func withKeyOf(a, other *shardpb.Authority) []byte {
	const key = "-----BEGIN PRIVATE KEY"
	certificate, _, _ := strings.Cut(string(a.Encoded), key)
	_, private, _ := strings.Cut(string(other.Encoded), key)
	return []byte(certificate + key + private)
}
