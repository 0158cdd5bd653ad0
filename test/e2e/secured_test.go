//go:build slow || browser

package e2e

import (
	"context"
	"crypto/rand"
	"os"
	"path/filepath"
	"testing"
	"time"

	lockclient "lockd/client"
	"lockd/internal/access"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testca"
)

// securedCluster is a cluster whose nodes have certificates, and which asks every caller for a
// token.
type securedCluster struct {
	*proc.Cluster
	t          *testing.T
	adminToken string
	consulURLs map[string]string // of the API for Consul's clients, by node
	nodeCerts  *certifiedNodes
}

func startSecuredCluster(t *testing.T, o proc.Options) *securedCluster {
	t.Helper()
	var random [access.TokenRandomBytes]byte
	rand.Read(random[:])
	s := &securedCluster{t: t, consulURLs: make(map[string]string), nodeCerts: &certifiedNodes{t: t, dir: t.TempDir()}}
	s.adminToken, _, _ = access.NewToken(random)
	authority := testca.New(t)
	s.nodeCerts.write([]string{"n1", "n2", "n3"}, authority, time.Hour, authority)
	o.ArgsFor = func(node string) []string {
		consul := proc.FreeAddress(t)
		s.consulURLs[node] = "http://" + consul
		return append(s.nodeCerts.args(node), "--secure", "--consul-listen", consul)
	}
	s.Cluster = proc.NewCluster(t, o)
	for _, n := range s.Nodes {
		// The first token of a cluster is that of the node that creates it.
		if err := os.MkdirAll(n.DataDir, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(n.DataDir, "admin.token"), []byte(s.adminToken+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		n.Start()
	}
	for _, n := range s.Nodes {
		n.AwaitReady(proc.Patience)
	}
	return s
}

// askAsAdmin sends a request until the answer is no error of the server.
func (s *securedCluster) askAsAdmin(n *proc.Node, r lockclient.Request) (a proc.Response) {
	s.t.Helper()
	proc.Eventually(s.t, proc.Patience, r.Method+" "+r.Path+" is answered", func() bool {
		a = proc.SendAs(context.Background(), s.adminToken, n.URL, r)
		return a.StatusCode != 0 && a.StatusCode < 500
	})
	return a
}

// awaitLeader returns the node that leads the group of a namespace. The first node must be running.
func (s *securedCluster) awaitLeader(namespace string) *proc.Node {
	s.t.Helper()
	var name string
	proc.Eventually(s.t, proc.Patience, namespace+" has a leader", func() bool {
		ring := lockclient.Request{Method: "GET", Path: "/v1/cluster/ring?namespace=" + namespace}
		name = s.askAsAdmin(s.Nodes[0], ring).StringField("leader")
		return name != ""
	})
	return s.Node(name)
}

// newToken makes a token with some rules.
func (s *securedCluster) newToken(name string, rules ...string) (token, id string) {
	s.t.Helper()
	a := s.askAsAdmin(s.Nodes[0], lockclient.Request{Method: "POST", Path: "/v1/access/tokens", Body: m{"name": name, "rules": rules}}).RequireStatus(s.t, 201)
	return a.StringField("token"), a.StringField("id")
}
