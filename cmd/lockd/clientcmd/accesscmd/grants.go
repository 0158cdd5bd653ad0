package accesscmd

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/cmdline"
	"lockd/internal/access"
)

func grantRequest(name string, rules ...string) client.Request {
	return changeAccess(http.MethodPut, "grants/"+url.PathEscape(name), map[string][]string{"rules": append([]string{}, rules...)})
}

func (c *accessCall) setGrant(ctx context.Context) error {
	return c.Show(ctx, grantRequest(c.Args[0], c.Args[1:]...), func(out io.Writer, g *api.AccessGrantResult) {
		who, rules := g.Name, "no rules"
		if g.Name != access.Anyone {
			who += " with " + describeProof(g.Proof, "")
		}
		if len(g.Rules) > 0 {
			rules = "the rules " + strings.Join(g.Rules, ", ")
		} else if g.Name != access.Anyone {
			rules += " of its own"
		}
		fmt.Fprintln(out, cli.SanitizeText(who+" has "+rules))
		c.printWarnings(g.Warnings)
	})
}

func (c *accessCall) printWarnings(warnings []string) {
	for _, text := range warnings {
		fmt.Fprintf(c.Stderr, "warning: %s\n", cli.SanitizeText(text))
	}
}

// checkAccess exits with cli.ExitFailed if the answer is no. Several tokens, a JWT and a certificate can have the same
// name, and the command exits with 0 if any of them is allowed.
func (c *accessCall) checkAccess(ctx context.Context) error {
	needs := strings.Join(c.Args[1:], ":")
	q := url.Values{"name": {c.Args[0]}, "needs": {needs}}
	var a api.AccessCheckDetails
	answer, err := c.Ask(ctx, client.Request{Path: "/v1/access/check?" + q.Encode()}, &a)
	if err != nil {
		return err
	}
	// Commands such as lockd run take the same word for a lock, for which the result may be the opposite.
	_, target, _ := strings.Cut(needs, ":")
	if target != "" && target != "default" && !strings.ContainsAny(target, "/*") {
		cmdline.Warnf(c.Stderr, "%s is read as a namespace here; the lock of that name is default/%s", target, target)
	}
	err = c.Print(answer, func(out io.Writer) {
		writeVerdicts(out, &a)
		c.printWarnings(a.Warnings)
	})
	if err == nil && !a.Allowed {
		return cli.StatusError{Status: cli.ExitFailed}
	}
	return err
}

// writeVerdicts writes one line if all callers with the name get the same result, else a line for each.
func writeVerdicts(out io.Writer, a *api.AccessCheckDetails) {
	verdict := func(allowed bool, rule string) string {
		if allowed {
			return "yes, by the rule " + cli.SanitizeText(rule)
		}
		return "no"
	}
	differs := func(v api.AccessVerdict) bool { return v.Allowed != a.Allowed || v.Rule != a.Rule }
	if !slices.ContainsFunc(a.Callers, differs) {
		fmt.Fprintln(out, verdict(a.Allowed, a.Rule))
		return
	}
	for _, v := range a.Callers {
		fmt.Fprintf(out, "with %s: %s\n", cli.SanitizeText(describeProof(v.Proof, v.TokenID)), verdict(v.Allowed, v.Rule))
	}
}

const allowHelp = `Set the rules for callers that have no access token. NAME is the name in their client certificate or
JWT, or "anyone" for callers without credentials. Messages call these rules an access grant.

The rules that you give replace all earlier rules of NAME. If you give none, its rules are removed.
So "lockd access allow anyone" ends anonymous access, although it reads as the opposite.

A node with the setting access-file refuses this command. Change that file instead.`
