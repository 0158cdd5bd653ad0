package connect

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/datadir"
)

// Only the first node of a secured cluster has an admin token, and that expires. Whoever can open a node's admin socket
// could create another with lockd access recover, so commands save them that step, and use the socket.
//
// A valid token still comes first. The socket vanishes with its node, leads to no other node, and has its own name in
// the audit log.

// adminSocketURL is the address of requests to the admin socket, which has no TLS, and refuses the names of others.
const adminSocketURL = "http://localhost"

var adminSocketAddr = Address{scheme: "http://", rest: "localhost", url: url.URL{Scheme: "http", Host: "localhost"}}

// adminHTTPClient returns a client that sends all requests to the admin socket of the node in a data directory.
func adminHTTPClient(dataDir string) *http.Client {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", filepath.Join(dataDir, datadir.AdminSocket))
	}
	return &http.Client{Transport: &http.Transport{DialContext: dial}}
}

// newAdminClient returns a client for that socket, on which the user's variables have no effect.
func newAdminClient(dataDir string) *client.Client {
	c := client.New(adminSocketURL)
	c.Credentials, c.ClusterID, c.IgnoreLeaderHints = client.Credentials{}, "", true
	c.HTTPClient = adminHTTPClient(dataDir)
	return c
}

// QueryAdminSocket reads a path once from the node in a data directory. It decodes the response unless result is nil.
func QueryAdminSocket(ctx context.Context, dataDir, path string, result any) error {
	c := newAdminClient(dataDir)
	defer c.HTTPClient.CloseIdleConnections()
	defer c.Close()
	_, err := queryOnce(ctx, c, adminSocketURL, path, result)
	return err
}

// whoamiTimeout is how long the local node may take to identify a caller. After that, the command keeps to its token.
const whoamiTimeout = 3 * time.Second

// approachLocalNode selects the admin socket if the user addresses a secured node on this machine without naming
// credentials, and the node's admin token is missing or of no use. Its only error is that of checkNotWaiting.
func (c *Command) approachLocalNode(ctx context.Context) error {
	if c.DataDir != "" {
		_, _, err := whoami(ctx, c.Client, adminSocketURL)
		return c.checkNotWaiting(err)
	}
	dir := c.Nodes.localDir
	if dir == "" || c.HasLease || c.NeedsToken {
		return nil
	}
	if c.Nodes.hasToken() { // other routes than whoami may be open to anyone
		if _, _, err := whoami(ctx, c.Client, c.Nodes.Addrs[0].String()); !c.isAdminTokenUseless(err) {
			return c.checkNotWaiting(err)
		}
	}
	socket := newAdminClient(dir)
	socket.ClusterID = c.Nodes.ClusterID
	// An error means that the node is down, or that this user may not open the socket. The command then reports what
	// the node's address responds.
	caller, listenAddr, err := whoami(ctx, socket, adminSocketURL)
	// Any other address that the user has named may be a tunnel to another cluster, whether or not it responds now.
	meansLocalNode := !c.Nodes.namesAddrs() || c.Nodes.Addrs[0].reaches(listenAddr)
	if !meansLocalNode {
		socket.Close()
		return nil
	}
	if err != nil || !caller.Secured {
		socket.Close()
		return c.checkNotWaiting(err)
	}
	socket.ObserveCall, socket.ObserveWarning = c.Client.ObserveCall, c.Client.ObserveWarning
	c.Client.Close()
	c.Client, c.DataDir, c.Nodes.Addrs = socket, dir, []Address{adminSocketAddr}
	return nil
}

// checkNotWaiting takes the error of whoami at the local node, and returns an error only if that node waits for an
// operator (R51). Retries would only delay its advice. The command's own request reports all other failures.
func (c *Command) checkNotWaiting(err error) error {
	problem, isProblem := errors.AsType[*client.Error](err)
	if c.MaxWait > 0 || !isProblem || !strings.Contains(problem.Detail, api.WaitingNodeReason) {
		return nil
	}
	return fmt.Errorf("the node on this machine serves no requests: %w", problem)
}

// isAdminTokenUseless reports whether an error of whoami means that the local node refuses its admin token, or cannot
// be sent it.
func (c *Command) isAdminTokenUseless(err error) bool {
	if err == nil || errors.Is(err, context.DeadlineExceeded) {
		return false
	}
	problem, isProblem := errors.AsType[*client.Error](err)
	if isProblem && problem.Status == http.StatusUnauthorized {
		return true
	}
	if errors.Is(err, syscall.ECONNREFUSED) { // the node may listen only on its network's address
		return true
	}
	// With the operator's own certificates, the data directory has no CA. Unless the user names one, the node refuses
	// plain HTTP, or the handshake fails.
	return c.Nodes.Credentials.CACertFile == "" && (!isProblem || problem.Status == http.StatusBadRequest)
}

// whoami sends one request, without retries. Only an admin socket reports listen: see api.ListenHeader.
func whoami(ctx context.Context, c *client.Client, addr string) (caller api.AccessCaller, listen string, err error) {
	ctx, cancel := context.WithTimeout(ctx, whoamiTimeout)
	defer cancel()
	header, err := queryOnce(ctx, c, addr, "/v1/whoami", &caller)
	return caller, header.Get(api.ListenHeader), err
}

// queryOnce reads a path from one node, without retries. It decodes the response unless result is nil.
func queryOnce(ctx context.Context, c *client.Client, addr, path string, result any) (http.Header, error) {
	resp, err := c.SendTo(ctx, addr, client.Request{Path: path})
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if result == nil {
		return resp.Header, nil
	}
	return resp.Header, json.NewDecoder(resp.Body).Decode(result)
}
