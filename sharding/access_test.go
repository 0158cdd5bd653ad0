package sharding

import (
	"bytes"
	"context"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/rs/zerolog"

	"lockd/api"
	"lockd/consensus/storage/memstore"
	"lockd/internal/access"
	"lockd/sharding/routing"
)

func testToken(number byte, name, rule string) (text string, t *access.Token) {
	text, id, hash := access.NewToken([access.TokenRandomBytes]byte{number, 10: number})
	r, err := access.ParseRule(rule)
	if err != nil {
		panic(err)
	}
	return text, &access.Token{ID: id, Name: name, Rules: access.Rules{r}, Hash: hash, ExpiresAt: time.Now().Add(time.Hour).Truncate(time.Millisecond), MadeBy: "test"}
}

// mustChangeAccess returns when every node follows the change.
func mustChangeAccess(t *testing.T, nodes []*Node, by int, c access.Change) {
	t.Helper()
	within(t, 20*time.Second, "a change of the policy", func() bool {
		names, err := nodes[by].ChangeAccess(t.Context(), c)
		if unavailable := (*api.UnavailableError)(nil); errors.As(err, &unavailable) {
			return false // until all nodes have reported their format
		}
		if err != nil {
			t.Fatal(err)
		}
		return len(names) == len(nodes)
	})
}

func TestEveryNodeFollowsTheAccessPolicy(t *testing.T) {
	inBubble(t, testEveryNodeFollowsTheAccessPolicy)
}

