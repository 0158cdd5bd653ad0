package oidc

import (
	"context"
	"sync"
	"time"

	"lockd/internal/access"
)

const (
	// minFetchInterval is the time between two fetches from one issuer, however many JWTs name unknown keys.
	minFetchInterval = 2 * time.Second
	// maxKeyWait is how long a request waits for keys. The fetch continues, so a retry may find them.
	maxKeyWait = 5 * time.Second
	// fetchTimeout is for the discovery document and the keys together.
	fetchTimeout = 20 * time.Second
)

// fetcher owns the goroutines that fetch keys. They do not end with the request that has caused them.
type fetcher struct {
	cfg         Config
	minInterval time.Duration
	maxWait     time.Duration
	account     serviceAccount

	mu      sync.Mutex // orders start and close
	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup
}

func newFetcher(cfg Config) *fetcher {
	f := &fetcher{cfg: cfg, minInterval: minFetchInterval, maxWait: maxKeyWait, account: podServiceAccount}
	f.ctx, f.cancel = context.WithCancel(context.Background())
	return f
}

// start runs fetch in a goroutine. It returns an error after close.
func (f *fetcher) start(fetch func(context.Context)) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.ctx.Err(); err != nil {
		return err
	}
	f.running.Go(func() { fetch(f.ctx) })
	return nil
}

func (f *fetcher) fetchKeys(ctx context.Context, issuer *access.Issuer) (*keySet, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	if issuer.InCluster {
		return f.account.fetchClusterKeys(ctx)
	}
	return discoverKeys(ctx, issuer)
}

func (f *fetcher) close() {
	f.mu.Lock()
	f.cancel()
	f.mu.Unlock()
	f.running.Wait()
}
