//go:build soak

package overload

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"lockd/api"
	"lockd/client"
	"lockd/internal/access"
	"lockd/internal/testing/cgroup"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testca"
)

// cluster has three secured nodes, each in a cgroup of its own.
type cluster struct {
	*proc.Cluster
	t           *testing.T
	groups      []*cgroup.Group // by node
	admin       *client.Client
	credentials client.Credentials
	namespaces  []string // one in each data group
}

func startCluster(t *testing.T) *cluster {
	c := &cluster{Cluster: proc.NewCluster(t, proc.Options{}), t: t}
	var random [access.TokenRandomBytes]byte
	rand.Read(random[:])
	adminToken, _, _ := access.NewToken(random)
	ca := testca.New(t)
	for _, n := range c.Nodes {
		// The cluster takes the admin token of whichever node creates it.
		must(t, os.MkdirAll(n.DataDir, 0o700))
		must(t, os.WriteFile(filepath.Join(n.DataDir, "admin.token"), []byte(adminToken+"\n"), 0o600))
		files := testca.WriteFiles(t, t.TempDir(), ca.Issue(testca.Request{DNSNames: []string{n.Name}}), ca)
		n.Args = append(n.Args, "--secure", "--tls-cert", files.Certificate, "--tls-key", files.Key,
			"--peer-cert", files.Certificate, "--peer-key", files.Key, "--peer-ca", files.Authorities,
			"--create-until", proc.CreateUntil())
		n.URL = strings.Replace(n.URL, "http:", "https:", 1)
		n.Start()
		c.groups = append(c.groups, cgroup.Prefer(t, n.ProcessID()))
	}
	for _, n := range c.Nodes {
		n.AwaitReady(proc.Patience)
	}

	c.credentials = client.Credentials{CACertFile: ca.File(), AccessToken: adminToken}
	c.admin = c.newGoClient()
	t.Cleanup(func() { must(t, c.admin.Close()) })
	var created api.NewAccessToken
	request := api.NewTokenRequest{Name: "fleet", Rules: []string{"lock:team*"}}
	must(t, c.do(http.MethodPost, "/v1/access/tokens", request, &created))
	c.credentials.AccessToken = created.Token
	c.findNamespaces()
	return c
}

func (c *cluster) newGoClient() *client.Client {
	goClient := client.New(c.NodeURLs()...)
	goClient.Credentials = c.credentials
	goClient.ObserveWarning = func(string) {} // thousands of clients would report that the nodes are slow
	return goClient
}

// do sends a request as the admin.
func (c *cluster) do(method, path string, body, response any) error {
	ctx, cancel := context.WithTimeout(c.t.Context(), proc.Patience)
	defer cancel()
	return c.admin.Do(ctx, client.Request{Method: method, Path: path, Body: body}, response)
}

// spreadLeaders gives the data groups to the nodes in turn. Under load the cluster would spread them too, but during a
// measurement. They stay for two minutes, and after that for as long as one node could not take the load.
func (c *cluster) spreadLeaders() {
	for group := 1; group <= len(c.namespaces); group++ {
		path := fmt.Sprintf("/v1/cluster/groups/%d/leader", group)
		leader := map[string]string{"node": c.Nodes[group%len(c.Nodes)].Name}
		proc.Eventually(c.t, proc.Patience, "the leaders are spread", func() bool {
			err := c.do(http.MethodPost, path, leader, nil)
			if err != nil {
				c.t.Logf("retrying a transfer of leadership: %v", err) // a node that has just started refuses
			}
			return err == nil
		})
	}
}

func (c *cluster) findNamespaces() {
	var state api.Cluster
	must(c.t, c.do(http.MethodGet, "/v1/cluster", nil, &state))
	for i := 0; len(c.namespaces) < len(state.Groups)-1; i++ {
		var location api.NamespaceLocation
		must(c.t, c.do(http.MethodGet, fmt.Sprint("/v1/cluster/ring?namespace=team", i), nil, &location))
		if int(location.Group) == len(c.namespaces)+1 {
			c.namespaces = append(c.namespaces, location.Namespace)
		}
	}
}

func (c *cluster) limitCPU(cores float64) {
	for _, g := range c.groups {
		must(c.t, g.LimitCPU(cores))
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
