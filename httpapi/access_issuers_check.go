package httpapi

import (
	"cmp"
	"crypto/x509"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"encoding/pem"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"

	"lockd/api"
	"lockd/httpapi/oidc"
	"lockd/internal/access"
	"lockd/internal/pki"
	"lockd/internal/redact"
)

const (
	maxIssuerTextBytes = 512 // of the URL, the audience and the name claim
	defaultNameClaim   = "sub"
	discoveryPath      = "/.well-known/openid-configuration"
)

var (
	issuerNamePattern = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^[A-Za-z][A-Za-z0-9._-]{0,62}$`)
	})
	// certificateSchemes begin the usual URIs of client certificates. An issuer with such a name would own their grants.
	certificateSchemes = []string{"spiffe", "urn", "http", "https"}
	// secretKeyMembers are the members that only private and symmetric keys have (RFC 7518, section 6).
	secretKeyMembers = []string{"d", "p", "q", "dp", "dq", "qi", "oth", "k"}
)

// parseIssuer checks a request. Its errors never quote a value, which may be a secret in the wrong place.
func parseIssuer(name string, req *api.IssuerRequest) (*access.Issuer, error) {
	i := &access.Issuer{Name: name, URL: req.URL, Audience: req.Audience, NameClaim: cmp.Or(req.NameClaim, defaultNameClaim)}
	err := cmp.Or(
		checkIssuerName(name),
		checkIssuerText("url", i.URL, "https://token.actions.githubusercontent.com"),
		checkIssuerURL(i.URL),
		checkIssuerClaims(i),
	)
	// Generated clients send {} for a map that is not set. A set without keys, {"keys":[]}, is refused.
	hasJWKS := len(req.JWKS) > 0 && string(req.JWKS) != "null" && !isEmpty(req.JWKS, "{}")
	switch {
	case err != nil:
	case req.CA != "" && hasJWKS:
		err = invalidField("ca", "has no effect with jwks, because the nodes then fetch nothing: leave one out")
	case req.CA != "" && !strings.HasPrefix(strings.ToLower(i.URL), "https:"):
		err = invalidField("ca", "has no effect without https")
	case req.CA != "":
		i.CA, err = parseIssuerCA(req.CA)
	case hasJWKS:
		i.JWKS, err = parseIssuerKeys(req.JWKS)
	}
	return i, err
}

func checkIssuerClaims(i *access.Issuer) error {
	return cmp.Or(
		checkIssuerText("audience", i.Audience, "lockd"),
		checkIssuerText("name_claim", i.NameClaim, defaultNameClaim),
	)
}

func checkIssuerName(name string) error {
	switch {
	case !issuerNamePattern().MatchString(name) || redact.Secrets(name) != name:
		return invalidField("issuer", `must be a name such as github: a letter and up to 62 letters, digits, ".", "_" or "-"`)
	case slices.Contains(certificateSchemes, strings.ToLower(name)):
		return invalidField("issuer", "is a name that begins the URIs of client certificates: choose another one")
	}
	return nil
}

func checkIssuerText(field, text, example string) error {
	switch {
	case text == "":
		return invalidFieldf(field, "is needed, such as %q", example)
	case strings.TrimSpace(text) != text:
		return invalidField(field, "must not begin or end with white space, because it is compared exactly")
	}
	return checkText(field, text, maxIssuerTextBytes)
}

func checkIssuerURL(text string) error {
	u, err := url.Parse(text)
	switch {
	case err != nil || u.Hostname() == "" || u.Scheme != "https" && u.Scheme != "http":
		return invalidField("url", `must be the claim iss of the issuer's JWTs, such as "https://gitlab.com"`)
	case u.User != nil || strings.ContainsAny(text, "?#"):
		return invalidField("url", "must have no user, password, query or fragment")
	case strings.HasSuffix(u.Path, discoveryPath):
		return invalidField("url", "must be the issuer itself, without "+discoveryPath)
	case oidc.CheckURL(u) != nil:
		return invalidField("url", "must begin with https://, unless the issuer is on loopback")
	}
	return nil
}

// parseIssuerCA returns the certificates of a PEM text, without the comments around them.
func parseIssuerCA(text string) ([]byte, error) {
	if strings.Contains(text, "PRIVATE KEY-----") {
		return nil, invalidField("ca", "has a private key: give only the CA's certificate")
	}
	var certificates []*x509.Certificate
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		if c, err := x509.ParseCertificate(block.Bytes); err == nil {
			certificates = append(certificates, c)
		}
	}
	// pem.Decode skips a damaged block, so they are counted.
	if len(certificates) == 0 || len(certificates) != strings.Count(text, "-----BEGIN") {
		return nil, invalidField("ca", `must be whole certificates as PEM, each beginning with "-----BEGIN CERTIFICATE-----"`)
	}
	return pki.EncodeCertificates(certificates...), nil
}

// parseIssuerKeys returns a JWKS in canonical form, so that other white space is no change of the issuer.
func parseIssuerKeys(text []byte) ([]byte, error) {
	var set struct {
		Keys []map[string]jsontext.Value `json:"keys"`
	}
	if err := json.Unmarshal(text, &set); err != nil || len(set.Keys) == 0 {
		return nil, invalidField("jwks", `must be a JSON Web Key Set with a key, such as {"keys": [{"kty": "RSA", ...}]}`)
	}
	for _, key := range set.Keys {
		if slices.ContainsFunc(secretKeyMembers, func(member string) bool { return key[member] != nil }) {
			return nil, invalidField("jwks", "has a private or symmetric key: give only the issuer's public keys")
		}
	}
	if err := oidc.CheckJWKS(text); err != nil {
		return nil, invalidField("jwks", "cannot verify JWTs: "+err.Error())
	}
	return json.Marshal(set, json.Deterministic(true))
}
