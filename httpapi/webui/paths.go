package webui

import (
	"net/http"
	"net/url"
	"strings"

	"lockd/api"
)

// A proxy may serve the pages under a sub-path that the node never sees. So no page contains an absolute path: its
// <base> leads up to /ui/, and every link starts with "./". The script recognizes the pages' own links by that.

// basePath returns the relative path from the visited page to /ui/.
func basePath(r *http.Request) string {
	depth := strings.Count(strings.TrimPrefix(r.URL.EscapedPath(), "/ui/"), "/")
	return "./" + strings.Repeat("../", depth)
}

// visitedPath returns the link to the visited page, with its query.
func visitedPath(r *http.Request) string {
	return "./" + strings.TrimPrefix(r.URL.RequestURI(), "/ui/")
}

// lockPath returns the link to the page of a lock. A name with a slash goes into the query, because a proxy may
// decode %2F in a path and then resolve the name to another one.
func lockPath(l api.LockName) string {
	namespace := "./locks/" + url.PathEscape(l.Namespace)
	if strings.Contains(l.Lock, "/") {
		return namespace + "/-?lock=" + url.QueryEscape(l.Lock)
	}
	return namespace + "/" + url.PathEscape(l.Lock)
}

// hostPath returns the link to the page that ends the leases of a host.
func hostPath(host string) string { return "./leases/-?host=" + url.QueryEscape(host) }

// visitedLock is the inverse of lockPath. It also accepts a slash as %2F in the path.
func visitedLock(r *http.Request) api.LockName {
	name := api.LockName{Namespace: r.PathValue("namespace"), Lock: r.PathValue("lock")}
	if query := r.URL.Query(); name.Lock == "-" && query.Has("lock") {
		name.Lock = query.Get("lock")
	}
	return name
}
