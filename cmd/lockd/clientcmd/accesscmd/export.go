package accesscmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"lockd/api"
	"lockd/cmd/lockd/cli"
	"lockd/httpapi"
	"lockd/internal/access"
)

const exportHelp = `Print the issuers and the rules that the cluster stores, as a file for the setting access-file. That
file replaces them, so start from this output, and no holder loses its rule. Stored access tokens
keep working beside the file, and are not printed.

If the cluster stores something that a node would refuse in the file, the output lacks it, and the
command names it and exits with 1.`

// exportedAccess is an access file. Its JSON is one too.
type exportedAccess struct {
	Issuers map[string]api.IssuerRequest `json:"issuers,omitempty"`
	Allow   map[string][]string          `json:"allow"`

	omissions []string
}

func (c *accessCall) exportAccess(ctx context.Context) error {
	var p api.AccessPolicy
	if err := c.Read(ctx, "/v1/access", &p); err != nil {
		return err
	}
	issuers, grants := p.Issuers, p.Grants
	if f := p.AccessFile; f != nil {
		issuers, grants = f.StoredIssuers, f.StoredGrants
		c.printWarnings([]string{"these are the stored rules, but this node follows its access file " + f.Path})
	}
	if !p.Secured {
		c.printWarnings([]string{"the cluster is open, so its callers have needed no rules, and this file may lack them"})
	}
	file := newExportedAccess(issuers, grants)
	if err := c.Print(file, file.writeYAML); err != nil || len(file.omissions) == 0 {
		return err
	}
	return errors.New("the file lacks what a node would refuse in it; give these callers other rules, or they " +
		"lose their access:\n" + strings.Join(file.omissions, "\n"))
}

// newExportedAccess leaves out what the checks refuse today. The cluster may have stored it before they existed, or
// at a node without the setting secure.
func newExportedAccess(issuers []api.AccessIssuer, grants []api.AccessGrant) *exportedAccess {
	file := &exportedAccess{Issuers: make(map[string]api.IssuerRequest), Allow: make(map[string][]string)}
	omit := func(what string, reason error) {
		file.omissions = append(file.omissions, cli.SanitizeText(what+": "+reason.Error()))
	}
	var kept []access.Issuer
	for _, i := range issuers {
		issuer, err := httpapi.ParseDeclaredIssuer(i.Name, &i.IssuerRequest, false)
		if err != nil {
			omit("the issuer "+i.Name+" and the rules of its callers", err)
			// Without their issuer, they would pass to client certificates.
			grants = slices.DeleteFunc(grants, func(g api.AccessGrant) bool { return access.BelongsToIssuer(g.Name, i.Name) })
			continue
		}
		kept, file.Issuers[i.Name] = append(kept, *issuer), i.IssuerRequest
	}
	for _, g := range grants {
		for _, rule := range g.Rules {
			if _, err := httpapi.ParseDeclaredGrant(kept, g.Name, []string{rule}); err != nil {
				omit("the rule "+rule+" of "+g.Name, err)
			} else {
				file.Allow[g.Name] = append(file.Allow[g.Name], rule)
			}
		}
	}
	return file
}

// writeYAML writes each name in one line. The escapes of %+q are also those of YAML.
func (f *exportedAccess) writeYAML(out io.Writer) {
	for _, omission := range f.omissions {
		fmt.Fprintf(out, "# left out: %s\n", omission)
	}
	if len(f.Issuers) > 0 {
		fmt.Fprintln(out, "issuers:")
	}
	for _, name := range slices.Sorted(maps.Keys(f.Issuers)) {
		i := f.Issuers[name]
		fmt.Fprintf(out, "  %+q:\n    url: %+q\n    audience: %+q\n    name_claim: %+q\n    renew_by_secret: %t\n",
			name, i.URL, i.Audience, i.NameClaim, i.RenewBySecret != nil && *i.RenewBySecret)
		if len(i.JWKS) > 0 {
			fmt.Fprintf(out, "    jwks: %s\n", i.JWKS) // a node sends it in one line, and JSON is YAML
		}
		if i.CA != "" {
			fmt.Fprintf(out, "    ca: |\n      %s\n", strings.ReplaceAll(strings.TrimSpace(i.CA), "\n", "\n      "))
		}
	}
	if len(f.Allow) == 0 {
		fmt.Fprintln(out, "allow: {}")
		return
	}
	fmt.Fprintln(out, "allow:")
	for _, name := range slices.Sorted(maps.Keys(f.Allow)) {
		var quoted []string
		for _, rule := range f.Allow[name] {
			quoted = append(quoted, fmt.Sprintf("%+q", rule))
		}
		fmt.Fprintf(out, "  %+q: [%s]\n", name, strings.Join(quoted, ", "))
	}
}
