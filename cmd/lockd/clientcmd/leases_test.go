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
	if r.Method == http.MethodPost {
		n.keys[r.Header.Get("Idempotency-Key")] = true
	}
	return nil, io.ErrUnexpectedEOF
}

// Under a second key, a command would wait behind the grant of the first. With --latest, it would also count as the
// newest request, and cancel a job that has arrived in between.
func TestWaitSendsOneKeyUntilTheOutcomeIsKnown(t *testing.T) {
	for name, tt := range map[string]struct {
		options *lockOptions
		names   []string
	}{
		"one lock":      {&lockOptions{}, []string{"a/x"}},
		"several locks": {&lockOptions{}, []string{"a/x", "b/y"}},
		"--any":         {&lockOptions{anyOne: true}, []string{"a/x", "a/y"}},
		"--limit":       {&lockOptions{limit: 2, permits: 1}, []string{"a/x"}},
		"--latest":      {&lockOptions{latest: true}, []string{"a/x"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				node := &failingNode{keys: make(map[string]bool)}
				c := client.New("127.0.0.1:1")
				c.HTTPClient = &http.Client{Transport: node}
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				_, err := tt.options.lock(ctx, c, tt.names, func(string) {})
				if closeErr := c.Close(); !errors.Is(err, context.DeadlineExceeded) || closeErr != nil {
					t.Errorf("the call returns %v, and Close %v", err, closeErr)
				}
				if len(node.keys) != 1 || node.keys[""] {
					t.Errorf("it has sent the keys %v", node.keys)
				}
			})
		})
	}
}
