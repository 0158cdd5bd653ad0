package virtual

import (
	"errors"
	"net/http"
	"slices"
	"testing"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/consensus"
	"lockd/consensus/storage/memstore"
	"lockd/consensus/transport"
	"lockd/internal/testing/soak"
	"lockd/internal/testing/testca"
	"lockd/sharding"
	"lockd/sharding/routing"
)

// rotateAddresses kills nodes, and gives each one the addresses of the next.
func rotateAddresses(nodes ...*virtualNode) {
	var hosts []string
	for _, n := range nodes {
		n.crashProcess(false)
		hosts = append(hosts, n.host())
	}
	for i, n := range nodes {
		n.movedTo = hosts[(i+1)%len(hosts)]
	}
}

// addNode returns a node with an empty disk, which is not started yet.
func (c *virtualCluster) addNode(name, host string) *virtualNode {
	n := &virtualNode{name: name, movedTo: host, cluster: c, disk: &virtualDisk{Store: memstore.New()}}
	c.nodes = append(c.nodes, n)
	return n
}

// withoutClusterFlag starts later processes without --cluster, and with --join if there are such addresses.
func (c *virtualCluster) withoutClusterFlag(join ...string) {
	configure := c.configure
	c.configure = func(config *sharding.Config) {
		configure(config)
		config.Cluster.InitialMembers = []routing.Member{{Name: config.Name, PeerAddr: config.Hello.PeerListen}}
		config.Join.Addrs = join
	}
}

// holdNightly acquires the lock nightly for longer than a test takes.
func (c *virtualCluster) holdNightly() response {
	c.t.Helper()
	alice := c.newClient("alice")
	return expect(c.t, alice.acquireLock(c.t.Context(), c.nodes[0], nightly, "", requestBody{"ttl": "5m"}), 200)
}

// change queues a change of the cluster, and waits until all changes are done.
func (c *virtualCluster) change(via *virtualNode, request api.ChangeRequest) {
	c.t.Helper()
	if _, err := via.service().QueueChange(c.t.Context(), request, nil); err != nil {
		c.t.Fatal(err)
	}
	c.awaitChanges(via)
}

func (c *virtualCluster) awaitChanges(via *virtualNode) {
	c.t.Helper()
	c.awaitCondition(3*time.Minute, "all changes are done", func() bool {
		changes, err := via.service().ListChanges(c.t.Context())
		return err == nil && !slices.ContainsFunc(changes, func(x api.Change) bool { return x.State != api.ChangeDone })
	})
}

// Nodes restart at each other's addresses, as Docker and DHCP arrange. The running ones are a majority: they must
// serve, keep their locks, and name the leader's new address. closeCluster checks that none has exited.
func TestNodesChangeAddresses(t *testing.T) {
	// Each accident leaves its nodes stopped, and returns those that run afterwards.
	accidents := map[string]func(c *virtualCluster) []*virtualNode{
		"address of a dead node": func(c *virtualCluster) []*virtualNode {
			rotateAddresses(c.nodes[1], c.nodes[2])
			return []*virtualNode{c.nodes[0], c.nodes[2]}
		},
		"two swap and the third is dead": func(c *virtualCluster) []*virtualNode {
			c.nodes[2].crashProcess(false)
			rotateAddresses(c.nodes[:2]...)
			return c.nodes[:2]
		},
		"all rotate": func(c *virtualCluster) []*virtualNode {
			rotateAddresses(c.nodes...)
			return c.nodes
		},
	}
	securities := map[string]func(t *testing.T) func(*sharding.Config){
		"plain text":   func(*testing.T) func(*sharding.Config) { return func(*sharding.Config) {} },
		"certificates": withCertificates,
	}
	for name, accident := range accidents {
		for security, newConfigure := range securities {
			t.Run(name+"/"+security, func(t *testing.T) {
				inBubble(t, func(t *testing.T) {
					c := newConfiguredCluster(t, soak.Seed(1), 3, newConfigure(t))
					held := c.holdNightly()
					time.Sleep(time.Second) // all nodes hear of each other's commits
					c.withoutClusterFlag()
					running := accident(c)
					for _, n := range running {
						if n.currentProcess() == nil {
							n.startProcess()
						}
					}
					expectService(t, c, running, held)
				})
			})
		}
	}
}

