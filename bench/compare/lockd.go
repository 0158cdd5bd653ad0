package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"lockd/api"
	"lockd/client"
	"lockd/internal/access"
	"lockd/internal/testing/proc"
)

// startCluster starts a cluster of lockd whose nodes are children of this process.
func startCluster(h *harness, o options, name, binary string, args ...string) measuredServer {
	s := startNodes(h, o, proc.Options{NodeCount: o.nodes, NodeArgs: args}, func(n *proc.Node) int {
		n.SetBinary(binary)
		n.Start()
		return n.ProcessID()
	})
	s.name, s.isProfiled = name, o.profileDir != "" && binary == o.lockd
	return s
}

// startNodes creates a cluster and waits until it is ready. start starts one node, and returns its process id.
func startNodes(h *harness, o options, cluster proc.Options, start func(*proc.Node) int) measuredServer {
	s := measuredServer{ca: o.ca, cluster: proc.NewCluster(h, cluster), leaders: &leaderWatch{}}
	if s.ca != nil {
		s.secureNodes(h)
	}
	for _, n := range s.cluster.Nodes {
		s.addrs, s.processIDs = append(s.addrs, n.URL), append(s.processIDs, start(n))
	}
	for _, n := range s.cluster.Nodes {
		n.AwaitReady(proc.Patience)
	}
	if s.ca != nil {
		var created api.NewAccessToken
		request := api.NewTokenRequest{Name: "bench", Rules: []string{"lock:" + namespacePrefix + "*"}}
		s.requestAsAdmin(h, http.MethodPost, "/v1/access/tokens", request, &created)
		s.secret = created.Token
	}
	return s
}

// secureNodes prepares the nodes for TLS and tokens. Each gets the same admin token, because the cluster takes that of
// whichever node creates it.
func (s *measuredServer) secureNodes(h *harness) {
	var random [access.TokenRandomBytes]byte
	rand.Read(random[:])
	s.adminSecret, _, _ = access.NewToken(random)
	for _, n := range s.cluster.Nodes {
		h.check(os.MkdirAll(n.DataDir, 0o700))
		h.check(os.WriteFile(filepath.Join(n.DataDir, "admin.token"), []byte(s.adminSecret+"\n"), 0o600))
		files := s.ca.issue(h, filepath.Dir(n.DataDir), n.Name)
		n.Args = append(n.Args, "--secure", "--tls-cert", files.certificate, "--tls-key", files.key,
			"--peer-cert", files.certificate, "--peer-key", files.key, "--peer-ca", files.ca)
		// The baseline may be a release that ignores this variable, but would refuse the flag.
		n.Env = append(n.Env, "LOCKD_CREATE_UNTIL="+proc.CreateUntil())
		n.URL, s.caFile = s.ca.url(strings.TrimPrefix(n.URL, "http://")), files.ca
	}
}

// newGoClient returns a client of lockd with the default settings.
func (s measuredServer) newGoClient(token string) *client.Client {
	c := client.New(s.addrs...)
	c.Credentials = client.Credentials{CACertFile: s.caFile, AccessToken: token}
	return c
}

// clientEnvironment returns the environment for a client of lockd in another process.
func (s measuredServer) clientEnvironment() []string {
	return append(os.Environ(), "LOCKD_ADDR="+strings.Join(s.addrs, ","), "LOCKD_CACERT="+s.caFile,
		"LOCKD_TOKEN="+s.secret, "LOCKD_TOKEN_FILE=", "LOCKD_CLIENT_DIR=")
}

// send sends one request with the admin token to a node of lockd.
func (s measuredServer) send(ctx context.Context, node int, method, path string, body any) proc.Response {
	return proc.SendAs(ctx, s.adminSecret, s.addrs[node], client.Request{Method: method, Path: path, Body: body})
}

// requestAsAdmin is send for requests that must succeed. It retries while the cluster is unavailable, and decodes the
// response.
func (s measuredServer) requestAsAdmin(h *harness, method, path string, body, response any) {
	ctx, cancel := context.WithTimeout(context.Background(), proc.Patience)
	defer cancel()
	c := s.newGoClient(s.adminSecret)
	defer c.Close()
	if err := c.Do(ctx, client.Request{Method: method, Path: path, Body: body}, response); err != nil {
		h.Fatalf("%s %s: %v", method, path, err)
	}
}

// allGroups returns the system group and the data groups, as the first node knows them.
func allGroups(h *harness, s measuredServer) []api.Group {
	var cluster api.Cluster
	s.requestAsAdmin(h, http.MethodGet, "/v1/cluster", nil, &cluster)
	return cluster.Groups
}

// appliedEntries returns the number of log entries that the first node has applied, in all its groups.
func appliedEntries(h *harness, s measuredServer) (sum uint64) {
	for _, g := range allGroups(h, s) {
		sum += g.Applied
	}
	return sum
}

// namespacesAcrossGroups returns count namespaces, of which each is in the group after that of its predecessor.
func namespacesAcrossGroups(h *harness, s measuredServer, count int) (namespaces []string) {
	groups := dataGroups(h, s)
	for i := 0; len(namespaces) < count; i++ {
		var location api.NamespaceLocation
		s.requestAsAdmin(h, http.MethodGet, "/v1/cluster/ring?namespace="+namespaceName(i), nil, &location)
		if location.Group == groups[len(namespaces)%len(groups)].ID {
			namespaces = append(namespaces, location.Namespace)
		}
	}
	return namespaces
}

// goClient is the serviceClient of lockd.
type goClient struct {
	*client.Client
	options       client.Options
	reportsStatus bool
}

func newWorkloadClient(s measuredServer, w lockWorkload) goClient {
	c := goClient{Client: s.newGoClient(s.secret), reportsStatus: w.isRecorded}
	c.TTL = cmp.Or(w.ttl, c.TTL)
	if w.isOrdinary {
		c.options.Owner = "ordinary" // a batch carries only calls with the client's own owner
	}
	return c
}

func (c goClient) newLocker(context.Context) (locker, error) { return c.lock, nil }

func (c goClient) lock(ctx context.Context, names []string) (grant, error) {
	wants := make([]client.Want, len(names))
	for i, name := range names {
		wants[i] = client.Exclusive(name)
	}
	lock, err := c.LockWith(ctx, c.options, wants...)
	if err != nil {
		return grant{}, err
	}
	release := lock.Unlock
	if c.reportsStatus {
		release = func() error { return lock.UnlockWithStatus(0, "") }
	}
	return grant{tokens: lock.Tokens(), release: release}, nil
}
