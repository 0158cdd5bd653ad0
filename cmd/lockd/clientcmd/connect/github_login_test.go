package connect

import (
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"lockd/client"
)

// failingRunner responds with a status until its outage is over, and then with a JWT. With status 0 it hangs.
type failingRunner struct {
	status int
	until  time.Time
}

// RoundTrip implements http.RoundTripper.
func (r failingRunner) RoundTrip(request *http.Request) (*http.Response, error) {
	if time.Now().Before(r.until) && r.status == 0 {
		<-request.Context().Done()
		return nil, request.Context().Err()
	}
	if time.Now().Before(r.until) {
		return &http.Response{StatusCode: r.status, Body: http.NoBody}, nil
	}
	claims := base64.RawURLEncoding.EncodeToString(fmt.Appendf(nil, `{"exp":%d}`, time.Now().Add(time.Hour).Unix()))
	body := fmt.Sprintf(`{"value":"e30.%s.e30"}`, claims)
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(body))}, nil
}

func TestLoginRetriesForAsLongAsTheCommandMayWait(t *testing.T) {
	t.Setenv(githubTokenVariable, "secret")
	t.Setenv(githubURLVariable, "http://127.0.0.1:1/token")
	const succeeds, cancelledAt = -1, 5 * time.Hour
	for name, tt := range map[string]struct {
		noWait          bool
		maxWait, outage time.Duration
		status          int
		failsAt         time.Duration
		warnings        int
	}{
		"no wait, short outage": {true, 0, 10 * time.Second, 503, succeeds, 0},
		"no wait, long outage":  {true, 0, time.Hour, 503, 10 * time.Second, 0},
		"no wait, one hang":     {true, 0, time.Second, 0, succeeds, 1},
		"short wait":            {false, time.Second, 9 * time.Second, 429, succeeds, 0},
		"long wait":             {false, 30 * time.Minute, 29 * time.Minute, 500, succeeds, 1},
		"longer outage":         {false, 30 * time.Minute, time.Hour, 503, 30 * time.Minute, 1},
		"no limit":              {false, 0, time.Hour, 503, succeeds, 1},
		"cancelled":             {false, 0, 2 * cancelledAt, 503, cancelledAt, 1},
		"no permission":         {false, 0, time.Hour, 403, 0, 0},
		"bad request":           {false, 0, time.Hour, 400, 10 * time.Second, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			began, warnings := time.Now(), 0
			login := &githubLogin{
				report: func(string) { warnings++ }, transport: failingRunner{tt.status, began.Add(tt.outage)},
			}
			defer login.close()
			ctx, cancel := context.WithTimeout(t.Context(), cancelledAt)
			defer cancel()
			o := Options{github: login}
			c := &client.Client{MaxWait: tt.maxWait}
			err := o.LogIn(ctx, c, tt.noWait)
			elapsed := time.Since(began)
			failedAt := elapsed
			if err == nil {
				failedAt = succeeds
			}
			if failedAt != tt.failsAt || warnings != tt.warnings {
				t.Errorf("%s: after %v and %d warnings: %v", name, elapsed, warnings, err)
			}
			if want := max(tt.maxWait-elapsed, time.Millisecond); tt.maxWait > 0 && c.MaxWait != want {
				t.Errorf("%s: %v are left to wait, want %v", name, c.MaxWait, want)
			}
		})
	}
}

func TestRunnerTokenNeverTravelsInPlainText(t *testing.T) {
	t.Setenv(githubTokenVariable, "secret")
	for address, isAccepted := range map[string]bool{
		"https://runner.example.com/token?api-version=2.0": true,
		"http://127.0.0.1:1/token":                         true,
		"http://runner.example.com/token":                  false,
		"ftp://127.0.0.1/token":                            false,
		"127.0.0.1:1/token":                                false,
	} {
		t.Setenv(githubURLVariable, address)
		if _, err := newJWTRequest("lockd"); (err == nil) != isAccepted { // it sends nothing
			t.Errorf("%s: %v", address, err)
		}
	}
}
