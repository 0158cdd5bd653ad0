package pageproxy

import (
	"crypto/subtle"
	"encoding/json"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"lockd/internal/redact"
)

// pagesPath begins the paths of the pages on a node.
const pagesPath = "/ui/"

// refusal is a response of the proxy itself. It never contains the secret.
type refusal struct {
	status int
	detail string
}

var (
	foreignSite = &refusal{http.StatusForbidden, "lockd ui serves only its own pages, at 127.0.0.1 or localhost"}
	unknownPath = &refusal{http.StatusNotFound, "open the address that lockd ui printed; it changes with each start"}
	wrongMethod = &refusal{http.StatusMethodNotAllowed, "the pages use only GET and POST"}

	refusedCredentials = &refusal{http.StatusForbidden, "the cluster no longer accepts the credentials of lockd ui, " +
		"which may have expired or been revoked; start it again with valid ones"}
)

// admit returns the path and query for a node, or the reason why the request is not forwarded.
func (p *Proxy) admit(r *http.Request) (uri string, _ *refusal) {
	// Another host name is DNS rebinding. Any port will do, because a tunnel may have its own.
	if !isLoopback(r.Host) {
		return "", foreignSite
	}
	if origin := r.Header["Origin"]; origin != nil && !slices.Equal(origin, []string{"http://" + r.Host}) {
		return "", foreignSite
	}
	secret, rest, _ := strings.Cut(strings.TrimPrefix(r.URL.RequestURI(), "/"), "/")
	uri = "/" + rest
	hasSecret := subtle.ConstantTimeCompare([]byte(secret), []byte(p.secret)) == 1
	if !hasSecret || !strings.HasPrefix(uri, pagesPath) || leadsUpwards(r.URL.Path) {
		return "", unknownPath
	}
	if !slices.Contains([]string{http.MethodGet, http.MethodHead, http.MethodPost}, r.Method) {
		return "", wrongMethod
	}
	return uri, nil
}

func isLoopback(hostAndPort string) bool {
	host := (&url.URL{Host: hostAndPort}).Hostname()
	return strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback()
}

// leadsUpwards reports whether a decoded path has the segment "..". A proxy in front of the node may resolve it, and
// so send the credentials to a route that is no page.
func leadsUpwards(path string) bool {
	return slices.Contains(strings.FieldsFunc(path, func(c rune) bool { return c == '/' || c == '\\' }), "..")
}

// protectSecret keeps the address from the sites to which holders link, and the pages out of caches.
func protectSecret(h http.Header) {
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Cache-Control", "no-store")
}

// write responds with text if the browser opens a page, and otherwise in the form that the pages' script shows.
func (f *refusal) write(w http.ResponseWriter, r *http.Request) {
	protectSecret(w.Header())
	detail := redact.Secrets(f.detail)
	if strings.Contains(r.Header.Get("Accept"), "text/html") {
		http.Error(w, detail, f.status)
		return
	}
	w.Header().Set("Content-Type", "application/problem+json")
	w.WriteHeader(f.status)
	problem := map[string]any{"status": f.status, "detail": detail}
	json.NewEncoder(w).Encode(problem) // fails only if the browser has gone
}