func withCertificates(t *testing.T) func(*sharding.Config) {
	authority := testca.New(t)
	return func(config *sharding.Config) {
		own := authority.Issue(testca.Request{DNSNames: []string{config.Name}})
		f := testca.WriteFiles(t, t.TempDir(), own, authority)
		var err error
		config.Certificates, err = transport.LoadCertificates(transport.CertificateConfig{
			NodeName: config.Name, CertificateFile: f.Certificate, KeyFile: f.Key, AuthorityFile: f.Authorities,
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

// expectService waits until each node renews the lease of a grant, and directs clients to the leader.
func expectService(t *testing.T, c *virtualCluster, running []*virtualNode, held response) {
	t.Helper()
	bob := c.newClient("bob")
	for _, n := range running {
		c.awaitCondition(30*time.Second, n.name+" renews the lease", func() bool {
			return bob.renewLease(t.Context(), n, held.Lease).StatusCode == 200
		})
		expect(t, bob.acquireLock(t.Context(), n, nightly, "", requestBody{}), 409)
		c.awaitCondition(30*time.Second, n.name+" names the leader's address", func() bool {
			request := client.Request{Method: http.MethodGet, Path: nightly.Path()}
			resp, err := bob.restClient.SendTo(t.Context(), n.host()+restPort, request)
			if err != nil {
				return false
			}
			defer resp.Body.Close()
			leader, _ := c.awaitLeader(nightly.Namespace)
			return leader == n || resp.Header.Get("Lockd-Leader") == leader.host()+restPort
		})
	}
}

// Nodes of other clusters have the addresses of both peers. They are no majority that refuses the survivor.
func TestOtherClustersTakeAddresses(t *testing.T) {
	on(t, 1, func(t *testing.T, c *virtualCluster) {
		members := slices.Clone(c.nodes)
		held := c.holdNightly()
		c.withoutClusterFlag()
		for _, n := range members[1:] {
			n.crashProcess(false)
			c.addNode("stranger-"+n.name, n.host()).startProcess()
			n.movedTo = "new-" + n.name
		}
		time.Sleep(3 * time.Second)
		for _, stranger := range c.nodes[len(members):] {
			stranger.crashProcess(false) // they lead groups of the same names
		}
		members[1].startProcess()
		expectService(t, c, members[:2], held)
	})
}

// A node joins at the address of a dead one, which its --join names too. The dead one is removed, and its successor
// gives the address to a member.
func TestNodeJoinsAtAddressOfDeadNode(t *testing.T) {
	on(t, 1, func(t *testing.T, c *virtualCluster) {
		n1, n2, n3 := c.nodes[0], c.nodes[1], c.nodes[2]
		held := c.holdNightly()
		n3.crashProcess(false)
		c.withoutClusterFlag(n3.host()+peerPort, n1.host()+peerPort)
		n4 := c.addNode("n4", n3.host())
		n4.startProcess()
		c.awaitCondition(time.Minute, "n4 is ready", n4.isReady)
		c.change(n1, api.ChangeRequest{Kind: api.RemoveNode, Node: n3.name})
		c.withoutClusterFlag()
		rotateAddresses(n2, n4)
		n2.startProcess()
		n4.startProcess()
		expectService(t, c, []*virtualNode{n1, n2, n4}, held)
	})
}

// A disk that went back must be noticed at any address.
func TestOldDiskAtAnotherAddress(t *testing.T) {
	on(t, 1, func(t *testing.T, c *virtualCluster) {
		n := c.nodes[2]
		copied := n.disk.CopyDurable()
		expect(t, c.newClient("alice").acquireLock(t.Context(), n, nightly, "", requestBody{}), 200)
		time.Sleep(time.Second)
		rotateAddresses(c.nodes[1], n)
		n.disk = &virtualDisk{Store: copied}
		n.startProcess()
		select {
		case err := <-n.currentProcess().fatalError:
			if !errors.As(err, new(*consensus.LostCommitsError)) {
				t.Errorf("the node exits with %v", err)
			}
		case <-time.After(time.Minute):
			t.Error("the node continues")
		}
	})
}
