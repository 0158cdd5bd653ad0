package sharding

import (
	"context"
	"crypto/rand"
	"errors"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/api"
	"lockd/consensus/founding"
	"lockd/consensus/storage/memstore"
	"lockd/consensus/transport"
	"lockd/internal/pki"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

func TestStandingOf(t *testing.T) {
	topology := &routing.Topology{
		Nodes: []*shardpb.Node{
			{Name: "founder", Store: "s1"},
			{Name: "late"},
			{Name: "joining", Nonce: []byte("one")},
			{Name: "replaced", Nonce: []byte("two"), Store: "s2"},
		},
		RemovedNodes: []*shardpb.Node{{Name: "replaced"}, {Name: "removed"}},
	}
	for _, tt := range []struct {
		name, nonce string
		want        founding.Standing
	}{
		{"founder", "", founding.Taken},
		{"late", "", founding.Unknown},
		{"joining", "", founding.Taken},
		{"joining", "one", founding.Vacant},
		{"replaced", "one", founding.Taken},
		{"removed", "", founding.Vacant},
		{"stranger", "", founding.Vacant},
	} {
		q := founding.Inquiry{From: tt.name, Nonce: []byte(tt.nonce)}
		if got := standingOf(q, topology); got != tt.want {
			t.Errorf("%s with nonce %q: %s, want %s", tt.name, tt.nonce, got, tt.want)
		}
	}
}

// loseDisk stops a node, and returns the settings of its first start with an empty store.
func loseDisk(t *testing.T, n *Node) Config {
	t.Helper()
	stopNode(t, n)
	c := n.cfg
	c.Store, c.Listener, c.Join, c.OnRetired = memstore.New(), nil, JoinConfig{}, nil
	return c
}

func requireTaken(t *testing.T, c Config) {
	t.Helper()
	addrs, err := FindRunningCluster(t.Context(), c)
	if err == nil || !strings.Contains(err.Error(), "lockd cluster remove "+c.Name) {
		t.Fatalf("%s: got %v and %v, want a refusal with the command", c.Name, addrs, err)
	}
}

func TestR21EmptyNodeReturnsUnderANewIDOnceItIsRemoved(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		nodes := startNodes(t, 3)
		node := nodes[2]
		for _, wantID := range []uint64{4, 5} {
			awaitTopologyThat(t, nodes[:2], "one with three registered nodes", func(t *routing.Topology) bool {
				isNew := func(n *shardpb.Node) bool { return n.Store == "" }
				return len(t.SystemGroup.Replicas) == 3 && !slices.ContainsFunc(t.Nodes, isNew)
			})
			c := loseDisk(t, node)
			requireTaken(t, c)

			removal := api.ChangeRequest{Kind: api.RemoveNode, Node: c.Name, Force: true}
			if _, err := nodes[0].QueueChange(t.Context(), removal, nil); err != nil {
				t.Fatal(err)
			}
			within(t, time.Minute, "the removal", func() bool { return len(nodes[0].Topology().Nodes) == 2 })
			var err error
			if c.Join.Addrs, err = FindRunningCluster(t.Context(), c); err != nil {
				t.Fatal(err)
			}
			c.Listener = hostOf(t).Listen(c.Hello.PeerListen)
			returned, err := Open(t.Context(), c)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { stopNode(t, returned) })
			node = returned
			if id := uint64(node.core.Self); id != wantID {
				t.Fatalf("the node has id %d, want %d", id, wantID)
			}
			within(t, time.Minute, "the cluster tolerates a failure", func() bool {
				view, err := node.DescribeCluster(t.Context())
				return err == nil && len(node.NotReadyGroups()) == 0 && view.ToleratedFailures() == 1
			})
			c.Join = JoinConfig{}
			if addrs, err := FindRunningCluster(t.Context(), c); addrs != nil || err != nil {
				t.Errorf("a node with data got %v and %v", addrs, err)
			}
		}
	})
}

