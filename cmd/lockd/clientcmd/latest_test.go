package clientcmd

import (
	"context"
	"io"
	"net"
	"net/http"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"lockd/client"
)

// failingNode fails every request, and records its key.
type failingNode struct {
	err  error
	mu   sync.Mutex
	keys map[string]bool
}

func (n *failingNode) RoundTrip(r *http.Request) (*http.Response, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.keys[r.Header.Get("Idempotency-Key")] = true
	return nil, n.err
}

// A second key would count as the newest request, and cancel a job that has arrived after the first key.
func TestLatestSendsNoSecondKeyAfterDoubt(t *testing.T) {
	for name, tt := range map[string]struct {
		err   error
		waits bool
	}{
		"response is lost": {io.ErrUnexpectedEOF, false},
		"node is down":     {&net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			node := &failingNode{err: tt.err, keys: make(map[string]bool)}
			c := client.New("127.0.0.1:1")
			c.HTTPClient = &http.Client{Transport: node}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			waits, options := false, lockOptions{latest: true}
			_, err := options.lock(ctx, c, []string{"deploys/web"}, func(string) { waits = true })
			if closeErr := c.Close(); err == nil || closeErr != nil {
				t.Errorf("%s: the call returns %v, and Close %v", name, err, closeErr)
			}
			if waits != tt.waits || !waits && len(node.keys) != 1 {
				t.Errorf("%s: it waits: %v, and has sent %d keys", name, waits, len(node.keys))
			}
		})
	}
}
