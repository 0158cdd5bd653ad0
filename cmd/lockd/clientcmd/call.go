package clientcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/cmdline"
	"lockd/internal/longlease"
	"lockd/internal/printable"
	"lockd/internal/redact"
)

// call is a command that shows or changes something, with the client for it. Its errors tell
// people what to do next.
type call struct {
	*cli.Call
	nodes       nodeOptions // the addresses are also for requests that go to one of the nodes
	dataDir     string      // of the node whose admin socket is asked in place of the nodes; "" for none
	output      string
	client      *client.Client
	callTimeout time.Duration
	maxWait     time.Duration // for how long the command outlasts an outage, if that is longer than one request
	hasLease    bool          // its secret may be enough, so the login waits until a node asks for it
	needsToken  bool          // it holds leases with clients of its own, so the admin socket is of no use
	responses   atomic.Int64  // from nodes, and not from their proxies
}

// defaultCallTimeout is the time limit of a request, over all nodes that are asked.
const defaultCallTimeout = 16 * time.Second

// bindFlags defines the flags of all commands that show something.
func (c *call) bindFlags(f *pflag.FlagSet) {
	c.nodes.bindFlags(f)
	bindOutputFlag(f, &c.output)
}

func bindOutputFlag(f *pflag.FlagSet, to *string) {
	f.StringVar(to, "output", "table", "output `format`: table or json")
}

// checkOutput checks the flag of bindOutputFlag, if a command has it.
func checkOutput(c *cli.Call) error {
	if f := c.Flags.Lookup("output"); f != nil && f.Value.String() != "table" && f.Value.String() != "json" {
		return cli.Usagef("output %q is neither table nor json", f.Value)
	}
	return nil
}

// runnable returns the function that runs a command with a client for the nodes that the flags
// name: host:port or URLs.
func (c *call) runnable(run func(context.Context) error) cli.RunFunc {
	return func(ctx context.Context, line *cli.Call) error {
		if err := checkOutput(line); err != nil {
			return err
		}
		cmdline.WarnEmpty(line.Stderr, line.Flags)
		var httpClient *http.Client
		if c.dataDir != "" {
			c.nodes.addrLists, httpClient = []string{adminSocketURL}, adminHTTPClient(c.dataDir)
			c.nodes.flags = nil // the verb has warned of them
			c.nodes.githubAudience, c.nodes.clientDir = "", ""
		}
		c.Call, c.callTimeout = line, defaultCallTimeout
		c.client = c.nodes.newClient(func(text string) { fmt.Fprintf(line.Stderr, "lockd: %s\n", text) }) // may complete c.nodes
		c.client.HTTPClient, c.client.ObserveCall = httpClient, c.countResponse
		if c.dataDir != "" {
			c.client.Credentials = client.Credentials{} // a broken token must not prevent its own recovery
		}
		defer func() { c.client.Close() }()
		if c.nodes.addrErr == nil && len(c.nodes.addrs) == 0 {
			return cli.Usagef("addr: name at least one address, as --addr or LOCKD_ADDR")
		}
		if err := c.nodes.checkClient(c.client); err != nil && !c.dropBrokenTokenFile(err) {
			return err
		}
		if err := c.approachLocalNode(ctx); err != nil {
			return err
		}
		defer c.nodes.github.close()
		if !c.hasLease {
			if err := c.nodes.github.start(ctx, c.maxWait); err != nil {
				return err
			}
		}
		return run(ctx)
	}
}

// dropBrokenTokenFile reports whether a command with a lease's secret can continue without its token file, which has
// caused an error. A job's last step must be able to release even if nobody could give it a new JWT.
func (c *call) dropBrokenTokenFile(cause error) bool {
	credentials := &c.client.Credentials
	if !c.hasLease || credentials.AccessTokenFile == "" {
		return false
	}
	// The secret must not cross the network unencrypted where the token may not.
	isExposed := func(addr Address) bool { return addr.IsElsewhere() && !addr.IsHTTPS() }
	credentials.AccessToken, credentials.AccessTokenFile = "", ""
	if slices.ContainsFunc(c.nodes.addrs, isExposed) || c.nodes.checkClient(c.client) != nil {
		return false
	}
	cmdline.Warnf(c.Stderr, "%s; trying with only the lease's secret", redact.Secrets(cause.Error()))
	return true
}

// verb returns a subcommand that has the flags of its parent.
func (c *call) verb(usage, summary string, args cobra.PositionalArgs, run func(context.Context) error) *cobra.Command {
	return cli.NewCommand(usage, summary, args, func(*pflag.FlagSet) cli.RunFunc { return c.runnable(run) })
}

// addNodes adds nodes, which are tried after the current ones. They are left out if they must not get the access token.
func (c *call) addNodes(addrs ...Address) {
	for _, addr := range addrs {
		r, err := http.NewRequest(http.MethodGet, addr.url.String(), nil)
		if err == nil && c.client.Authorize(r) == nil {
			c.nodes.addrs = append(c.nodes.addrs, addr)
		}
	}
	next := client.New(c.nodes.addrTexts()...)
	next.Credentials, next.ObserveTokenExpiry = c.client.Credentials, c.client.ObserveTokenExpiry
	next.IgnoreLeaderHints, next.ObserveCall = c.client.IgnoreLeaderHints, c.client.ObserveCall
	next.ClusterID, next.ObserveWarning = c.client.ClusterID, c.client.ObserveWarning
	next.HTTPClient = c.client.HTTPClient
	c.client = next
}

