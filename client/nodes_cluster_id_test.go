package client

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"lockd/api"
)

const ourID, theirID = "OURS234567OURS234567OURS", "THEIRS234567THEIRS234567"

func TestMalformedClusterID(t *testing.T) {
	for _, id := range []string{"x", ourID + ",", ourID[:9] + "\n" + ourID[10:], ourID[:22] + "ſ", ourID[:23] + "0"} {
		c := New("a")
		c.ClusterID = id
		if err := c.Check(); err == nil || !strings.Contains(err.Error(), "LOCKD_CLUSTER_ID") {
			t.Errorf("%q: %v", id, err)
		}
	}
}

// Nothing that a foreign node responds is a grant, a refusal or a loss.
func TestForeignResponsesDoNotCount(t *testing.T) {
	for _, cluster := range []string{theirID, ""} {
		for _, foreign := range []any{
			problem(http.StatusMisdirectedRequest, api.WrongCluster), problem(http.StatusNotFound, api.LeaseNotFound),
			refusedHeld, &api.Grant{Lease: "theirs", Validity: api.Validity{ExpiresInMillis: 60000}},
			&api.KeepaliveResults{Results: []api.KeepaliveResult{{Code: api.LeaseNotFound}}},
		} {
			inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
				// The nodes swap their clusters, so that each kind of request meets the foreign one.
				isOurs := func(node string) bool { return (node == "b") == (f.elapsed()/time.Minute%2 == 0) }
				c.ClusterID = ourID
				f.clusterOf = func(node string) string {
					if isOurs(node) {
						return ourID
					}
					return cluster
				}
				f.answer = func(r *fakeRequest) any {
					switch {
					case !isOurs(r.node):
						return foreign
					case r.isFor("keepalive"):
						return renewAll(r, DefaultTTL)
					}
					return grantFor(DefaultTTL)
				}
				l, err := c.TryLock(t.Context(), Exclusive("a/b"))
				if err != nil || l.Lease() != "secret" {
					t.Fatalf("%+v from %q: lock %v, error %v", foreign, cluster, l, err)
				}
				time.Sleep(2 * time.Minute)
				if err := errors.Join(l.Context().Err(), l.Unlock()); err != nil {
					t.Errorf("%+v from %q: %v", foreign, cluster, err)
				}
			})
		}
	}
}

func TestOtherRequestsAtForeignNodes(t *testing.T) {
	for want, response := range map[api.ProblemCode]any{
		api.WrongCluster: problem(http.StatusMisdirectedRequest, api.WrongCluster), api.OutcomeUnknown: struct{}{},
	} {
		inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
			c.ClusterID = ourID
			f.clusterOf = func(string) string { return theirID }
			f.answer = func(*fakeRequest) any { return response }
			if err := c.Do(t.Context(), Request{Path: "/x"}, nil); codeOf(err) != want {
				t.Errorf("Do: %v, want the code %s", err, want)
			}
			if _, err := c.SendTo(t.Context(), "a", Request{Path: "/events"}); !isForeign(err) {
				t.Errorf("SendTo: %v", err)
			}
		})
	}
}