func TestR34SurvivorKeepsTwoEmptyNodesFromFounding(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		nodes := startNodes(t, 3)
		awaitTopologyThat(t, nodes[:1], "one with registered nodes", func(t *routing.Topology) bool {
			return !slices.ContainsFunc(t.Nodes, func(n *shardpb.Node) bool { return n.Store == "" })
		})
		for _, c := range []Config{loseDisk(t, nodes[1]), loseDisk(t, nodes[2])} {
			requireTaken(t, c)

			// Silence cannot be told from a first start, at which two nodes of three suffice.
			c.Dialer = func(ctx context.Context, _ string) (net.Conn, error) {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			if addrs, err := FindRunningCluster(t.Context(), c); addrs != nil || err != nil {
				t.Errorf("beside silent peers: %v and %v", addrs, err)
			}
			interrupted, cancel := context.WithCancel(t.Context())
			cancel()
			if _, err := FindRunningCluster(interrupted, c); err == nil {
				t.Error("a node may found although it has not waited for its peers")
			}
		}
	})
}

func TestR34SecuredSurvivorKeepsEmptyNodesFromFounding(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		survivor, l := startSecuredNode(t), listen(t)
		c := testConfig(t, "n2", l, memstore.New())
		c.Cluster.InitialMembers = []routing.Member{
			{Name: "n1", PeerAddr: survivor.cfg.Hello.PeerListen}, {Name: "n2", PeerAddr: l.Addr().String()},
		}
		addrs, err := FindRunningCluster(t.Context(), c)
		if err == nil || !strings.Contains(err.Error(), "is secured") {
			t.Errorf("got %v and %v, want a refusal", addrs, err)
		}
	})
}

func TestInquiryTellsAStrangerNothing(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		first := startSecuredNode(t)
		awaitTopologyThat(t, []*Node{first}, "one with a registered node", func(t *routing.Topology) bool {
			return t.Nodes[0].Store != ""
		})
		authority := pki.HashKey(first.Topology().Authorities[0].Certificate)
		c := Config{Dialer: dialer(t), Certificates: transport.CertificatesToJoin(authority)}
		got, err := inquire(t.Context(), &c, first.cfg.Hello.PeerListen, founding.Inquiry{From: "n1", To: "n1"})
		if got != (founding.Response{Standing: founding.Unknown}) || err != nil {
			t.Errorf("got %v and %v", got, err)
		}
	})
}

// A release without inquiries decodes one as a request to join.
func TestInquiryIsNoRequestToJoin(t *testing.T) {
	payload, err := founding.Inquiry{From: "n3", To: "n1", Nonce: []byte(rand.Text())}.Encode()
	if err != nil {
		t.Fatal(err)
	}
	if add, err := adoptingCore().decodeJoinRequest(transport.PeerIdentity{}, payload); err == nil {
		t.Errorf("decoded as %v", add)
	}
}

// The message tells the operator to start again with other settings, which stored members would override.
func TestRefusedSecuredFounderStoresNoMembers(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		l := listen(t)
		c := testConfig(t, "n1", l, memstore.New())
		own := routing.Member{Name: "n1", PeerAddr: l.Addr().String()}
		c.Cluster.InitialMembers, c.RequireTLS = []routing.Member{own, {Name: "n2", PeerAddr: "127.0.0.1:1"}}, true
		_, c.Cluster.FirstToken = testToken(1, "admin", "admin")
		if _, err := Open(t.Context(), c); !errors.Is(err, errSeveralFounders) {
			t.Fatalf("got %v, want the refusal of several founders", err)
		}
		c.Cluster.InitialMembers = []routing.Member{own}
		requireServesAlone(t, c)
	})
}

func TestRestoredSecuredNodeMayKeepItsListOfMembers(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		l := listen(t)
		c := testConfig(t, "n1", l, memstore.New())
		own := routing.Member{ID: 1, Name: "n1", PeerAddr: l.Addr().String()}
		c.Cluster.InitialMembers, c.RequireTLS = []routing.Member{own, {Name: "n2", PeerAddr: "127.0.0.1:1"}}, true
		_, c.Cluster.FirstToken = testToken(1, "admin", "admin")
		if err := PersistMembers(c.Store, []routing.Member{own}); err != nil {
			t.Fatal(err)
		}
		if err := ExpectMembers(c.Store, c.Cluster.InitialMembers); err != nil {
			t.Fatal(err)
		}
		requireServesAlone(t, c)
	})
}

func requireServesAlone(t *testing.T, c Config) {
	t.Helper()
	n, err := Open(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	defer stopNode(t, n)
	eventually(t, "the node serves alone", func() bool { return len(n.NotReadyGroups()) == 0 })
}
