//go:build python

package python_test

import "testing"

func TestLateResponseToRenewal(t *testing.T) {
	t.Parallel()
	startAsyncioNode(t).runScripts(t, fakeNodePrelude+`
grant = locks[0]._grant
def arrives(sent_at, **result):
    """Return whether a late result for the first secret moves the deadline."""
    end = grant._valid_until
    client._current_engine().renewer.handle_late_success([grant], ["x"], sent_at, {"results": [result]})
    return grant._valid_until != end
began = grant._renewed_at
`, []script{
		{"it counts from its request, and takes no promise back", `
say(arrives(began + 1, expires_in_ms=700000), round(grant._valid_until - began, 1))
say(arrives(began + 2, expires_in_ms=1000), arrives(began + 3, code="unavailable"), grant.lost)
leave()
`, []string{"True 686.9", "False False False"}},
		{"a later request or a new secret outdates it", `
say(arrives(began - 1, expires_in_ms=700000, lease="older"), grant._lease)
say(arrives(began + 1, expires_in_ms=700000, lease="new"), grant._lease)
say(arrives(began + 2, expires_in_ms=800000, lease="older"), arrives(began + 2, code="lease_not_found"), grant._lease)
leave()
`, []string{"False x", "True new", "False False new"}},
		{"it reports a loss, and undoes none", `
say(arrives(began + 1, expires_in_ms=700000, lost=[{"reason": "forced"}]), grant.lost)
say(arrives(began + 2, expires_in_ms=700000), grant.lost)
leave()
`, []string{"False True", "False True"}},
		{"it is too late after the deadline", `
with client._changed:
    grant._valid_until = lockd._clock()
    say(arrives(began + 1, expires_in_ms=700000), grant.lost)
leave()
`, []string{"False True"}},
	})
}
