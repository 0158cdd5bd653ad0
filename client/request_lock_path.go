package client

import (
	"encoding/json"
	"fmt"
	"net/url"
	"strings"

	"lockd/api"
)

// A proxy that decodes %2F also merges slashes and resolves "..", so the path that reaches the node may be that of
// another lock. Such names travel in the body or in the query, which proxies leave alone.

// survivesProxies reports whether a lock's name may be part of a path.
func survivesProxies(name api.LockName) bool { return !strings.ContainsAny(name.Lock, `/\%?#;`) }

// pathWithLockInQuery returns the path of a request about a lock. rest is an action, a query, both or "".
func pathWithLockInQuery(name api.LockName, rest string) string {
	action, query, hasQuery := strings.Cut(rest, "?")
	path := api.LockName{Namespace: name.Namespace, Lock: "-"}.Path() + action + "?lock=" + url.QueryEscape(name.Lock)
	if hasQuery {
		path += "&" + query
	}
	return path
}

// checkLockName returns an error if a response is about another lock than its request.
func checkLockName(want api.LockName, status int, response []byte) error {
	var got api.LockName
	if survivesProxies(want) || json.Unmarshal(response, &got) != nil || got.Lock == "" || got == want {
		return nil
	}
	detail := fmt.Sprintf("the response is about the lock %q, not %q: a proxy has changed the name; "+
		"have the proxy pass paths and queries unchanged", got.Lock, want.Lock)
	return &Error{api.Problem{Status: status, Detail: detail}}
}
