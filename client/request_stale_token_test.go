package client

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"lockd/api"
)

func jwtExpiringIn(d time.Duration) string {
	claims := fmt.Appendf(nil, `{"sub":"job","exp":%d}`, time.Now().Add(d).Unix())
	return "eyJhbGciOiJFUzI1NiJ9." + base64.RawURLEncoding.EncodeToString(claims) + ".c2lnbmF0dXJl"
}

func TestJWTFromEnvironment(t *testing.T) {
	jwt := jwtExpiringIn(time.Hour)
	for text, want := range map[string]string{
		jwt: jwt, "\"Bearer " + jwt + "\"\r\n": jwt,
		jwt[:strings.LastIndex(jwt, ".")]: malformedToken, "null": malformedToken, "a.b.c": malformedToken,
	} {
		t.Setenv("LOCKD_TOKEN", text)
		if got := CredentialsFromEnvironment().AccessToken; got != want {
			t.Errorf("%q is read as %q, want %q", text, got, want)
		}
	}
}

func TestErrorsHideJWTs(t *testing.T) {
	jwt := jwtExpiringIn(time.Hour)
	_, fileErr := readTextFile(jwt)
	for _, err := range []error{fileErr, newError(http.StatusBadGateway, []byte("Authorization: Bearer "+jwt))} {
		if text := err.Error(); !strings.Contains(text, "(secret)") || strings.Contains(text, "c2lnbmF0dXJl") {
			t.Error(text)
		}
	}
}

// acceptOnly returns a client whose node refuses all tokens but one.
func acceptOnly(token string, credentials Credentials) *Client {
	c := New("localhost")
	c.Credentials = credentials
	c.HTTPClient = &http.Client{Transport: roundTripFunc(func(r *http.Request) *http.Response {
		if r.Header.Get("Authorization") == "Bearer "+token {
			return answerWith(r, http.StatusOK, nil)
		}
		refusal := answerWith(r, http.StatusUnauthorized, nil)
		refusal.Body = io.NopCloser(strings.NewReader(`{"code":"unauthenticated"}`))
		return refusal
	})}
	return c
}

func TestOnlyStaleTokensAreRetried(t *testing.T) {
	const never = time.Hour
	for name, tt := range map[string]struct {
		expiresIn, replacedAfter, timeout time.Duration
		isInVariable, wantSuccess         bool
	}{
		"successor is late":          {replacedAfter: 20 * time.Second, timeout: never, wantSuccess: true},
		"node's clock is ahead":      {expiresIn: maxClockLead, replacedAfter: time.Second, timeout: never, wantSuccess: true},
		"successor is too late":      {replacedAfter: 2 * maxTokenGap, timeout: never},
		"caller gives up":            {replacedAfter: never, timeout: time.Second},
		"expired long ago":           {expiresIn: -maxTokenGap, replacedAfter: time.Millisecond, timeout: never},
		"refused for another reason": {expiresIn: time.Minute, replacedAfter: time.Millisecond, timeout: never},
		"no file":                    {replacedAfter: time.Millisecond, timeout: never, isInVariable: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				first := jwtExpiringIn(tt.expiresIn)
				file := writeTestFile(t, "token", first)
				c := acceptOnly("successor", Credentials{AccessTokenFile: file})
				if tt.isInVariable {
					c.Credentials = Credentials{AccessToken: first}
				}
				defer time.AfterFunc(tt.replacedAfter, func() {
					if err := os.WriteFile(file, []byte("successor"), 0o600); err != nil {
						t.Error(err)
					}
				}).Stop()
				ctx, cancel := context.WithTimeout(t.Context(), tt.timeout)
				defer cancel()
				err := c.Do(ctx, Request{Path: "/"}, nil)
				refusal, isRefused := errors.AsType[*Error](err)
				isRefused = isRefused && refusal.Status == http.StatusUnauthorized
				if tt.wantSuccess && err != nil || !tt.wantSuccess && !isRefused {
					t.Errorf("got %v", err)
				}
			})
		})
	}
}

// The client reads the file only once a second, which must not fail a request.
func TestRefusalRereadsTokenFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := writeTestFile(t, "token", "lockd_first")
		c := acceptOnly("lockd_second", Credentials{AccessTokenFile: file})
		if _, err := c.accessToken(); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte("lockd_second"), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := c.Do(t.Context(), Request{Path: "/"}, nil); err != nil {
			t.Error(err)
		}
	})
}

// A node that ends a wait with 401 keeps a grant that the request's key can fetch, so later 503s prove nothing.
func TestStaleTokenLeavesOutcomeUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New("localhost")
		c.Credentials = Credentials{AccessTokenFile: writeTestFile(t, "token", jwtExpiringIn(0))}
		status, code := http.StatusUnauthorized, "unauthenticated"
		c.HTTPClient = &http.Client{Transport: roundTripFunc(func(r *http.Request) *http.Response {
			refusal := answerWith(r, status, nil)
			refusal.Body = io.NopCloser(strings.NewReader(fmt.Sprintf(`{"code":%q}`, code)))
			if r.Method == http.MethodPost {
				status, code = http.StatusServiceUnavailable, "unavailable"
			}
			return refusal
		})}
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		err := c.Do(ctx, Request{Method: http.MethodPost, Path: "/", IdempotencyKey: "key"}, nil)
		if codeOf(err) != api.OutcomeUnknown {
			t.Errorf("got the code %q (%v), want %q", codeOf(err), err, api.OutcomeUnknown)
		}
	})
}
