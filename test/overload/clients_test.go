//go:build soak

package overload

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"lockd/client"
	"lockd/internal/testing/offer"
	"lockd/test/internal/adapter"
)

func (c *cluster) startAdapter(command []string, owner string, ttl time.Duration) *adapter.Process {
	return adapter.Start(c.t, adapter.Options{
		CommandLine: command, Addrs: c.NodeURLs(), Owner: owner, TTL: ttl,
		Env: []string{"LOCKD_CACERT=" + c.credentials.CACertFile, "LOCKD_TOKEN=" + c.credentials.AccessToken},
	})
}

// beginTry begins to acquire a lock without a wait, with one of the adapter's client objects.
func beginTry(p *adapter.Process, object int, lock string) *adapter.Call {
	command := adapter.Acquire(0, lock)
	command.Client = object
	return p.Begin(command)
}

// adapterClients returns client objects of one adapter.
func (c *cluster) adapterClients(command []string, count int) (clients []offer.Client) {
	p := c.startAdapter(command, "load", 30*time.Second)
	for object := range count {
		clients = append(clients, func(ctx context.Context, lock string) error {
			call := beginTry(p, object, lock)
			if _, err := call.AwaitGrant(ctx); err != nil {
				return err
			}
			return call.Release(ctx)
		})
	}
	return clients
}

// goClients returns Go clients in this process, which can offer more than those of an adapter.
func (c *cluster) goClients(count int) (clients []offer.Client) {
	var closing sync.WaitGroup
	c.t.Cleanup(closing.Wait)
	for range count {
		goClient := c.newGoClient()
		c.t.Cleanup(func() {
			closing.Go(func() {
				if err := goClient.Close(); err != nil {
					c.t.Logf("close a Go client: %v", err) // its leases expire
				}
			})
		})
		clients = append(clients, func(ctx context.Context, lock string) error {
			l, err := goClient.TryLock(ctx, client.Exclusive(lock))
			if err != nil {
				return err
			}
			return l.Unlock()
		})
	}
	return clients
}

// script calls the nodes as curl does: each request has a new connection with a full handshake, and is not retried.
type script struct {
	http   *http.Client
	urls   []string
	token  string
	served atomic.Int64 // requests that have succeeded
}

func (c *cluster) newScript() *script {
	config, err := c.credentials.TLSConfig()
	must(c.t, err)
	config.CurvePreferences = []tls.CurveID{tls.X25519}
	transport := &http.Transport{DisableKeepAlives: true}
	// A transport would continue a handshake after its request has timed out, but curl exits.
	transport.DialTLSContext = (&tls.Dialer{NetDialer: &net.Dialer{Timeout: scriptTimeout}, Config: config}).DialContext
	return &script{
		http: &http.Client{Transport: transport, Timeout: scriptTimeout},
		urls: c.NodeURLs(), token: c.credentials.AccessToken,
	}
}

const scriptTimeout = 10 * time.Second

func (s *script) pair(ctx context.Context, lock string) error {
	grant, err := s.post(ctx, lock, "acquire", []byte("{}"))
	if err != nil {
		return err
	}
	_, err = s.post(ctx, lock, "release", grant)
	return err
}

func (s *script) post(ctx context.Context, lock, action string, body []byte) ([]byte, error) {
	namespace, name, _ := strings.Cut(lock, "/")
	url := fmt.Sprintf("%s/v1/namespaces/%s/locks/%s/%s", s.urls[rand.N(len(s.urls))], namespace, name, action)
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", "Bearer "+s.token)
	response, err := s.http.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", action, response.Status)
	}
	s.served.Add(1)
	return io.ReadAll(response.Body)
}
