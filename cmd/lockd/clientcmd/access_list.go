package clientcmd

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"lockd/api"
	"lockd/client"
)

func (c *accessCall) listAccess(ctx context.Context) error {
	return c.show(ctx, client.Request{Path: "/v1/access"}, func(out io.Writer, p *api.AccessPolicy) {
		if !p.Secured {
			fmt.Fprint(out, "the cluster is open: everybody may do everything\n\n")
		}
		var rows [][]string
		for _, t := range p.Tokens {
			expiry := formatExpiry(t.ExpiresAt, "2006-01-02 15:04")
			if time.Now().After(t.ExpiresAt.Time) {
				expiry = "expired"
			}
			rows = append(rows, []string{t.Name, t.ID, expiry, lastUsedText(&t), t.MadeBy, strings.Join(t.Rules, " ")})
		}
		for _, g := range p.Grants {
			rows = append(rows, []string{g.Name, "", "", "", "", strings.Join(g.Rules, " ")})
		}
		writeTable(out, "NAME TOKEN EXPIRES LAST-USED MAKER RULES", rows)
		writeSection(out, issuerHeadings, issuerRows(p.Issuers))
		writeInvitations(out, p.Invitations)
		writeLastUsedLimits(c.Stderr, p)
	})
}
