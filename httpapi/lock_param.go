package httpapi

import (
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"

	"lockd/httpapi/guard"
)

// A proxy that decodes %2F in a path also merges "//" and resolves "..", so the name that arrives may be another
// lock's. No proxy changes a query. Every route with {lock} therefore also accepts lockPlaceholder in the path, with
// the name in the parameter lockParam. Without that parameter, the placeholder is a name like any other.
const (
	lockPlaceholder = "-"
	lockParam       = "lock"
)

// resolveLockParam rewrites a request that names its lock in the query to the form with the name in the path. Access
// rules, the audit log, idempotency keys and the handlers thus know only one form. r must be the handler's own copy
// of the request.
func (rc *requestContext) resolveLockParam(r *http.Request) error {
	rt := rc.matchedRoute
	if r.URL.RawQuery == "" || !strings.HasPrefix(rt.path, lockPathPattern) {
		return nil
	}
	query, err := url.ParseQuery(r.URL.RawQuery)
	switch {
	case err != nil:
		return errMalformedQuery
	case !query.Has(lockParam):
		return nil
	case len(query[lockParam]) > 1:
		return invalidField(lockParam, "is given more than once")
	case rc.pathVars[1] != lockPlaceholder:
		return invalidField(lockParam, "is a query parameter only if the path has '-' in place of the lock's name")
	}
	namespace, name := rc.pathVars[0], query.Get(lockParam)
	query.Del(lockParam)
	action := strings.TrimPrefix(rt.path, lockPathPattern)
	rc.pathVars[1] = name
	r.URL = &url.URL{
		Path:     "/v1/namespaces/" + namespace + "/locks/" + name + action,
		RawPath:  "/v1/namespaces/" + url.PathEscape(namespace) + "/locks/" + url.PathEscape(name) + action,
		RawQuery: query.Encode(),
	}
	return nil
}

// pathToLock splits the path of a lock or of its web page before the name, if a slash follows.
var pathToLock = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(/v1/namespaces/[^/]{0,128}/locks/|/ui/locks/[^/]{0,128}/)(.*/.*)$`)
})

// noRouteError returns errNoRoute for an escaped path. If the path looks like a lock name with a slash that was not
// encoded, or that a proxy has decoded, the error shows the form that works in both cases.
func noRouteError(path string) error {
	parts := pathToLock().FindStringSubmatch(path)
	if parts == nil {
		return errNoRoute
	}
	prefix, name, action := parts[1], parts[2], ""
	i := strings.LastIndexByte(name, '/')
	if slices.Contains(lockActions, name[i+1:]) && !strings.HasPrefix(prefix, guard.WebPagesPath) {
		name, action = name[:i], name[i:]
	}
	name, _ = url.PathUnescape(name) // URL.EscapedPath returns no wrong escapes
	err := errNoRoute
	if action == "" && !strings.HasPrefix(prefix, guard.WebPagesPath) { // the last segment may be a wrong action
		err = fmt.Errorf("%w; the actions of a lock are %s", err, strings.Join(lockActions, ", "))
	}
	return fmt.Errorf("%w; a slash in the name of a lock is written %%2F, which some proxies decode; "+
		"this form also works behind them: %s-%s?lock=%s",
		err, prefix, action, guard.ShortenForError(url.QueryEscape(name)))
}
