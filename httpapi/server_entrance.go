package httpapi

import (
	"net/http"
	"strings"

	"lockd/httpapi/guard"
)

// redirectToPages leads a browser from the node's bare address to the web pages, and reports whether it has done so.
// Programs, which do not ask for HTML, get the error for an unknown route.
func (s *Server) redirectToPages(rc *requestContext, r *http.Request) bool {
	isRead := r.Method == http.MethodGet || r.Method == http.MethodHead
	wantsHTML := strings.Contains(r.Header.Get("Accept"), "text/html")
	if s.webPages == nil || !isRead || !wantsHTML || !guard.LeadsToWebPages(r.URL.EscapedPath()) {
		return false
	}
	// http.Redirect would make the location absolute, and so lose the sub-path of a proxy.
	rc.Header().Set("Location", "."+guard.WebPagesPath)
	rc.WriteHeader(http.StatusFound)
	return true
}
