package systemgroup

import (
	"fmt"
	"slices"
	"testing"

	"lockd/internal/access"
	"lockd/sharding/shardpb"
)

func testIssuer(name string) *access.Issuer {
	return &access.Issuer{Name: name, URL: "https://" + name + ".example", Audience: "lockd", NameClaim: "sub"}
}

func issuerCommand(c access.Change) *shardpb.SystemCommand {
	op := &shardpb.SystemCommand_ChangeAccess{ChangeAccess: EncodeAccessChange(c)}
	return &shardpb.SystemCommand{Op: op, Format: IssuerFormat}
}

func TestGrantsNeverPassBetweenCertificatesAndIssuers(t *testing.T) {
	m := newTestMachine(t, true)
	change := func(c access.Change, refusal string) {
		t.Helper()
		m.send(issuerCommand(c), refusal)
	}
	for _, name := range []string{"ci", "k8s"} {
		change(access.Change{Issuer: testIssuer(name)}, "")
	}
	for _, name := range []string{"ci*", "ci:*", "ci:job", "corp:host", "k8s:pod"} {
		change(access.Change{Grant: &access.Grant{Name: name, Rules: access.Rules{{Verb: access.Read}}}}, "")
	}
	change(access.Change{Issuer: testIssuer("corp")}, `the grant "corp:host" is for client certificates`)

	moved, renamed, twin, rotated := testIssuer("k8s"), testIssuer("k8s"), testIssuer("k8s"), testIssuer("k8s")
	moved.URL, renamed.NameClaim, twin.Name = "https://other.example", "email", "twin"
	rotated.Audience, rotated.JWKS, rotated.CA = "prod", []byte("keys"), []byte("ca")
	change(access.Change{Issuer: moved}, "its grants would match other callers")
	change(access.Change{Issuer: renamed}, "its grants would match other callers")
	change(access.Change{Issuer: twin}, "the issuer k8s already has this URL")
	for range 2 { // the log can have a change twice
		change(access.Change{Issuer: rotated}, "")
		change(access.Change{RemovedIssuer: "ci"}, "")
	}
	change(access.Change{RemovedIssuer: "corp"}, "") // it is no issuer, so its grant stays

	p := AccessPolicy(m.State.Access)
	if len(p.Issuers) != 1 || !rotated.Equal(&p.Issuers[0]) {
		t.Errorf("the issuers are %+v, want %+v", p.Issuers, rotated)
	}
	var grants []string
	for _, g := range p.Grants {
		grants = append(grants, g.Name)
	}
	if want := []string{"ci*", "corp:host", "k8s:pod"}; !slices.Equal(grants, want) {
		t.Errorf("the grants are %q, want %q", grants, want)
	}

	change(access.Change{Grant: &access.Grant{Name: "k8s:pod"}}, "")
	change(access.Change{Issuer: moved}, "")
}

func TestInvalidChangesOfIssuersAreRefused(t *testing.T) {
	m := newTestMachine(t, true)
	for _, c := range []access.Change{{Issuer: testIssuer("ci")}, {RemovedIssuer: "ci"}} {
		old := issuerCommand(c)
		old.Format = IssuerFormat - 1
		m.send(old, "has no issuers")
	}
	bySecret := testIssuer("ci")
	bySecret.RenewBySecret = true
	m.send(issuerCommand(access.Change{Issuer: bySecret}), "has no renewals by secret")
	m.send(issuerCommand(access.Change{Issuer: testIssuer("a:b")}), "no valid name")
	m.send(issuerCommand(access.Change{Issuer: &access.Issuer{Name: "ci", URL: "https://ci.example"}}), "no audience")

	for i := range MaxIssuers {
		m.send(issuerCommand(access.Change{Issuer: testIssuer(fmt.Sprint("ci", i))}), "")
	}
	m.send(issuerCommand(access.Change{Issuer: testIssuer("more")}), "remove some")
	m.send(issuerCommand(access.Change{Issuer: testIssuer("ci42")}), "")
}
