package httpapi

import (
	"cmp"
	"slices"

	"lockd/api"
	"lockd/internal/access"
)

// The entries of an access file pass through the checks of the routes that would store them. A node with such a file
// always has the setting secure. The errors are *api.InvalidError, whose Field is that of the route's request.

const defaultKubernetesAudience = "lockd"

// ParseDeclaredIssuer returns an issuer of an access file. With inCluster, it is the Kubernetes cluster of the node.
func ParseDeclaredIssuer(name string, req *api.IssuerRequest, inCluster bool) (i *access.Issuer, err error) {
	if inCluster {
		i, err = parseInClusterIssuer(name, req)
	} else {
		i, err = parseIssuer(name, req)
	}
	if err != nil {
		return nil, err
	}
	i.RenewBySecret = req.RenewBySecret == nil || *req.RenewBySecret
	return i, nil
}

func parseInClusterIssuer(name string, req *api.IssuerRequest) (*access.Issuer, error) {
	const reason = "cannot stand beside kubernetes: true, with which the nodes get the URL and the keys from their " +
		"API server: leave one out"
	switch {
	case req.URL != "":
		return nil, invalidField("url", reason)
	case len(req.JWKS) > 0:
		return nil, invalidField("jwks", reason)
	case req.CA != "":
		return nil, invalidField("ca", reason)
	}
	i := &access.Issuer{
		Name: name, InCluster: true,
		Audience: cmp.Or(req.Audience, defaultKubernetesAudience), NameClaim: cmp.Or(req.NameClaim, defaultNameClaim),
	}
	return i, cmp.Or(checkIssuerName(name), checkIssuerClaims(i))
}

// ParseDeclaredGrant returns a grant of an access file that has these issuers.
func ParseDeclaredGrant(issuers []access.Issuer, name string, ruleTexts []string) (access.Grant, error) {
	rules, err := parseCallerRules("rules", ruleTexts)
	g := access.Grant{Name: name, Rules: rules}
	return g, cmp.Or(checkGrantPattern(name), err, checkNewGrant(&access.Policy{Issuers: issuers}, g, true))
}

// ParseDeclaredToken returns a token of an access file, without its ID and its Hash.
func ParseDeclaredToken(name string, ruleTexts []string) (access.Token, error) {
	rules, err := parseCallerRules("rules", ruleTexts)
	t := access.Token{Name: name, Rules: rules, ExpiresAt: access.Never, IsDeclared: true}
	return t, cmp.Or(err, checkNewToken(name, rules))
}

// DeclarationWarnings returns the warnings with which the routes would accept the entries of a declaration.
func DeclarationWarnings(d *access.Declaration, hasClientCA bool) (warnings []string) {
	add := func(name string, texts ...string) {
		for _, text := range texts {
			warnings = append(warnings, name+": "+text)
		}
	}
	for i := range d.Issuers {
		add(d.Issuers[i].Name, issuerWarnings(&d.Issuers[i])...)
	}
	p := &access.Policy{Issuers: d.Issuers}
	for _, g := range d.Grants {
		add(g.Name, widePatternWarnings(p, g)...)
		if grantProof(p, g.Name) != access.CertificateProof || hasClientCA {
			continue
		}
		add(g.Name, noClientCAWarning(g.Name))
		if slices.ContainsFunc(d.Tokens, func(t access.Token) bool { return t.Name == g.Name }) {
			add(g.Name, "the token of this name has only its own rules")
		}
	}
	return warnings
}
