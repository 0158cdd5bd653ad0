package client

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"net/http"
	"regexp"
	"strings"
	"time"
)

// A JWT lasts minutes, so a wait can outlive it, and the node then ends the wait with 401. Whoever writes the token
// file may also be late. Such a 401 is retried like a failure of the node. Every other one is final, so that wrong
// credentials fail immediately.
// A command that starts with a JWT that has just expired therefore waits for the next one too, even with --no-wait.

const (
	// maxTokenGap is how long after the expiry of a JWT the client waits for its successor.
	maxTokenGap = 30 * time.Second
	// maxClockLead is how far a node's clock may be ahead of the client's.
	maxClockLead = 5 * time.Second
)

// jwtPattern matches a signed JWT. Its first part is a JSON object in base64.
var jwtPattern = regexp.MustCompile(`^e[wy][\w-]+\.([\w-]+)\.[\w-]+$`)

// staleTokenError is a 401 for a token that its file has replaced, or should replace soon.
type staleTokenError struct{ error }

func (e staleTokenError) Unwrap() error { return e.error }

func isStaleToken(err error) bool { return errors.As(err, new(staleTokenError)) }

// hasStaleToken reports whether a request was refused because of a token from the file or the source, and a retry may
// have a better one. It reads the file again.
func (c *Client) hasStaleToken(resp *http.Response) bool {
	if resp.StatusCode != http.StatusUnauthorized || resp.Request == nil {
		return false
	}
	read := c.readTokenFile
	switch {
	case c.Credentials.AccessTokenSource != nil:
		read = c.accessToken
	case c.tokenFile() == "":
		return false
	}
	sent := strings.TrimPrefix(resp.Request.Header.Get("Authorization"), "Bearer ")
	if current, err := read(); err == nil && current != sent {
		return true
	}
	return hasJustExpired(sent, time.Now())
}

// hasJustExpired reports whether a token is a JWT that has expired at most maxTokenGap ago.
func hasJustExpired(token string, now time.Time) bool {
	parts := jwtPattern.FindStringSubmatch(token)
	if parts == nil {
		return false
	}
	var claims struct {
		Expiry float64 `json:"exp"`
	}
	payload, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err != nil || json.Unmarshal(payload, &claims) != nil {
		return false
	}
	age := float64(now.Unix()) - claims.Expiry
	return -maxClockLead.Seconds() <= age && age < maxTokenGap.Seconds()
}