func testEveryNodeFollowsTheAccessPolicy(t *testing.T) {
	nodes := startNodes(t, 3)
	may := func(n *Node, text string, need access.Need) bool {
		p, err := n.AccessPolicy(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		c, _ := p.CallerWithToken(text, time.Now())
		return c.May(need)
	}
	job, other := access.Need{Verb: access.Lock, Namespace: "jobs", LockName: "a"}, access.Need{Verb: access.Lock, Namespace: "other", LockName: "a"}
	text, token := testToken(1, "ci", "lock:jobs")
	mustChangeAccess(t, nodes, 0, access.Change{NewToken: token, Secure: true, Grant: &access.Grant{Name: "spiffe://ci", Rules: token.Rules}})
	for _, n := range nodes {
		if !may(n, text, job) || may(n, text, other) {
			t.Errorf("%s: may lock jobs: %v, others: %v", n.cfg.Name, may(n, text, job), may(n, text, other))
		}
		p, _ := n.AccessPolicy(t.Context())
		if c := p.CallerNamed("spiffe://ci"); !c.May(job) {
			t.Errorf("%s: the name has %v", n.cfg.Name, c.Rules)
		}
		if c := p.CallerNamed(access.Anyone); len(c.Rules) > 0 {
			t.Errorf("%s: anyone has %v", n.cfg.Name, c.Rules)
		}
	}
	soon := time.Now().Add(time.Minute)
	mustChangeAccess(t, nodes, 1, access.Change{EndedToken: token.ID, EndsAt: soon})
	if p, _ := nodes[2].AccessPolicy(t.Context()); p.FindToken(token.ID).ExpiresAt.UnixMilli() != soon.UnixMilli() {
		t.Errorf("the token ends at %v", p.FindToken(token.ID).ExpiresAt)
	}
	mustChangeAccess(t, nodes, 1, access.Change{EndedToken: token.ID})
	for _, n := range nodes {
		if may(n, text, job) {
			t.Errorf("%s: a revoked token is accepted", n.cfg.Name)
		}
	}
	var missing *api.NotFoundError
	if _, err := nodes[0].ChangeAccess(t.Context(), access.Change{EndedToken: token.ID}); !errors.As(err, &missing) {
		t.Errorf("revoking it again: %v", err)
	}
}

// A node that does not answer is not in the list of nodes that follow a revocation.
func TestRevocationNamesTheNodesThatFollowIt(t *testing.T) {
	inBubble(t, testRevocationNamesTheNodesThatFollowIt)
}

func testRevocationNamesTheNodesThatFollowIt(t *testing.T) {
	nodes := startNodes(t, 3)
	_, token := testToken(1, "ci", "read")
	mustChangeAccess(t, nodes, 0, access.Change{NewToken: token})
	stopNode(t, nodes[2])
	within(t, 20*time.Second, "the revocation", func() bool {
		names, err := nodes[0].ChangeAccess(t.Context(), access.Change{EndedToken: token.ID})
		if missing := (*api.NotFoundError)(nil); errors.As(err, &missing) {
			t.Fatal("an earlier attempt was applied, but failed")
		}
		if err != nil {
			return false
		}
		if !reflect.DeepEqual(names, []string{"n1", "n2"}) {
			t.Errorf("%v follow it", names)
		}
		return true
	})
}

func TestAccessChangesWithANodeDownAndALongElection(t *testing.T) {
	inBubble(t, testAccessChangesWithANodeDownAndALongElection)
}

func testAccessChangesWithANodeDownAndALongElection(t *testing.T) {
	nodes := startConfigured(t, 3, func(c *Config) { c.ElectionTimeout = 2 * time.Second })
	_, token := testToken(1, "ci", "read")
	mustChangeAccess(t, nodes, 0, access.Change{NewToken: token, Secure: true})
	awaitTopologyThat(t, nodes, "encrypted", isEncrypted)
	stopNode(t, nodes[2])
	within(t, time.Minute, "a leader of the system group", func() bool {
		_, err := nodes[0].ChangeAccess(t.Context(), access.Change{Grant: &access.Grant{Name: "a", Rules: token.Rules}})
		return err == nil
	})

	start := time.Now() // virtual time
	names, err := nodes[0].ChangeAccess(t.Context(), access.Change{EndedToken: token.ID})
	if took := time.Since(start); err != nil || took >= routing.ResponseTimeout || strings.Join(names, " ") != "n1 n2" {
		t.Errorf("the revocation took %v, and is confirmed by %v: %v", took, names, err)
	}
	start = time.Now()
	_, err = nodes[0].ChangeAccess(t.Context(), access.Change{ReplaceAuthority: true})
	if took := time.Since(start); err == nil || took >= routing.ResponseTimeout ||
		!strings.Contains(err.Error(), "down or lag behind: n3;") {
		t.Errorf("the rotation took %v: %v", took, err)
	}
}

func TestNewClusterIsSecuredFromItsFirstEntry(t *testing.T) {
	inBubble(t, testNewClusterIsSecuredFromItsFirstEntry)
}

func testNewClusterIsSecuredFromItsFirstEntry(t *testing.T) {
	l := listen(t)
	c := testConfig(t, "n1", l, memstore.New())
	c.Cluster.InitialMembers = []routing.Member{{Name: "n1", PeerAddr: l.Addr().String()}}
	text, token := testToken(1, "admin", "admin")
	c.Cluster.FirstToken = token
	n, err := Open(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	p, err := n.AccessPolicy(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if admin, ok := p.CallerWithToken(text, time.Now()); p.Open || !ok || !admin.May(access.Need{Verb: access.Admin}) {
		t.Errorf("the policy is %+v", p)
	}

	// A cluster that is restored from its backup is secured too, with another admin token.
	_, guest := testToken(2, "guest", "read")
	guest.TTL = time.Hour
	mustChangeAccess(t, []*Node{n}, 0, access.Change{NewToken: guest})
	var archive bytes.Buffer
	if err := mustBackUp(t, n)(&archive); err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Second) // the bubble's clock stands still, and a restore must start above the founding's tokens
	disk := vfs.NewMem()
	from := bytes.NewReader(archive.Bytes())
	got, err := restoreInto(restoredConfig(t, disk, "data"), from, from.Size(), RestoreOptions{})
	if err != nil {
		t.Fatal(err)
	}
	m, err := Open(t.Context(), restoredConfig(t, disk, "data"))
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	if p, err = m.AccessPolicy(t.Context()); err != nil {
		t.Fatal(err)
	}
	admin, ok := p.CallerWithToken(got.AdminToken, time.Now())
	if p.Open || !ok || len(p.Tokens) != 2 || p.FindToken(guest.ID).TTL != guest.TTL {
		t.Errorf("the restored policy is %+v", p)
	}
	if left := time.Until(admin.ExpiresAt).Round(time.Hour); left != access.AdminTokenTTL {
		t.Errorf("the new admin token lasts %v", left)
	}
}

func TestAccessPolicyWaitsForTheCluster(t *testing.T) {
	r := newRouter(NewCore(CoreConfig{Requests: routing.Config{Now: func() time.Duration { return 0 }}}), zerolog.Nop())
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if p, err := r.AccessPolicy(ctx); err == nil {
		t.Errorf("a node without a cluster has the policy %+v", p)
	}
}
