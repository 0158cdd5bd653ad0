package clientcmd

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"syscall"
	"time"

	"lockd/api"
	"lockd/client"
)

// Only the first node of a secured cluster has an admin token, and that expires. Whoever can open a node's admin socket
// could create another with lockd access recover, so commands save them that step, and use the socket.
//
// A valid token still comes first. The socket vanishes with its node, leads to no other node, and has its own name in
// the audit log.

// adminSocketURL is the address of requests to the admin socket, which has no TLS, and refuses the names of others.
const adminSocketURL = "http://localhost"

// whoamiTimeout is how long the local node may take to identify a caller. After that, the command keeps to its token.
const whoamiTimeout = 3 * time.Second

// fallBackToAdminSocket selects the admin socket if the user addresses a secured node on this machine without naming
// credentials, and the node's admin token is missing or of no use.
func (c *call) fallBackToAdminSocket(ctx context.Context) {
	dir := c.nodes.localDir
	if dir == "" || c.dataDir != "" || c.hasLease || c.needsToken {
		return
	}
	if c.nodes.hasToken() && !c.isAdminTokenUseless(ctx) {
		return
	}
	socket := client.New(adminSocketURL)
	socket.Credentials, socket.HTTPClient = client.Credentials{}, adminHTTPClient(dir)
	socket.IgnoreLeaderHints, socket.ClusterID = true, c.nodes.clusterID
	// An error means that the node is down, or that this user may not open the socket. The command then reports what
	// the node's address responds.
	caller, listenAddr, err := whoami(ctx, socket, adminSocketURL)
	// Any other address that the user has named may be a tunnel to another cluster, whether or not it responds now.
	meansLocalNode := !c.nodes.namesAddrs() || reachesListener(c.nodes.addrs[0], listenAddr)
	if err != nil || !caller.Secured || !meansLocalNode {
		socket.Close()
		return
	}
	socket.ObserveCall, socket.ObserveWarning = c.client.ObserveCall, c.client.ObserveWarning
	c.client.Close()
	c.client, c.dataDir, c.nodes.addrs = socket, dir, []string{adminSocketURL}
}

// reachesListener reports whether a loopback address or URL leads to the listener at listenAddr.
func reachesListener(addr, listenAddr string) bool {
	if !strings.Contains(addr, "://") {
		addr = "http://" + addr
	}
	target, targetErr := url.Parse(addr)
	listener, listenerErr := netip.ParseAddrPort(listenAddr)
	if targetErr != nil || listenerErr != nil {
		return false
	}
	port := target.Port()
	if port == "" {
		port = map[string]string{"http": "80", "https": "443"}[target.Scheme]
	}
	host, ip := target.Hostname(), listener.Addr()
	isSameHost := ip.IsUnspecified() || host == ip.String() || host == "localhost" && ip.IsLoopback()
	return isSameHost && port == strconv.Itoa(int(listener.Port()))
}

// isAdminTokenUseless reports whether the local node refuses its admin token, or cannot be sent it. It asks for the
// caller, because other routes may be open to anyone.
func (c *call) isAdminTokenUseless(ctx context.Context) bool {
	_, _, err := whoami(ctx, c.client, c.nodes.addrs[0])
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
	return c.nodes.credentials.CACertFile == "" && (!isProblem || problem.Status == http.StatusBadRequest)
}

// whoami sends one request, without retries. Only an admin socket reports listen: see api.ListenHeader.
func whoami(ctx context.Context, c *client.Client, addr string) (caller api.AccessCaller, listen string, err error) {
	ctx, cancel := context.WithTimeout(ctx, whoamiTimeout)
	defer cancel()
	resp, err := c.SendTo(ctx, addr, client.Request{Path: "/v1/whoami"})
	if err != nil {
		return caller, "", err
	}
	defer resp.Body.Close()
	err = json.NewDecoder(resp.Body).Decode(&caller)
	return caller, resp.Header.Get(api.ListenHeader), err
}
