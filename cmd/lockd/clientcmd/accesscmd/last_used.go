package accesscmd

import (
	"fmt"
	"io"
	"strings"

	"lockd/api"
	"lockd/cmd/lockd/cli"
)

// lastUsedText returns a cell of the column LAST-USED.
func lastUsedText(t *api.AccessToken) string {
	if t.LastUsedAt.IsZero() {
		return ""
	}
	return t.LastUsedAt.Format("2006-01-02 15:04")
}

// writeLastUsedLimits says what the column LAST-USED lacks, so that nobody revokes a token that only looks unused.
func writeLastUsedLimits(out io.Writer, p *api.AccessPolicy) {
	if !p.LastUsedSince.IsZero() {
		fmt.Fprintf(out, "LAST-USED may lack uses before %s, when a node last started\n",
			p.LastUsedSince.Format(cli.ExpiryFormat))
	}
	if len(p.LastUsedMissingNodes) > 0 {
		fmt.Fprintf(out, "LAST-USED lacks the uses at %s, which did not report them\n",
			strings.Join(p.LastUsedMissingNodes, ", "))
	}
}
