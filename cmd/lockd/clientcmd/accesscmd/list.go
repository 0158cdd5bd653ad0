package accesscmd

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
)

func (c *accessCall) listAccess(ctx context.Context) error {
	return c.Show(ctx, client.Request{Path: "/v1/access"}, func(out io.Writer, p *api.AccessPolicy) {
		if !p.Secured {
			fmt.Fprint(out, "the cluster is open: everybody may do everything\n\n")
		}
		if f := p.AccessFile; f != nil {
			fmt.Fprintf(out, "issuers and the rules of names come from the access file %s\n\n", cli.SanitizeText(f.Path))
		}
		var rows [][]string
		for _, t := range p.Tokens {
			expiry := formatExpiry(t.ExpiresAt, "2006-01-02 15:04")
			if time.Now().After(t.ExpiresAt.Time) {
				expiry = "expired"
			}
			maker := t.MadeBy
			if t.Declared {
				maker = "(access file)"
			}
			rows = append(rows, []string{t.Name, t.ID, expiry, lastUsedText(&t), maker, strings.Join(t.Rules, " ")})
		}
		for _, g := range p.Grants {
			rows = append(rows, []string{g.Name, "", "", "", "", strings.Join(g.Rules, " ")})
		}
		cli.WriteTable(out, "NAME TOKEN EXPIRES LAST-USED MAKER RULES", rows)
		cli.WriteSection(out, issuerHeadings, issuerRows(p.Issuers))
		writeInvitations(out, p.Invitations)
		writeLastUsedLimits(c.Stderr, p)
		c.printWarnings(accessFileWarnings(p))
	})
}

// accessFileWarnings says where the list is not what the operator has written, or does not hold.
func accessFileWarnings(p *api.AccessPolicy) (warnings []string) {
	if f := p.AccessFile; f != nil {
		warnings = append(warnings, f.Warnings...)
		if f.Error != "" {
			warnings = append(warnings, "this node follows an earlier version of its access file: "+f.Error)
		}
		if len(f.MissingNodes) > 0 {
			warnings = append(warnings, "the access file is unknown at "+strings.Join(f.MissingNodes, ", "))
		}
	}
	if nodes := p.AccessFileDiffersAt; len(nodes) > 0 {
		warnings = append(warnings, "the nodes' access files differ, so other rules apply at "+strings.Join(nodes, ", "))
	}
	return warnings
}
