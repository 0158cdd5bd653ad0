package sharding

import (
	"strings"
	"testing"

	"lockd/internal/access"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

func TestEveryNodeFollowsTheIssuers(t *testing.T) { inBubble(t, testEveryNodeFollowsTheIssuers) }

func testEveryNodeFollowsTheIssuers(t *testing.T) {
	nodes := startNodes(t, 3)
	issuer := &access.Issuer{Name: "ci", URL: "https://ci.example", Audience: "lockd", NameClaim: "sub", JWKS: []byte("{}")}
	for by, c := range []access.Change{{Issuer: issuer}, {RemovedIssuer: "ci"}} {
		mustChangeAccess(t, nodes, by, c)
		for _, n := range nodes {
			if got := n.core.Topology().AccessPolicy.FindIssuer("ci"); issuer.Equal(got) != (c.Issuer != nil) {
				t.Errorf("after %+v, %s has %+v", c, n.cfg.Name, got)
			}
		}
	}
}

func TestBackupWithAMalformedIssuerIsRefused(t *testing.T) {
	issuers := []*shardpb.AccessIssuer{{Name: "ci", Url: "https://ci.example", NameClaim: "sub"}}
	plan := &RestorePlan{manifest: backupManifest{Access: shardpb.MustMarshal(&shardpb.Access{Issuers: issuers})}}
	if err := plan.decodeAccess(); err == nil || !strings.Contains(err.Error(), `"ci"`) {
		t.Errorf("got %v, want an error that names the issuer", err)
	}
}

func TestRenewBySecretIsOnOnlyForNewIssuers(t *testing.T) {
	policy := &access.Policy{Issuers: []access.Issuer{{Name: "off"}, {Name: "on", RenewBySecret: true}}}
	for name, want := range map[string]bool{"new": true, "off": false, "on": true} {
		change := access.Change{Issuer: &access.Issuer{Name: name}, UsesDefaultRenewal: true}
		if got := issuerWithDefaults(&routing.Topology{AccessPolicy: policy}, change); got.RenewBySecret != want {
			t.Errorf("issuer %q: got %t, want %t", name, got.RenewBySecret, want)
		}
	}
}
