package sharding

import (
	"errors"
	"strings"
	"testing"

	"lockd/internal/access"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
	"lockd/sharding/systemgroup"
)

func TestIssuersNeedTheirFormat(t *testing.T) {
	old := &routing.Topology{ClusterFormat: systemgroup.IssuerFormat - 1, AccessPolicy: &access.Policy{}}
	if err := issuerRefusal(old, access.Change{Issuer: &access.Issuer{Name: "ci"}}); !errors.Is(err, errNoIssuerFormat) {
		t.Errorf("an issuer during an upgrade: %v", err)
	}
	if err := issuerRefusal(old, access.Change{Grant: &access.Grant{Name: "ci"}}); err != nil {
		t.Errorf("a grant during an upgrade: %v", err)
	}
}

func TestEveryNodeFollowsTheIssuers(t *testing.T) { inBubble(t, testEveryNodeFollowsTheIssuers) }

func testEveryNodeFollowsTheIssuers(t *testing.T) {
	nodes := startNodes(t, 3)
	awaitTopologyThat(t, nodes, "a format with issuers", func(t *routing.Topology) bool {
		return t.ClusterFormat >= systemgroup.IssuerFormat
	})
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
	for _, c := range []struct {
		name   string
		format uint64
		want   bool
	}{{"new", 7, true}, {"new", 6, false}, {"off", 7, false}, {"on", 7, true}} {
		change := access.Change{Issuer: &access.Issuer{Name: c.name}, UsesDefaultRenewal: true}
		got := issuerWithDefaults(&routing.Topology{ClusterFormat: c.format, AccessPolicy: policy}, change)
		if got.RenewBySecret != c.want {
			t.Errorf("%+v: got %t", c, got.RenewBySecret)
		}
	}
}
