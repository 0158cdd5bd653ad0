package main

import (
	"net/http"
	"time"

	"golang.org/x/sync/semaphore"
)

// shortConsulWait is the wait of a blocking query that finds no room. It keeps the client from polling at full speed.
const shortConsulWait = 100 * time.Millisecond

// limitConsulWaits keeps blocking queries from occupying all connections, so that sessions can still be renewed.
// Queries beyond maxWaits return early, which Consul's API allows. An error would make a client give up its lock.
func limitConsulWaits(next http.Handler, maxWaits int) http.Handler {
	waits := semaphore.NewWeighted(int64(maxWaits))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch query := r.URL.Query(); {
		case !query.Has("index"):
		case waits.TryAcquire(1):
			defer waits.Release(1)
		default:
			query.Set("wait", shortConsulWait.String())
			r = r.Clone(r.Context())
			r.URL.RawQuery = query.Encode()
		}
		next.ServeHTTP(w, r)
	})
}
