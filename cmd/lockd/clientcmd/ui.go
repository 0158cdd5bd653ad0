package clientcmd

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"lockd/api"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/datadir"
	"lockd/cmd/lockd/pageproxy"
)

const uiHelp = `Serve the cluster's web pages on 127.0.0.1, with the credentials that any other command would use.
The browser then needs neither a certificate nor an access token.

The command prints a secret address, and runs until Ctrl-C. Whoever has that address and can connect
to this machine's port uses the pages with your rights. The address changes with each start.

If a node fails, the command continues with the other nodes that were up at its start. If it uses a
node's admin socket, it stops with that node.`

const (
	// uiConnectTimeout limits a connection to a node, and again its handshake. The pages' script waits for 15 seconds,
	// which must be enough to pass over a dead node.
	uiConnectTimeout = 3 * time.Second
	// socketPollInterval is the time between two checks that the node of the admin socket still runs.
	socketPollInterval = 250 * time.Millisecond
)

var errSocketNodeStopped = errors.New("the node on this machine has stopped, and with it the admin socket; " +
	`run "lockd ui" again when it is back, or on another node`)

// uiCall is lockd ui.
type uiCall struct {
	call
	port    uint16
	lastTLS atomic.Pointer[tls.Config]
}

func uiCommand() *cobra.Command {
	bind := func(f *pflag.FlagSet) cli.RunFunc {
		c := &uiCall{}
		f.Uint16Var(&c.port, "port", 0, "listen on this `port` of 127.0.0.1; 0: any free one, which is the default")
		c.Nodes.BindFlags(f)
		return c.Runnable(c.serve)
	}
	cmd := cli.NewCommand("ui [flags]", "serve the cluster's web pages with your credentials", cli.NoArgs, bind)
	cmd.Long = uiHelp
	return cmd
}

func (c *uiCall) serve(ctx context.Context) error {
	var caller api.AccessCaller
	if err := c.Read(ctx, "/v1/whoami", &caller); err != nil {
		return err
	}
	proxy, err := c.newProxy(ctx)
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", "127.0.0.1:"+strconv.Itoa(int(c.port)))
	if err != nil {
		return fmt.Errorf("%w; choose another --port", err)
	}
	defer listener.Close()
	if _, err := fmt.Fprintf(c.Stdout, "http://%s%s\n", listener.Addr(), proxy.StartPath()); err != nil {
		return err
	}
	c.explain(&caller, listener.Addr().(*net.TCPAddr).Port)

	server := &http.Server{Handler: proxy, ReadHeaderTimeout: 10 * time.Second}
	defer server.Close()
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()
	var socketChecks <-chan time.Time
	if c.DataDir != "" {
		socketChecks = time.Tick(socketPollInterval)
	}
	for {
		select {
		case <-ctx.Done():
			return nil
		case err := <-failed:
			return err
		case <-socketChecks:
			if !datadir.MayBeInUse(c.DataDir) {
				return errSocketNodeStopped
			}
		}
	}
}

func (c *uiCall) newProxy(ctx context.Context) (*pageproxy.Proxy, error) {
	if c.DataDir == "" {
		c.AddNodes(c.OtherNodes(ctx)...) // root on a node has named only that node
		if _, err := c.readTLSConfig(); err != nil {
			return nil, err
		}
	}
	config := pageproxy.Config{Authorize: c.Client.Authorize, Send: c.sendOnce}
	for _, addr := range c.Nodes.Addrs {
		node := addr.URL()
		if !slices.ContainsFunc(config.Nodes, func(u *url.URL) bool { return u.String() == node.String() }) {
			config.Nodes = append(config.Nodes, node)
		}
	}
	return pageproxy.New(config), nil
}

// sendOnce takes the place of Client.SendTo, which sends only JSON. Each request has a new connection, so that a
// frozen node fails in the handshake, and a replaced CA file counts.
func (c *uiCall) sendOnce(r *http.Request) (*http.Response, error) {
	if c.DataDir != "" {
		r.Close = true
		return c.Client.HTTPClient.Transport.RoundTrip(r)
	}
	config, err := c.readTLSConfig()
	if err != nil {
		return nil, err
	}
	transport := &http.Transport{
		Proxy: http.ProxyFromEnvironment, TLSClientConfig: config, DisableKeepAlives: true,
		DialContext: (&net.Dialer{Timeout: uiConnectTimeout}).DialContext, TLSHandshakeTimeout: uiConnectTimeout,
	}
	return transport.RoundTrip(r)
}

// readTLSConfig reads the CA file. If that fails, the last configuration stays in use, as the last token does. On a
// node, both files are in the data directory, which the operator moves away before a rejoin.
func (c *uiCall) readTLSConfig() (*tls.Config, error) {
	config, err := c.Client.Credentials.TLSConfig()
	if err == nil {
		c.lastTLS.Store(config)
		return config, nil
	}
	if last := c.lastTLS.Load(); last != nil {
		return last, nil
	}
	return nil, err
}

// explain says how to reach the address from another computer, and what it allows.
func (c *uiCall) explain(caller *api.AccessCaller, port int) {
	login := sshLogin(os.Getenv("SSH_CONNECTION"), os.Getenv("SUDO_USER"), userAndHost())
	fmt.Fprintf(c.Stderr, "Open this address in a browser. If the browser is on another computer, first run there:\n"+
		"  ssh -N -L %d:127.0.0.1:%d %s\n", port, port, cli.SanitizeText(login))
	rules := cmp.Or(strings.Join(caller.Rules, " "), "none")
	fmt.Fprintf(c.Stderr, "Until Ctrl-C, whoever has the address uses the pages and their buttons as %s (rules: %s).\n",
		cli.SanitizeText(caller.Name), cli.SanitizeText(rules))
	if c.DataDir != "" {
		fmt.Fprintln(c.Stderr, "This command uses the admin socket, so it stops when the node on this machine stops.")
	}
}

// sshLogin returns the arguments with which ssh logs in to this machine. self is user@host of this process.
//
// The user who has called sudo can log in, which root often cannot. The address in SSH_CONNECTION has worked once,
// while the host's name may mean nothing on a laptop. A loopback address is only the end of another tunnel.
func sshLogin(sshConnection, sudoUser, self string) string {
	user, host, _ := strings.CutLast(self, "@")
	user = cmp.Or(sudoUser, user)
	options := ""
	// The fields are the client's address and port, and then the server's.
	if fields := strings.Fields(sshConnection); len(fields) == 4 {
		if ip := net.ParseIP(fields[2]); ip != nil && !ip.IsLoopback() {
			host = ip.String()
			if fields[3] != "22" {
				options = "-p " + cli.QuoteWord(fields[3]) + " "
			}
		}
	}
	return options + cli.QuoteWord(user+"@"+host)
}
