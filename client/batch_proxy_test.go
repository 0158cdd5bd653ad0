package client

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"lockd/api"
)

// A leader applies a release and crashes. A proxy sends the batch to another node, which has no leader yet.
func TestReleaseThatAProxyRetriedIsNoLoss(t *testing.T) {
	for name, refuse := range map[string]func(*api.BatchRequest) any{
		"operation": func(b *api.BatchRequest) any { return failAll(b, api.Unavailable) },
		"request":   func(*api.BatchRequest) any { return problem(http.StatusServiceUnavailable, api.Unavailable) },
	} {
		t.Run(name, func(t *testing.T) {
			withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
				l := take(t, c, "a/x")
				f.onBatch = func(r *fakeRequest, b *api.BatchRequest) any {
					response := f.apply(r, b)
					if r.node == "a" {
						return refuse(b)
					}
					return response
				}
				if err := l.Unlock(); err != nil {
					t.Errorf("Unlock: %v", err)
				}
				f.wantRequests("batch@a batch@a batch@b")
			})
		})
	}
}

func TestErrorPageOfAProxyRevealsNoLane(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		cycle(t, c, "a/x")
		body, lane := f.sent("batch")[0].body, f.batches()[0].Lane
		for _, quote := range []string{`"`, `\"`, "&quot;", "&#34;", "%22"} {
			page := "cannot forward " + strings.ReplaceAll(body, `"`, quote)
			text := newError(http.StatusBadGateway, []byte(page)).Error()
			if strings.Contains(text, lane) || !strings.Contains(text, "sequence") {
				t.Errorf("the error must quote the page without the lane: %s", text)
			}
		}
	})
}

// haproxy responds with 503 to a path that has no backend.
func TestProxyThatFailsOnlyBatchesIsAvoided(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		f.onBatch = func(*fakeRequest, *api.BatchRequest) any { return problem(http.StatusServiceUnavailable, "") }
		if _, err := c.TryLock(t.Context(), Exclusive("a/x")); !errors.Is(err, errNoAnswer) {
			t.Fatalf("got %v while the outcome is unknown", err)
		}
		if err := c.Close(); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		f.forgetRequests()
		take(t, c, "b/x")
		if sent := f.batches(); len(sent) > 0 {
			t.Errorf("the next call has sent %v", sent)
		}
	})
}
