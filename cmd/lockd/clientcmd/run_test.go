package clientcmd

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"lockd/api"
	"lockd/client"
)

// The grace period is a part of the time for which the lock is held, and is not added to it (S1).
func TestCommandGetsNoMoreTimeThanTheLock(t *testing.T) {
	const ttl = time.Hour
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		grant := api.Grant{Lease: "secret", Token: 7, Validity: api.Validity{ExpiresInMillis: ttl.Milliseconds()}}
		if err := json.NewEncoder(w).Encode(grant); err != nil {
			t.Error(err)
		}
	}))
	defer node.Close()
	c := client.New(node.URL)
	c.TTL = ttl
	l, err := c.Lock(t.Context(), client.Exclusive("jobs/nightly"))
	if err != nil {
		t.Fatal(err)
	}
	o := runOptions{grace: ttl / 4}
	before := l.Remaining()
	got := o.remaining(l, new(lossCause))
	if after := l.Remaining(); got > before || got < after {
		t.Errorf("the command may run for %v, and the lock is held for %v to %v", got, after, before)
	}
	if err := c.Close(); err != nil {
		t.Error(err)
	}
}
