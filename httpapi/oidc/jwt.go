package oidc

import (
	"errors"
	"strings"
	"time"
	"unicode"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/json" // is case-sensitive and refuses duplicate names, unlike encoding/json
	"github.com/go-jose/go-jose/v4/jwt"

	"lockd/internal/access"
	"lockd/internal/redact"
)

// maxJWTBytes leaves half of a request's header to other fields.
const maxJWTBytes = 16 << 10

// maxClockLag is how far a node's clock may be behind the issuer's before it refuses fresh JWTs. There is no such
// allowance for the expiry.
const maxClockLag = time.Minute

// latestExpiry is the last time that RFC 3339 can express. A claim in milliseconds is beyond it.
var latestExpiry = time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC)

// algorithms are asymmetric. With a symmetric one, whoever knows the issuer's published key could sign.
var algorithms = []jose.SignatureAlgorithm{
	jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512,
	jose.ES256, jose.ES384, jose.ES512, jose.EdDSA,
}

// parsedJWT is a JWT whose signature has not been verified.
type parsedJWT struct {
	signed    *jose.JSONWebSignature
	keyID     string // optional
	algorithm string
	claims    jwt.Claims
	allClaims map[string]any
}

func parseJWT(text string) (*parsedJWT, error) {
	if len(text) > maxJWTBytes {
		return nil, refuseForeign("the JWT has %d bytes, and the limit is %d", len(text), maxJWTBytes)
	}
	signed, err := jose.ParseSignedCompact(text, algorithms)
	if unexpected, ok := errors.AsType[*jose.ErrUnexpectedSignatureAlgorithm](err); ok {
		return nil, refuseForeign(
			"the JWT's algorithm %s is not accepted: it needs an asymmetric one, such as RS256 or ES256",
			quote(string(unexpected.Got)))
	}
	if err != nil { // which may quote the text
		return nil, refuseForeign("the JWT is malformed: it may not have been copied whole")
	}
	header := signed.Signatures[0].Header
	jwt := &parsedJWT{signed: signed, keyID: header.KeyID, algorithm: header.Algorithm}
	payload := signed.UnsafePayloadWithoutVerification()
	if json.Unmarshal(payload, &jwt.claims) != nil || json.Unmarshal(payload, &jwt.allClaims) != nil {
		return nil, refuseForeign("the JWT's claims are malformed: they must be a JSON object, with numbers in " +
			"exp, nbf and iat, and strings in iss, sub, aud and jti")
	}
	return jwt, nil
}

func (jwt *parsedJWT) hasAudienceOf(issuer *access.Issuer) bool {
	return jwt.claims.Audience.Contains(issuer.Audience)
}

// selectIssuer returns the one candidate that has one of the JWT's audiences.
func (jwt *parsedJWT) selectIssuer(candidates []*access.Issuer) (*access.Issuer, error) {
	var found *access.Issuer
	var audiences []string
	for _, issuer := range candidates {
		audiences = append(audiences, quote(issuer.Audience))
		switch {
		case !jwt.hasAudienceOf(issuer):
		case found != nil:
			return nil, refuse("the JWT has the audiences of the issuers %s and %s: request one for only one of them",
				found.Name, issuer.Name)
		default:
			found = issuer
		}
	}
	switch {
	case len(audiences) == 0:
		return nil, jwt.refuseIssuer()
	case found == nil:
		return nil, refuseForeign("the JWT's audience is %s: request one for the audience %s",
			quote(strings.Join(jwt.claims.Audience, ", ")), strings.Join(audiences, " or "))
	}
	return found, nil
}

func (jwt *parsedJWT) refuseIssuer() error {
	return refuseForeign("the JWT's issuer %s is unknown: lockd access issuer list shows the known ones",
		quote(jwt.claims.Issuer))
}

// maxIDBytes bounds the id of a JWT or a key in a log.
const maxIDBytes = 128

// id returns the claim jti, fit for a log.
func (jwt *parsedJWT) id() string {
	id := redact.Secrets(jwt.claims.ID)
	return strings.ToValidUTF8(id[:min(len(id), maxIDBytes)], "")
}

// checkClaims returns the value of the issuer's name claim, if the claims are valid now.
func (jwt *parsedJWT) checkClaims(issuer *access.Issuer, now time.Time) (subject string, err error) {
	expiry, notBefore := jwt.claims.Expiry.Time(), jwt.claims.NotBefore.Time()
	switch {
	case jwt.claims.Expiry == nil:
		return "", refuse("the JWT has no expiry: the claim exp is required")
	case expiry.After(latestExpiry):
		return "", refuse("the JWT's expiry is out of range: the claim exp must be in seconds since 1970")
	case !now.Before(expiry):
		return "", refuseUntimely("the JWT expired at %s, and this node's time is %s",
			formatTime(expiry), formatTime(now))
	case notBefore.After(now.Add(maxClockLag)):
		return "", refuseUntimely("the JWT is not valid before %s, and this node's time is %s",
			formatTime(notBefore), formatTime(now))
	}
	return jwt.subject(issuer)
}

func (jwt *parsedJWT) subject(issuer *access.Issuer) (string, error) {
	subject, _ := jwt.allClaims[issuer.NameClaim].(string)
	isVerified, hasVerification := jwt.allClaims["email_verified"]
	switch {
	case subject == "":
		return "", refuse("the JWT needs a string in the claim %s, which names its caller", quote(issuer.NameClaim))
	case len(issuer.Name+":"+subject) > access.MaxJWTNameBytes || strings.ContainsFunc(subject, unicode.IsControl):
		return "", refuse("the JWT's claim %s cannot be a name: with the issuer's name, it may have %d bytes and no "+
			"control characters", quote(issuer.NameClaim), access.MaxJWTNameBytes)
	case issuer.NameClaim == "email" && hasVerification && isVerified != true && isVerified != "true":
		// Some issuers let users enter any address.
		return "", refuse("the JWT's email address names its caller, but the issuer has not verified it")
	}
	return subject, nil
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }
