package systemgroup

import (
	"bytes"
	"testing"
	"time"

	"lockd/internal/access"
	"lockd/sharding/shardpb"
)

func (m *testMachine) change(c access.Change, refusal string) {
	m.t.Helper()
	m.send(&shardpb.SystemCommand{
		Op: &shardpb.SystemCommand_ChangeAccess{ChangeAccess: EncodeAccessChange(c)}, Format: m.State.Format, AtUnixMs: 1000,
	}, refusal)
}

func invitationBy(maker access.InvitationMaker, text string) access.Change {
	return access.Change{InvitationMaker: maker, Invitation: &access.Invitation{
		Hash: access.HashInvitation(text), Node: "*", Uses: 5, ExpiresAt: time.UnixMilli(9000),
	}}
}

func grantOf(name string, verb access.Verb) access.Change {
	return access.Change{Grant: &access.Grant{Name: name, Rules: access.Rules{{Verb: verb}}}}
}

func TestInvitationEndsWithItsMaker(t *testing.T) {
	_, token := testToken(1, "ops", "admin")
	_, twin := testToken(2, "ops", "admin")
	_, successor := testToken(3, "ops", "admin")
	issuer := access.Issuer{Name: "ci", URL: "https://ci.example.com", Audience: "lockd", NameClaim: "sub"}
	changed := issuer
	changed.Audience = "other"
	byToken := access.InvitationMaker{Name: "ops", Token: token.ID}
	byName := access.InvitationMaker{Name: "ops"}
	byJWT := access.InvitationMaker{Name: "ci:main", Issuer: "ci"}
	byOperator := access.InvitationMaker{Name: "ops", IsOperator: true}
	rotate := func(ms int64) access.Change {
		return access.Change{NewToken: successor, EndedToken: token.ID, EndsAt: time.UnixMilli(ms)}
	}
	revoke := func(text string) access.Change {
		return access.Change{RevokedInvitation: access.IDOfInvitation(access.HashInvitation(text))}
	}
	for _, tt := range []struct {
		name   string
		maker  access.InvitationMaker
		change access.Change
		ends   bool
	}{
		{"it is revoked", byOperator, revoke("text"), true},
		{"another one is revoked", byToken, revoke("other"), false},
		{"its token is revoked", byToken, access.Change{EndedToken: token.ID}, true},
		{"another token of the name is revoked", byToken, access.Change{EndedToken: twin.ID}, false},
		{"the grace of its token is over", byToken, rotate(1500), true},
		{"the grace of its token is not over", byToken, rotate(2500), false},
		{"a grant with the name of its token loses admin", byToken, grantOf("op*", access.Read), false},
		{"its certificate loses admin", byName, grantOf("op*", access.Read), true},
		{"another name loses admin", byName, grantOf("ci:*", access.Read), false},
		{"its JWT loses admin", byJWT, grantOf("ci:*", access.Read), true},
		{"its issuer is removed", byJWT, access.Change{RemovedIssuer: "ci"}, true},
		{"its issuer is changed", byJWT, access.Change{Issuer: &changed}, true},
		{"its issuer is added again", byJWT, access.Change{Issuer: &issuer}, false},
		{"the operator needs no grant", byOperator, grantOf("op*", access.Read), false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			m := newTestMachine(t, true)
			m.State.Format = RevocableInvitationsFormat
			grants := []access.Change{{Issuer: &issuer}, grantOf("op*", access.Admin), grantOf("ci:*", access.Admin)}
			for _, c := range append(grants, access.Change{NewToken: token}, access.Change{NewToken: twin}) {
				m.change(c, "")
			}
			m.change(invitationBy(tt.maker, "text"), "")
			m.change(invitationBy(byOperator, "other"), "")
			m.change(tt.change, "")
			for _, c := range grants { // they do not revive it
				m.change(c, "")
			}
			refusal := ""
			if tt.ends {
				refusal = "was revoked"
			}
			m.join("n3", "key", "text", 2000, refusal)
		})
	}
}

// A node checks a request before the system group applies it, and the maker may lose admin in between.
func TestInvitationOfALostMakerIsRefused(t *testing.T) {
	m := newTestMachine(t, true)
	m.State.Format = RevocableInvitationsFormat
	for _, maker := range []access.InvitationMaker{{Name: "a", Token: "00000000"}, {Name: "a"}, {Name: "a:b", Issuer: "a"}} {
		m.change(invitationBy(maker, "text"), "no longer has admin")
	}
}

func TestInvitationExpiresWithItsToken(t *testing.T) {
	m := newTestMachine(t, true)
	m.State.Format = RevocableInvitationsFormat
	_, token := testToken(1, "ops", "admin")
	token.ExpiresAt = time.UnixMilli(3000)
	m.change(access.Change{NewToken: token}, "")
	m.change(invitationBy(access.InvitationMaker{Name: "ops", Token: token.ID}, "text"), "")
	m.join("n3", "key 3", "text", 2999, "")
	m.join("n4", "key 4", "text", 3001, "has expired")
}

func TestNewAuthorityEndsInvitations(t *testing.T) {
	// Entries of earlier formats replay by their own rules.
	for format, refusal := range map[uint64]string{RevocableInvitationsFormat: "was revoked", 5: ""} {
		m := newTestMachine(t, true)
		m.setFormat(format)
		m.invite("old", "*", 5)
		second := m.newAuthority()
		m.changeAccess(&shardpb.ChangeAccess{Authority: second}, "")
		m.invite("new", "*", 5)
		m.changeAccess(&shardpb.ChangeAccess{Authority: second}, "") // repeated
		m.join("n3", "key 3", "old", 1000, refusal)
		m.join("n4", "key 4", "new", 1000, "")
	}
}

func TestInvitationOfAnEarlierFormatIsListedAndRevocable(t *testing.T) {
	m := newTestMachine(t, true)
	m.setFormat(RevocableInvitationsFormat - 1)
	m.invite("old", "*", 5)
	id := access.IDOfInvitation(access.HashInvitation("old"))
	m.change(access.Change{RevokedInvitation: id}, "has no revocable invitations")
	m.change(invitationBy(access.InvitationMaker{Name: "ops", IsOperator: true}, "new"), "has no revocable invitations")

	install, err := m.Restore(bytes.NewReader(shardpb.MustMarshal(m.State)))
	if err != nil {
		t.Fatal(err)
	}
	install()
	m.setFormat(RevocableInvitationsFormat)
	m.change(grantOf("ops", access.Read), "")
	m.join("n3", "key 3", "old", 1000, "")
	if i := m.learned.Current().AccessPolicy.FindInvitation(id); i == nil || i.Uses != 4 {
		t.Fatalf("the policy has %+v, want an invitation with 4 uses", i)
	}
	m.change(access.Change{RevokedInvitation: id}, "")
	if left := m.learned.Current().AccessPolicy.Invitations; len(left) > 0 {
		t.Errorf("the policy still has %+v", left)
	}
	m.join("n4", "key 4", "old", 1000, string(id)+" was revoked")
}