// errCallStopped is returned if the user interrupts a call.
var errCallStopped = errors.New("stopped before a response arrived")

// errOutcomeUnknown is joined to the errors of a change that was possibly accepted. If
// the user repeats the command, it has a new key and would request the change twice.
var errOutcomeUnknown = errors.New(`the request may have taken effect; "lockd cluster changes", "lockd access list" ` +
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

func (c *call) countResponse(sent client.Call) {
	problem, isProblem := errors.AsType[*client.Error](sent.Err)
	if sent.Err == nil || isProblem && problem.Code != "" {
		c.responses.Add(1)
	}
}

// ask sends a request until a node gives a final answer. This is safe, because every
// request is idempotent or has a key. The answer is decoded into to, unless that is nil,
// and also returned as text.
func (c *call) ask(ctx context.Context, r client.Request, to any) (json.RawMessage, error) {
	within, cancel := context.WithTimeout(ctx, c.callTimeout)
	defer cancel()
	var answer json.RawMessage
	earlierResponses := c.responses.Load()
	err := c.client.Do(within, r, &answer)
	hasResponse := c.responses.Load() > earlierResponses
	problem, isProblem := errors.AsType[*client.Error](err)
	switch {
	case isProblem && needsLogin(problem) && c.nodes.github.isPending():
		if err := c.nodes.github.start(ctx, 0); err != nil {
			return nil, errors.Join(problem, err)
		}
		return c.ask(ctx, r, to)
	case err == nil && to != nil:
		return answer, json.Unmarshal(answer, to)
	case err == nil:
		return answer, nil
	case ctx.Err() != nil:
		err = errCallStopped
	case isProblem:
		err = problem // without the error of the context
	}
	isOutage := isProblem && isRetryable(err) && ctx.Err() == nil
	switch {
	case r.IdempotencyKey != "" && isProblem && problem.Code == api.OutcomeUnknown:
		err = errors.Join(err, errOutcomeUnknown)
	case isOutage && !hasResponse && c.nodes.addrsFile != "":
		err = errors.Join(err, fmt.Errorf("no node was reached; their addresses are in %s", c.nodes.addrsFile))
	case isOutage && !hasResponse && c.dataDir != "":
		err = errors.Join(err, errNoAdminSocket)
	case isOutage && !hasResponse:
		err = errors.Join(err, errNoNode)
	case isOutage && !strings.HasPrefix(r.Path, "/v1/cluster"):
		err = errors.Join(err, errServiceDown)
	}
	return nil, c.nodes.explainRefusal(err)
}

// needsLogin reports whether a request without a token was refused for that reason.
func needsLogin(problem *client.Error) bool {
	return problem.Status == http.StatusUnauthorized || problem.Status == http.StatusForbidden
}

// read asks for a path.
func (c *call) read(ctx context.Context, path string, to any) error {
	_, err := c.ask(ctx, client.Request{Path: path}, to)
	return err
}

// isRetryable reports whether another node, or the same node later, may carry out the
// call.
func isRetryable(err error) bool {
	problem, isProblem := errors.AsType[*client.Error](err)
	return !isProblem || problem.Status == http.StatusBadGateway || problem.Status == http.StatusServiceUnavailable || problem.Status == http.StatusGatewayTimeout
}

// show sends a request and prints the answer: see print.
func (c *call) show[T any](ctx context.Context, r client.Request, table func(io.Writer, *T)) error {
	var answer T
	text, err := c.ask(ctx, r, &answer)
	if err != nil {
		return err
	}
	return c.print(text, func(out io.Writer) { table(out, &answer) })
}

// print prints an answer: as JSON if --output asks for it, else with the function table. It escapes
// control characters except newlines and tabs, so table must still pass users' text through cli.SanitizeText.
func (c *call) print(answer any, table func(io.Writer)) error {
	out := printable.Writer(c.Stdout)
	if c.output != "json" {
		table(out)
		return nil
	}
	encoder := json.NewEncoder(out)
	encoder.SetIndent("", "  ")
	encoder.SetEscapeHTML(false)
	return encoder.Encode(answer)
}

// writeTable writes aligned rows under headings, with a dash for each empty cell.
func writeTable(out io.Writer, headings string, rows [][]string) {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, strings.ReplaceAll(headings, " ", "\t"))
	for _, row := range rows {
		for i := range row {
			row[i] = cmp.Or(cli.SanitizeText(row[i]), "-")
		}
		fmt.Fprintln(w, strings.Join(row, "\t"))
	}
	w.Flush()
}

// writeSection writes an empty line and a table, if the table has rows.
func writeSection(out io.Writer, headings string, rows [][]string) {
	if len(rows) > 0 {
		fmt.Fprintln(out)
		writeTable(out, headings, rows)
	}
}

// writeMore ends a list that lacks n items.
func writeMore(out io.Writer, n int) {
	if n > 0 {
		fmt.Fprintf(out, "and %d more\n", n)
	}
}

func formatNumber(n uint64) string { return strconv.FormatUint(n, 10) }

func formatMillis(n int64) string {
	return longlease.FormatSpan(time.Duration(n) * time.Millisecond)
}

func countedNoun(n uint64, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %s", n, many)
}
