package client

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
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

// mayBeFromOlderNode reports whether an error can mean that a node does not know pathWithLockInQuery. Such a node
// refuses the parameter, unless it has already refused the caller the lock named "-".
func mayBeFromOlderNode(name api.LockName, err error) bool {
	e, ok := errors.AsType[*Error](err)
	if !ok || lacksReports(err) {
		return false
	}
	_, forbidden, _ := strings.Cut(e.Needs, ":")
	return e.Status == http.StatusBadRequest || forbidden == name.Namespace+"/-"
}

// checkLockName returns an error if a response is about another lock than its request.
func checkLockName(want api.LockName, status int, response []byte) error {
	var got api.LockName
	if survivesProxies(want) || json.Unmarshal(response, &got) != nil || got.Lock == "" || got == want {
		return nil
	}
	detail := fmt.Sprintf("the response is about the lock %q, not %q: a proxy has changed the name; "+
		"upgrade the nodes, or have the proxy pass paths unchanged", got.Lock, want.Lock)
	return &Error{api.Problem{Status: status, Detail: detail}}
}
