package clientcmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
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

// approachLocalNode selects the admin socket if the user addresses a secured node on this machine without naming
// credentials, and the node's admin token is missing or of no use. Its only error is that of checkNotWaiting.
func (c *call) approachLocalNode(ctx context.Context) error {
	if c.dataDir != "" {
		_, _, err := whoami(ctx, c.client, adminSocketURL)
		return c.checkNotWaiting(err)
	}
	dir := c.nodes.localDir
	if dir == "" || c.hasLease || c.needsToken {
		return nil
	}
	if c.nodes.hasToken() { // other routes than whoami may be open to anyone
		if _, _, err := whoami(ctx, c.client, c.nodes.addrs[0]); !c.isAdminTokenUseless(err) {
			return c.checkNotWaiting(err)
		}
	}
	socket := client.New(adminSocketURL)
	socket.Credentials, socket.HTTPClient = client.Credentials{}, adminHTTPClient(dir)
	socket.IgnoreLeaderHints, socket.ClusterID = true, c.nodes.clusterID
	// An error means that the node is down, or that this user may not open the socket. The command then reports what
	// the node's address responds.
	caller, listenAddr, err := whoami(ctx, socket, adminSocketURL)
	// Any other address that the user has named may be a tunnel to another cluster, whether or not it responds now.
	meansLocalNode := !c.nodes.namesAddrs() || reachesListener(c.nodes.addrs[0], listenAddr)
	if !meansLocalNode {
		socket.Close()
		return nil
	}
	if err != nil || !caller.Secured {
		socket.Close()
		return c.checkNotWaiting(err)
	}
	socket.ObserveCall, socket.ObserveWarning = c.client.ObserveCall, c.client.ObserveWarning
	c.client.Close()
	c.client, c.dataDir, c.nodes.addrs = socket, dir, []string{adminSocketURL}
	return nil
}

// checkNotWaiting takes the error of whoami at the local node, and returns an error only if that node waits for an
// operator (R51). Retries would only delay its advice. The command's own request reports all other failures.
func (c *call) checkNotWaiting(err error) error {
	problem, isProblem := errors.AsType[*client.Error](err)
	if c.maxWait > 0 || !isProblem || !strings.Contains(problem.Detail, api.WaitingNodeReason) {
		return nil
	}
	return fmt.Errorf("the node on this machine serves no requests: %w", problem)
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

// isAdminTokenUseless reports whether an error of whoami means that the local node refuses its admin token, or cannot
// be sent it.
func (c *call) isAdminTokenUseless(err error) bool {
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
