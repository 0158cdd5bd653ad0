//go:build slow && chaos

package e2e

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	lockclient "lockd/client"
	"lockd/internal/testing/proc"
)

const (
	namedPeerPort = 7080
	allNodesName  = "nodes.test"
)

// namedSite is a secured cluster whose nodes know each other by DNS names. Each proc.Node is a machine, whose name
// need not be that of the member that runs on it.
type namedSite struct {
	*proc.Cluster
	t           *testing.T
	network     *proc.Network
	dns         *proc.NameServer
	credentials lockclient.Credentials
	invitation  string
}

// startNamedSite starts members on the first machines, and leaves some spare ones.
func startNamedSite(t *testing.T, members, spares int) *namedSite {
	t.Helper()
	s := &namedSite{t: t, network: proc.NewNetwork(t, members+spares)}
	s.dns = s.network.StartNameServer()
	s.Cluster = proc.NewCluster(t, proc.Options{NodeCount: members + spares, Network: s.network})
	for _, machine := range s.Nodes {
		machine.URL = strings.Replace(machine.URL, "http://", "https://", 1)
	}
	first := s.Nodes[0]
	s.install(first, first.Name)
	first.Start()
	first.AwaitReady(proc.Patience)
	token, err := os.ReadFile(filepath.Join(first.DataDir, "admin.token"))
	if err != nil {
		t.Fatal(err)
	}
	s.credentials = lockclient.Credentials{
		AccessToken: strings.TrimSpace(string(token)), CACertFile: filepath.Join(first.DataDir, "ca.pem"),
	}
	invite := post("/v1/access/invitations", m{"node": "n*", "uses": 100})
	s.invitation = s.send(first, invite).RequireStatus(t, 201).StringField("invitation")
	for _, machine := range s.Nodes[1:members] {
		s.install(machine, machine.Name, s.joinArgs()...)
	}
	startTogether(s.Nodes[1:members])
	return s
}

// install prepares a machine for a member, and points the member's DNS name at it.
func (s *namedSite) install(machine *proc.Node, member string, moreArgs ...string) {
	s.dns.Attach(machine)
	s.dns.SetName(member+".test", machine.Name)
	s.configure(machine, member, "--peer-listen", ":7080", "--advertise-peer", member+".test:7080")
	machine.Args = append(machine.Args, moreArgs...)
}

func (s *namedSite) configure(machine *proc.Node, member string, moreArgs ...string) {
	machine.Args = append([]string{
		"serve", "--name", member, "--data-dir", machine.DataDir, "--secure", "--log-format", "json",
		"--listen", s.restAddr(machine),
	}, moreArgs...)
}

func (s *namedSite) restAddr(machine *proc.Node) string {
	return strings.TrimPrefix(machine.URL, "https://")
}

// joinArgs lists the running machines under one name, and returns the arguments with which a node joins them.
func (s *namedSite) joinArgs() []string {
	var running []string
	for _, machine := range s.Nodes {
		if machine.IsRunning() {
			running = append(running, machine.Name)
		}
	}
	s.dns.SetName(allNodesName, running...)
	return []string{"--join", allNodesName + ":7080", "--invitation", s.invitation}
}

func (s *namedSite) send(to *proc.Node, r lockclient.Request) proc.Response {
	return proc.SendAs(s.t.Context(), s.credentials.AccessToken, to.URL, r)
}

// isMember reports whether a node lists a member that runs on a machine.
func (s *namedSite) isMember(machine, askedAt *proc.Node) bool {
	members, _ := s.send(askedAt, get("/v1/cluster")).Body["nodes"].([]any)
	return slices.ContainsFunc(members, func(member any) bool { return member.(m)["listen"] == s.restAddr(machine) })
}

// setInbound sets the conditions under which the other machines connect to the peer port of one.
func (s *namedSite) setInbound(to *proc.Node, conditions proc.LinkConditions) {
	conditions.OnlyToPort = namedPeerPort
	for _, from := range s.OtherNodes(to) {
		s.network.SetLink(from.Name, to.Name, conditions)
	}
}

// No address changes, so the nodes need no DNS: neither after a blip that breaks all links, nor after a restart.
func TestClusterOutlastsItsDNS(t *testing.T) {
	t.Parallel()
	for name, condition := range map[string]proc.DNSCondition{"fails": proc.DNSFails, "hangs": proc.DNSHangs} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startNamedSite(t, 3, 0)
			requireHeld := holdInEachGroup(t, s.credentials.AccessToken, s.Nodes[0])
			s.dns.SetCondition(condition)
			for _, n := range s.Nodes {
				s.setInbound(n, proc.CutLink)
			}
			time.Sleep(3 * time.Second) // the length of the fault
			s.network.HealLinks()
			for _, n := range s.Nodes {
				requireHeld(n)
				proc.Eventually(t, proc.Patience, n.Name+" has used the last addresses of both peers", func() bool {
					return len(n.OutputLines("reached the peer at its last IP address")) >= 2
				})
			}

			restarted := s.Nodes[1]
			restarted.Kill()
			restarted.Start()
			restarted.AwaitReady(proc.Patience)
			s.Nodes[0].Kill()
			requireHeld(restarted)
		})
	}
}

// Debian maps a machine's own name to 127.0.1.1.
func TestJoinerWithALoopbackAddressIsRefused(t *testing.T) {
	t.Parallel()
	s := startNamedSite(t, 1, 1)
	member, joiner := s.Nodes[0], s.Nodes[1]
	s.dns.SetName("n2.test", joiner.Name)
	s.dns.Attach(joiner, "127.0.1.1 n2.test")
	start := func(addressArgs ...string) {
		s.configure(joiner, joiner.Name, append(s.joinArgs(), addressArgs...)...)
		joiner.Start()
	}
	for i, args := range [][]string{
		{"--peer-listen", "n2.test:7080"},
		{"--peer-listen", "n2.test:7080", "--advertise-peer", "n2.test:7080"},
	} {
		start(args...)
		const cause = "at the loopback address 127.0.1.1"
		if requireRefusal(t, joiner, cause); len(joiner.OutputLines(cause)) <= i {
			t.Fatalf("%v: the node exits for another reason", args)
		}
		if !s.isMember(member, member) || s.isMember(joiner, member) {
			t.Fatalf("%v: the cluster is %v", args, s.send(member, get("/v1/cluster")).Body)
		}
	}
	start("--peer-listen", ":7080", "--advertise-peer", "n2.test:7080")
	joiner.AwaitReady(proc.Patience)
}

// A node with a loopback address may join a member on its own machine, whichever address that one has.
func TestLoopbackJoinerOnTheMachineOfAMember(t *testing.T) {
	t.Parallel()
	inOwnNetwork(t, func() {
		c := proc.NewCluster(t, proc.Options{NodeCount: 2})
		member, joiner := c.Nodes[0], c.Nodes[1]
		withoutCluster := func(n *proc.Node) []string { return n.Args[:len(n.Args)-2] }
		member.Args = append(withoutCluster(member), "--insecure", "--peer-listen", privateIP+":7080")
		joiner.Args = append(withoutCluster(joiner), "--join", privateIP+":7080")
		member.Start()
		member.AwaitReady(proc.Patience)
		joiner.Start()
		joiner.AwaitReady(proc.Patience)
	})
}
