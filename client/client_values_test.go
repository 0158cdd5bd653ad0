package client

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"
)

// pasted returns a value in the forms that editors, shells and env files give it.
func pasted(value string) []string {
	return []string{
		value, value + "\n", " " + value + "\r\n", `"` + value + `"`, "'" + value + "'\n", "\ufeff" + value + "\u00a0",
	}
}

func pastedSecret(secret string) []string {
	return slices.Concat(pasted(secret), pasted("Bearer "+secret), []string{`bEARER  "` + secret + `"`})
}

// sendWithEnvironment sends a request, and returns the tokens that were sent.
func sendWithEnvironment(t *testing.T, variable, value string) (tokens string, err error) {
	t.Setenv(variable, value)
	c, sent := sentTokens(nil, http.StatusOK, "localhost")
	err = c.Do(t.Context(), Request{Path: "/"}, nil)
	if checkErr := c.Check(); (checkErr == nil) != (err == nil) {
		t.Errorf("%q: Check returns %v, and Do %v", value, checkErr, err)
	}
	return strings.TrimPrefix(strings.Join(*sent, ""), "localhost "), err
}

func TestPastedTokens(t *testing.T) {
	const token = "lockd_secret"
	for _, text := range pastedSecret(token) {
		if sent, err := sendWithEnvironment(t, "LOCKD_TOKEN", text); sent != token || err != nil {
			t.Errorf("%q: sent %q, %v", text, sent, err)
		}
	}
	for _, text := range []string{"", "7", "7,12\n"} {
		if sent, err := sendWithEnvironment(t, "LOCKD_TOKEN", text); sent != "" || err != nil {
			t.Errorf("%q: sent %q, %v", text, sent, err)
		}
	}
	for _, text := range pastedSecret(token) {
		sent, err := sendWithEnvironment(t, "LOCKD_TOKEN_FILE", writeTestFile(t, "token", text))
		if sent != token || err != nil {
			t.Errorf("file %q: sent %q, %v", text, sent, err)
		}
	}
}

func TestMalformedTokens(t *testing.T) {
	check := func(variable, value string) {
		t.Helper()
		sent, err := sendWithEnvironment(t, variable, value)
		if err == nil || sent != "" || strings.Contains(err.Error(), "hunter") ||
			!strings.Contains(err.Error(), "("+variable+")") {
			t.Errorf("%s=%q: sent %q, %v", variable, value, sent, err)
		}
	}
	malformed := []string{"\n", `""`, `"lockd_hunter`, "lockd_hunter\nlockd_b", "lockd_hunter…", "Token lockd_hunter"}
	for _, text := range append(malformed, "hunter", "Bearer ") {
		check("LOCKD_TOKEN", text)
	}
	t.Setenv("LOCKD_TOKEN", "lockd_other")
	for _, text := range malformed {
		check("LOCKD_TOKEN_FILE", writeTestFile(t, "token", text))
	}
	check("LOCKD_TOKEN_FILE", "lockd_abc_hunter0123456789abcdef")
}

const testLease = "990kv61npojr1fa70ejum20mhbfisfvq.eJo0NsakZYCyDXHExO7kFw"

func TestParseLease(t *testing.T) {
	for _, text := range pastedSecret(testLease) {
		if got, err := ParseLease(text); got != testLease || err != nil {
			t.Errorf("%q: %q, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "..", `"` + testLease, testLease + " x", `{"lease":1}`, "lockd_a_b"} {
		if got, err := ParseLease(text); err == nil {
			t.Errorf("%q: %q", text, got)
		}
	}
}

func TestParseAddrs(t *testing.T) {
	want := []string{"[::1]:80", "https://u:p%2Fw@b/lockd/"}
	lists := append(pasted(strings.Join(want, ", ")), `"`+strings.Join(want, `","`)+`"`, strings.Join(want, "\r\n"))
	for _, list := range lists {
		if got, err := ParseAddrs(list); !slices.Equal(got, want) || err != nil {
			t.Errorf("%q: %q, %v", list, got, err)
		}
	}
	for _, list := range []string{
		`"hunter:80`, "hunter:80 b:80", "ftp://hunter", "http://", "hunter:http", "a,http://u:hunter%@b",
		"http://u:1/hunter@b", "http://u:1#hunter@b", "http://u:hunter,2@b", "lockd_abc_hunter0123456789abcdef",
		"lockd_hunter0123456789ABCDEF0123456789",
	} {
		t.Setenv("LOCKD_ADDR", list)
		c := New()
		c.HTTPClient = &http.Client{Transport: roundTripFunc(func(r *http.Request) *http.Response {
			t.Errorf("%q: a request goes to %s", list, r.URL)
			return answerWith(r, http.StatusBadRequest, nil)
		})}
		_, err := c.Lock(t.Context(), Exclusive("jobs/nightly"))
		if err == nil || !strings.Contains(err.Error(), "LOCKD_ADDR") || strings.Contains(err.Error(), "hunter") {
			t.Errorf("%q: %v", list, err)
		}
	}
}

// Only the proxy gets the password. A proxy's error page may quote the request.
func TestErrorsHaveNoSecrets(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		c.nodes = newNodeList([]string{"u:hunter%2F2@a/lockd/"})
		f.answer = func(r *fakeRequest) any {
			if user, password, _ := r.BasicAuth(); user != "u" || password != "hunter/2" || r.URL.Path != "/lockd/x" {
				t.Errorf("%s with %q and %q", r.URL.Path, user, password)
			}
			return errConnection
		}
		var texts []string
		c.ObserveCall = func(call Call) { texts = append(texts, call.Addr) }
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, sendErr := c.SendTo(ctx, "http://u:hunter%@a", Request{Path: "/v1/leases/" + testLease})
		pageErr := newError(http.StatusNotFound, []byte("/v1/leases/"+testLease+" was not found"))
		doErr := c.Do(ctx, Request{Path: "/x"}, nil)
		texts = append(texts, doErr.Error(), sendErr.Error(), pageErr.Error())
		for _, text := range append(texts, c.Nodes(ctx)...) {
			if strings.Contains(text, "hunter") || strings.Contains(text, testLease) {
				t.Error(text)
			}
		}
	})
}
