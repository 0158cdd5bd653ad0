package accesscmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/internal/access"
)

// showCaller prints who the cluster takes this command for.
func (c *accessCall) showCaller(ctx context.Context) error {
	return c.Show(ctx, client.Request{Path: "/v1/whoami"}, func(out io.Writer, v *api.AccessCaller) {
		line := func(label, text string) { fmt.Fprintf(out, "%-9s%s\n", label+":", cli.SanitizeText(text)) }
		line("name", v.Name)
		line("proof", describeProof(v.Proof, v.TokenID))
		if v.Issuer != "" {
			line("issuer", v.Issuer)
		}
		if !v.ExpiresAt.IsZero() {
			line("expires", formatExpiry(v.ExpiresAt, cli.ExpiryFormat))
		}
		rules := cmp.Or(strings.Join(v.Rules, " "), "none")
		if !v.Secured {
			rules += " (the cluster is open)"
		}
		line("rules", rules)
	})
}

// describeProof returns a text that can follow "with".
func describeProof(proof, tokenID string) string {
	switch access.Proof(proof) {
	case access.TokenProof:
		return "token " + tokenID
	case access.JWTProof:
		return "a JWT"
	case access.CertificateProof:
		return "a client certificate"
	case access.SocketProof:
		return "the admin socket"
	case access.NoProof:
		return "no credentials"
	}
	return proof // of a later release
}
