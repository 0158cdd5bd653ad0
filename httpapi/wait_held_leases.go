package httpapi

import (
	"net/http"
	"strings"

	"lockd/internal/holding"
	"lockd/lease"
)

// readHeldLeases returns the leases that the caller of an acquire claims to hold. They need no proof: they decide
// nothing, and a deadlock is shown only to those who may read all its locks.
func readHeldLeases(r *http.Request) (ids [][]byte, err error) {
	for _, line := range r.Header[holding.Header] {
		for text := range strings.SplitSeq(line, ",") {
			// A script has the secret at hand, which begins with the id. The error must not repeat it.
			text, _, _ = strings.Cut(strings.TrimSpace(text), ".")
			if text == "" {
				continue
			}
			id, err := lease.ParseID(text)
			if err != nil || len(ids) == holding.MaxLeases {
				return nil, invalidFieldf(holding.Header, "must be at most %d lease ids, separated by commas", holding.MaxLeases)
			}
			ids = append(ids, id[:])
		}
	}
	return ids, nil
}
