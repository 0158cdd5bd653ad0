package clientcmd_test

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"lockd/api"
	"lockd/cmd/lockd/cli"
)

// The first namespace responds only after the last, which a command that reads one after another would never see.
func TestLocksReadsNamespacesTogetherAndKeepsTheirOrder(t *testing.T) {
	t.Parallel()
	lastIsRead := make(chan struct{})
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		page := api.ListPage{Namespaces: []string{"a", "b", "c"}}
		if rest, isList := strings.CutPrefix(r.URL.Path, "/v1/namespaces/"); isList {
			namespace, _, _ := strings.Cut(rest, "/")
			page = api.ListPage{Locks: []api.LockState{{LockName: api.LockName{Namespace: namespace, Lock: "x"}}}}
			switch namespace {
			case "a":
				select {
				case <-lastIsRead:
				case <-r.Context().Done():
				}
			case "c":
				defer close(lastIsRead)
			}
		}
		if err := json.NewEncoder(w).Encode(page); err != nil {
			t.Error(err)
		}
	}))
	defer node.Close()
	wantOutput(t, node.URL, "locks", cli.ExitOK, `\na/x .*\nb/x .*\nc/x `)
}
