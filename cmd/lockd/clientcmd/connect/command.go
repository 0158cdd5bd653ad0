// Package connect has what all clients of the REST API among the commands share: it finds the nodes, chooses the
// credentials, and sends requests.
//
//	options.go       the flags and variables that name the nodes and the caller
//	address.go       the address of a node
//	command.go       a command with its client, whose errors say what to do next
//	local_node.go    the data directory of a node on this machine
//	admin_socket.go  that node's socket, for an operator without a valid token
//	other_nodes.go   the nodes that the user has not named
//	github_login.go  the JWT of a GitHub Actions job
//	directory*.go    a client's directory, and how its list of addresses stays current
package connect

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/cmdline"
	"lockd/internal/printable"
	"lockd/internal/redact"
)

// Command is a command that shows or changes something, with the client for it. Its errors tell
// people what to do next.
type Command struct {
	*cli.Call
	Nodes       Options // the addresses are also for requests that go to one of the nodes
	DataDir     string  // of the node whose admin socket is asked in place of the nodes; "" for none
	Output      string
	Client      *client.Client
	CallTimeout time.Duration
	MaxWait     time.Duration // for how long the command outlasts an outage, if that is longer than one request
	HasLease    bool          // its secret may be enough, so the login waits until a node asks for it
	NeedsToken  bool          // it holds leases with clients of its own, so the admin socket is of no use
	responses   atomic.Int64  // from nodes, and not from their proxies
}

// DefaultCallTimeout is the time limit of a request, over all nodes that are asked.
const DefaultCallTimeout = 16 * time.Second

// BindFlags defines the flags of all commands that show something.
func (c *Command) BindFlags(f *pflag.FlagSet) {
	c.Nodes.BindFlags(f)
	BindOutputFlag(f, &c.Output)
}

// BindOutputFlag defines --output.
func BindOutputFlag(f *pflag.FlagSet, to *string) {
	f.StringVar(to, "output", "table", "output `format`: table or json")
}

// CheckOutput checks the flag of BindOutputFlag, if a command has it.
func CheckOutput(c *cli.Call) error {
	if f := c.Flags.Lookup("output"); f != nil && f.Value.String() != "table" && f.Value.String() != "json" {
		return cli.Usagef("output %q is neither table nor json", f.Value)
	}
	return nil
}

// Runnable returns the function that runs a command with a client for the nodes that the flags
// name: host:port or URLs.
func (c *Command) Runnable(run func(context.Context) error) cli.RunFunc {
	return func(ctx context.Context, line *cli.Call) error {
		if err := CheckOutput(line); err != nil {
			return err
		}
		cmdline.WarnEmpty(line.Stderr, line.Flags)
		var httpClient *http.Client
		if c.DataDir != "" {
			c.Nodes.AddrLists, httpClient = []string{adminSocketURL}, adminHTTPClient(c.DataDir)
			c.Nodes.flags = nil // the verb has warned of them
			c.Nodes.githubAudience, c.Nodes.clientDir = "", ""
		}
		c.Call, c.CallTimeout = line, DefaultCallTimeout
		report := func(text string) { fmt.Fprintf(line.Stderr, "lockd: %s\n", text) }
		c.Client = c.Nodes.NewClient(report) // may complete c.Nodes
		c.Client.HTTPClient, c.Client.ObserveCall = httpClient, c.countResponse
		if c.DataDir != "" {
			c.Client.Credentials = client.Credentials{} // a broken token must not prevent its own recovery
		}
		defer func() { c.Client.Close() }()
		if c.Nodes.addrErr == nil && len(c.Nodes.Addrs) == 0 {
			return cli.Usagef("addr: name at least one address, as --addr or LOCKD_ADDR")
		}
		if err := c.Nodes.CheckClient(c.Client); err != nil && !c.dropBrokenTokenFile(err) {
			return err
		}
		if err := c.approachLocalNode(ctx); err != nil {
			return err
		}
		defer c.Nodes.github.close()
		if !c.HasLease {
			if err := c.Nodes.github.start(ctx, c.MaxWait); err != nil {
				return err
			}
		}
		return run(ctx)
	}
}

// dropBrokenTokenFile reports whether a command with a lease's secret can continue without its token file, which has
// caused an error. A job's last step must be able to release even if nobody could give it a new JWT.
func (c *Command) dropBrokenTokenFile(cause error) bool {
	credentials := &c.Client.Credentials
	if !c.HasLease || credentials.AccessTokenFile == "" {
		return false
	}
	// The secret must not cross the network unencrypted where the token may not.
	isExposed := func(addr Address) bool { return addr.IsElsewhere() && !addr.IsHTTPS() }
	credentials.AccessToken, credentials.AccessTokenFile = "", ""
	if slices.ContainsFunc(c.Nodes.Addrs, isExposed) || c.Nodes.CheckClient(c.Client) != nil {
		return false
	}
	cmdline.Warnf(c.Stderr, "%s; trying with only the lease's secret", redact.Secrets(cause.Error()))
	return true
}

// Verb returns a subcommand that has the flags of its parent.
func (c *Command) Verb(
	usage, summary string, args cobra.PositionalArgs, run func(context.Context) error,
) *cobra.Command {
	return cli.NewCommand(usage, summary, args, func(*pflag.FlagSet) cli.RunFunc { return c.Runnable(run) })
}

