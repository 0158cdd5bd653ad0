//go:build browser

package e2e

import (
	"bufio"
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/api"
	lockclient "lockd/client"
	"lockd/internal/testing/proc"
	"lockd/test/internal/adapter"
)

// proxiedNames are lock names that a proxy could turn into other ones.
var proxiedNames = []string{"a/b", "/a//b", "a/../b", "-", "a b+c?d%2F"}

func (p proxied) checkClients(t *testing.T) {
	for _, client := range adapter.Clients {
		t.Run(string(client), func(t *testing.T) {
			p.checkLocksTaken(t, string(client), func(names []string) { p.takeWithClient(t, client, names) })
		})
	}
	t.Run("curl", func(t *testing.T) {
		p.checkLocksTaken(t, "curl", func(names []string) {
			p.shell(t).Script("set -- '" + strings.Join(names, "' '") + "'\n" + takeWithCurl)
		})
	})
}

// takeWithCurl acquires and releases each lock in "$@".
const takeWithCurl = `for name; do
	lock="$LOCKD_ADDR/v1/namespaces/${name%%/*}/locks/-"
	flags=(-fsS -H "Authorization: Bearer ${LOCKD_TOKEN:-}" --url-query "lock=${name#*/}")
	lease=$(curl "${flags[@]}" -X POST -o /dev/null -w '%header{lockd-lease}' "$lock/acquire")
	curl "${flags[@]}" -d '{"lease":"'"$lease"'"}' "$lock/release"
done`

// takeWithClient acquires each lock, checks that the client reads it as held, and releases it.
func (p proxied) takeWithClient(t *testing.T, client adapter.Client, names []string) {
	process := adapter.Start(t, adapter.Options{
		CommandLine: client.CommandLine(t), Addrs: []string{p.url}, Env: p.env(),
		Owner: string(client), TTL: 10 * time.Minute, Stderr: t.Output(),
	})
	for _, name := range names {
		call := process.Begin(adapter.Acquire(adapter.Forever, name))
		if _, err := call.AwaitGrant(t.Context()); err != nil {
			t.Fatalf("acquire %s: %v", name, err)
		}
		if holders, err := process.State(t.Context(), name); err != nil || len(holders) != 1 {
			t.Errorf("%s has the holders %v: %v", name, holders, err)
		}
		if err := call.Release(t.Context()); err != nil {
			t.Fatalf("release %s: %v", name, err)
		}
	}
}

// checkLocksTaken checks that a client acquires and releases exactly proxiedNames. The cluster's events are the
// evidence, so a proxy that holds them back fails too.
func (p proxied) checkLocksTaken(t *testing.T, client string, take func(names []string)) {
	namespace := p.namespace + "." + client
	var names, want, got []string
	for _, lock := range proxiedNames {
		names = append(names, namespace+"/"+lock)
		want = append(want, "acquired "+lock, "released "+lock)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*proc.Patience)
	defer cancel()
	events := lockclient.Request{Path: "/v1/namespaces/" + namespace + "/events"}
	stream := bufio.NewScanner(p.send(ctx, t, events, http.StatusOK).Body)
	take(names)
	for len(got) < len(want) && stream.Scan() {
		if data, ok := strings.CutPrefix(stream.Text(), "data: "); ok {
			var event api.Event
			if err := json.Unmarshal([]byte(data), &event); err != nil {
				t.Fatal(err)
			}
			got = append(got, event.Type+" "+event.Lock)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("events %q (%v), want %q", got, stream.Err(), want)
	}
}
