package accesscmd

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/cmdline"
)

const issuerHelp = `Let callers log in with a JWT instead of an access token. An issuer is a service that signs JWTs,
such as GitHub Actions or Kubernetes.

A caller with a JWT is named ISSUER:CLAIM, as in github:repo:acme/shop:ref:refs/heads/main. Give it
rules with lockd access allow, under a name that begins with "ISSUER:". A caller that matches no
such name is refused.`

const addIssuerHelp = `Accept the JWTs of an issuer. The nodes fetch the issuer's public keys by OIDC discovery. If they
cannot reach it, pass the keys with --jwks-file. The cluster stores the content of --jwks-file and
--ca-file, so you need not copy these files to the nodes.

To change an issuer, add it again under the same name. That replaces all its settings, except that
--renew-by-secret keeps its value if you leave it out. The rules that you gave its callers with
lockd access allow stay. As long as there are such rules, you cannot change --url or --name-claim.`

// maxIssuerFileBytes is the size of a request's body. It keeps a wrong file, such as a device, out of memory.
const maxIssuerFileBytes = 64 << 10

// issuerFlags are the settings of an issuer. It has one of each.
var issuerFlags = []string{"url", "audience", "name-claim", "jwks-file", "ca-file"}

// addIssuerCall is a call of lockd access issuer add.
type addIssuerCall struct {
	*accessCall
	request          api.IssuerRequest
	jwksFile, caFile string
	renewBySecret    bool
}

// issuerCommand is lockd access issuer.
func (c *accessCall) issuerCommand() *cobra.Command {
	a := &addIssuerCall{accessCall: c}
	add := c.Verb("add NAME", "accept the JWTs of an issuer, or change its settings", cobra.ExactArgs(1), a.addIssuer)
	add.Long = addIssuerHelp
	f := add.Flags()
	f.StringVar(&a.request.URL, "url", "", "the issuer's `URL`, exactly as in the claim iss; required")
	f.StringVar(&a.request.Audience, "audience", "", "`text` that must be in the claim aud, such as lockd; required")
	f.StringVar(&a.request.NameClaim, "name-claim", "sub", "the `claim` that names the caller")
	f.StringVar(&a.jwksFile, "jwks-file", "", "`file` with the issuer's public keys, if the nodes cannot fetch them")
	f.StringVar(&a.caFile, "ca-file", "", "`file` with the CA certificate of the issuer's server; default: the system's CAs")
	f.BoolVar(&a.renewBySecret, "renew-by-secret", false,
		"let this issuer's callers renew and release their leases even if their JWT is no longer valid; on "+
			"for a new issuer, unless you write --renew-by-secret=false")
	cmdline.RecordUses(f, issuerFlags...)

	cmd := c.Verb("issuer", "manage the issuers whose JWTs the cluster accepts", cli.NoArgsOrHelp, c.listIssuers)
	cmd.Long = issuerHelp
	cmd.AddCommand(add,
		c.Verb("list", "list the issuers (the default)", cli.NoArgs, c.listIssuers),
		c.Verb("remove NAME", "refuse the JWTs of an issuer, and remove the rules of its callers",
			cobra.ExactArgs(1), c.removeIssuer))
	return cmd
}

func (c *addIssuerCall) addIssuer(ctx context.Context) error {
	for _, name := range issuerFlags {
		cmdline.WarnRepeated(c.Stderr, c.Flags, name)
	}
	switch {
	case c.request.URL == "":
		return cli.Usagef("--url is required: the claim iss of the issuer's JWTs, such as https://gitlab.com")
	case c.request.Audience == "":
		return cli.Usagef("--audience is required: the claim aud of the JWTs that are meant for this cluster, such as lockd")
	case c.request.NameClaim == "":
		return cli.Usagef("--name-claim is empty: name a claim, or leave the flag out for sub")
	}
	jwks, err := c.readFile("jwks-file", c.jwksFile)
	if err != nil {
		return err
	}
	var members map[string]json.RawMessage // a node would read {} as no keys given, and fetch them
	if jwks != nil && (json.Unmarshal(jwks, &members) != nil || len(members) == 0) {
		return cli.Usagef(`--jwks-file: %s is not a JSON Web Key Set, which looks like {"keys": [...]}`, c.jwksFile)
	}
	ca, err := c.readFile("ca-file", c.caFile)
	if err != nil {
		return err
	}
	c.request.JWKS, c.request.CA = jwks, string(ca)
	if c.Flags.Changed("renew-by-secret") {
		c.request.RenewBySecret = &c.renewBySecret
	}
	request := changeAccess(http.MethodPut, "issuers/"+url.PathEscape(c.Args[0]), &c.request)
	return c.Show(ctx, request, func(out io.Writer, i *api.AccessIssuer) {
		name := cli.SanitizeText(i.Name)
		fmt.Fprintf(out, "the JWTs of %s are accepted if they have a grant: lockd access allow '%s:%s' RULE...\n",
			name, name, cli.SanitizeText(strings.ToUpper(i.NameClaim)))
		if i.KeyFetch == "ok" {
			fmt.Fprintf(out, "its keys were fetched: %d\n", i.KeyCount)
		}
		if renewsBySecret(i) {
			fmt.Fprintln(out, "its callers' leases are renewed and released by their secrets, also without a valid JWT")
		} else {
			fmt.Fprintln(out, "its callers need a valid JWT to renew and release: see --renew-by-secret")
		}
		c.printWarnings(append(keyWarnings(*i), i.Warnings...))
	})
}