// AddNodes adds nodes, which are tried after the current ones. They are left out if they must not get the access token.
func (c *Command) AddNodes(addrs ...Address) {
	for _, addr := range addrs {
		r, err := http.NewRequest(http.MethodGet, addr.url.String(), nil)
		if err == nil && c.Client.Authorize(r) == nil {
			c.Nodes.Addrs = append(c.Nodes.Addrs, addr)
		}
	}
	next := client.New(c.Nodes.AddrTexts()...)
	next.Credentials, next.ObserveTokenExpiry = c.Client.Credentials, c.Client.ObserveTokenExpiry
	next.IgnoreLeaderHints, next.ObserveCall = c.Client.IgnoreLeaderHints, c.Client.ObserveCall
	next.ClusterID, next.ObserveWarning = c.Client.ClusterID, c.Client.ObserveWarning
	next.HTTPClient = c.Client.HTTPClient
	c.Client = next
}

// ErrCallStopped is returned if the user interrupts a call.
var ErrCallStopped = errors.New("stopped before a response arrived")

// ErrOutcomeUnknown is joined to the errors of a change that was possibly accepted. If
// the user repeats the command, it has a new key and would request the change twice.
var ErrOutcomeUnknown = errors.New(`the request may have taken effect; "lockd cluster changes", "lockd access list" ` +
	`or "lockd status" shows whether it did`)

// errServiceDown is joined to the errors of requests that no node could carry out.
var errServiceDown = errors.New("\"lockd cluster status\" shows which nodes are down, and which groups have no leader")

// errNoNode replaces errServiceDown if no node has responded, because "lockd cluster status" would fail too.
var errNoNode = errors.New("no node was reached; --addr, LOCKD_ADDR or LOCKD_CLIENT_DIR sets their addresses")

// errNoAdminSocket replaces errNoNode for a command that uses an admin socket.
var errNoAdminSocket = errors.New("name the directory of a running node with --data-dir")

// errNoAdminToken is joined to a 401 of a caller that may be an operator without a valid admin token.
var errNoAdminToken = errors.New(`if you operate this secured cluster and have no valid admin token, ` +
	`run "lockd access recover" on a node's machine`)

func (c *Command) countResponse(sent client.Call) {
	problem, isProblem := errors.AsType[*client.Error](sent.Err)
	if sent.Err == nil || isProblem && problem.Code != "" {
		c.responses.Add(1)
	}
}

// Ask sends a request until a node gives a final answer. This is safe, because every
// request is idempotent or has a key. The answer is decoded into to, unless that is nil,
// and also returned as text.
func (c *Command) Ask(ctx context.Context, r client.Request, to any) (json.RawMessage, error) {
	within, cancel := context.WithTimeout(ctx, c.CallTimeout)
	defer cancel()
	var answer json.RawMessage
	earlierResponses := c.responses.Load()
	err := c.Client.Do(within, r, &answer)
	hasResponse := c.responses.Load() > earlierResponses
	problem, isProblem := errors.AsType[*client.Error](err)
	switch {
	case isProblem && needsLogin(problem) && c.Nodes.github.isPending():
		if err := c.Nodes.github.start(ctx, 0); err != nil {
			return nil, errors.Join(problem, err)
		}
		return c.Ask(ctx, r, to)
	case err == nil && to != nil:
		return answer, json.Unmarshal(answer, to)
	case err == nil:
		return answer, nil
	case ctx.Err() != nil:
		err = ErrCallStopped
	case isProblem:
		err = problem // without the error of the context
	}
	isOutage := isProblem && IsRetryable(err) && ctx.Err() == nil
	switch {
	case r.IdempotencyKey != "" && isProblem && problem.Code == api.OutcomeUnknown:
		err = errors.Join(err, ErrOutcomeUnknown)
	case isOutage && !hasResponse && c.Nodes.addrsFile != "":
		err = errors.Join(err, fmt.Errorf("no node was reached; their addresses are in %s", c.Nodes.addrsFile))
	case isOutage && !hasResponse && c.DataDir != "":
		err = errors.Join(err, errNoAdminSocket)
	case isOutage && !hasResponse:
		err = errors.Join(err, errNoNode)
	case isOutage && !strings.HasPrefix(r.Path, "/v1/cluster"):
		err = errors.Join(err, errServiceDown)
	}
	return nil, c.Nodes.ExplainRefusal(err)
}

// needsLogin reports whether a request without a token was refused for that reason.
func needsLogin(problem *client.Error) bool {
	return problem.Status == http.StatusUnauthorized || problem.Status == http.StatusForbidden
}

// Read asks for a path.
func (c *Command) Read(ctx context.Context, path string, to any) error {
	_, err := c.Ask(ctx, client.Request{Path: path}, to)
	return err
}

// IsRetryable reports whether another node, or the same node later, may carry out the
// call.
func IsRetryable(err error) bool {
	problem, isProblem := errors.AsType[*client.Error](err)
	return !isProblem || problem.Status == http.StatusBadGateway ||
		problem.Status == http.StatusServiceUnavailable || problem.Status == http.StatusGatewayTimeout
}

// Show sends a request and prints the answer: see Print.
func (c *Command) Show[T any](ctx context.Context, r client.Request, table func(io.Writer, *T)) error {
	var answer T
	text, err := c.Ask(ctx, r, &answer)
	if err != nil {
		return err
	}
	return c.Print(text, func(out io.Writer) { table(out, &answer) })
}

// Print prints an answer: as JSON if --output asks for it, else with the function table. It escapes
// control characters except newlines and tabs, so table must still pass users' text through cli.SanitizeText.
func (c *Command) Print(answer any, table func(io.Writer)) error {
	out := printable.Writer(c.Stdout)
	if c.Output != "json" {
		table(out)
		return nil
	}
	encoder := json.NewEncoder(out)
	encoder.SetIndent("", "  ")
	encoder.SetEscapeHTML(false)
	return encoder.Encode(answer)
}
