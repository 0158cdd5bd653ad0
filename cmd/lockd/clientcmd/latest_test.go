package clientcmd

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"lockd/client"
)

// failingNode fails every request, and records its key.
type failingNode struct {
	mu   sync.Mutex
	keys map[string]bool
}

func (n *failingNode) RoundTrip(r *http.Request) (*http.Response, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if key := r.Header.Get("Idempotency-Key"); key != "" {
		n.keys[key] = true
	}
	return nil, io.ErrUnexpectedEOF
}

// A second key would count as the newest request, and cancel a job that has arrived after the first key.
func TestLatestSendsOneKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := &failingNode{keys: make(map[string]bool)}
		c := client.New("127.0.0.1:1")
		c.HTTPClient = &http.Client{Transport: node}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		options := lockOptions{latest: true}
		_, err := options.lock(ctx, c, []string{"deploys/web"}, func(string) {})
		if closeErr := c.Close(); !errors.Is(err, context.DeadlineExceeded) || closeErr != nil {
			t.Errorf("the call returns %v, and Close %v", err, closeErr)
		}
		if len(node.keys) != 1 {
			t.Errorf("it has sent %d keys", len(node.keys))
		}
	})
}