func renewsBySecret(i *api.AccessIssuer) bool { return i.RenewBySecret != nil && *i.RenewBySecret }

// keyWarnings explains why the responding node lacks the current keys of issuers.
func keyWarnings(issuers ...api.AccessIssuer) (warnings []string) {
	for _, i := range issuers {
		switch i.KeyFetch {
		case "pending":
			warnings = append(warnings, fmt.Sprintf("%s has not delivered its keys yet; the nodes keep trying", i.Name))
		case "failed":
			warnings = append(warnings, fmt.Sprintf("the keys of %s cannot be fetched, and %d are known: %s",
				i.Name, i.KeyCount, i.KeyFetchError))
		}
	}
	return warnings
}

// readFile returns the text in the file of a flag, or nil if the flag was not given. An empty name or file is an error,
// because the nodes would then trust other keys than the user meant.
func (c *addIssuerCall) readFile(flag, path string) ([]byte, error) {
	if !c.Flags.Changed(flag) {
		return nil, nil
	}
	file, err := os.Open(path)
	if err != nil {
		return nil, cli.Usagef("--%s: %w", flag, err)
	}
	defer file.Close()
	text, err := io.ReadAll(io.LimitReader(file, maxIssuerFileBytes+1))
	if err != nil {
		return nil, cli.Usagef("--%s: %w", flag, err)
	}
	if len(text) > maxIssuerFileBytes {
		return nil, cli.Usagef("--%s: %s is larger than %d KiB", flag, path, maxIssuerFileBytes>>10)
	}
	if text = bytes.TrimSpace(bytes.TrimPrefix(text, []byte("\ufeff"))); len(text) == 0 {
		return nil, cli.Usagef("--%s: %s is empty", flag, path)
	}
	return text, nil
}

func (c *accessCall) listIssuers(ctx context.Context) error {
	return c.Show(ctx, client.Request{Path: "/v1/access/issuers"}, func(out io.Writer, list *api.IssuerList) {
		cli.WriteTable(out, issuerHeadings, issuerRows(list.Issuers))
		c.printWarnings(keyWarnings(list.Issuers...))
	})
}

const issuerHeadings = "ISSUER URL AUDIENCE CLAIM KEYS FETCH RENEWAL"

func issuerRows(issuers []api.AccessIssuer) (rows [][]string) {
	for _, i := range issuers {
		keys := "discovery"
		switch {
		case i.Kubernetes:
			i.URL, keys = cmp.Or(i.URL, "(this Kubernetes cluster)"), "API server"
		case len(i.JWKS) > 0:
			keys = "stored"
		case i.CA != "":
			keys = "discovery, own CA"
		}
		renewal := "with JWT"
		if renewsBySecret(&i) {
			renewal = "by secret"
		}
		rows = append(rows, []string{i.Name, i.URL, i.Audience, i.NameClaim, keys, cmp.Or(i.KeyFetch, "-"), renewal})
	}
	return rows
}

func (c *accessCall) removeIssuer(ctx context.Context) error {
	request := changeAccess(http.MethodDelete, "issuers/"+url.PathEscape(c.Args[0]), nil)
	return c.Show(ctx, request, func(out io.Writer, r *api.IssuerRemoval) {
		fmt.Fprintf(out, "%s and its grants are removed; its JWTs are refused by %s\n",
			cli.SanitizeText(r.Name), cli.SanitizeText(strings.Join(r.Nodes, ", ")))
	})
}
