package lifetime

import (
	"bytes"
	"encoding/json"
	"os"
	"slices"
	"sync"
	"time"
)

// history collects the beliefs of all clients. It is safe for concurrent use.
type history struct {
	stalls stallDetector

	mu        sync.Mutex
	beliefs   []belief
	lastGrant map[string]time.Duration // by client, kind of client and lock: Asked of the last confirmed grant
}

// begin records a grant that has just arrived. The caller passes the time before each successful
// check to confirm.
func (h *history) begin(u user, locks []string, tokens []uint64, asked time.Duration) (confirm func(time.Duration)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	first, from := len(h.beliefs), now()
	for i, lock := range locks {
		h.beliefs = append(h.beliefs, belief{Client: u.name(), Lock: lock, Token: tokens[i], Asked: asked, From: from})
	}
	subjects := append([]string{u.name(), string(u.kind)}, locks...)
	return func(at time.Duration) {
		if !h.stalls.trusts(at) {
			return
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		for i := range locks {
			h.beliefs[first+i].Until = at
		}
		for _, subject := range subjects {
			h.lastGrant[subject] = max(h.lastGrant[subject], asked)
		}
	}
}

// hasGrant reports whether a client, a kind of client or a lock has had a confirmed grant that was
// requested after a time.
func (h *history) hasGrant(subject string, since time.Duration) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.lastGrant[subject] > since
}

func (h *history) snapshot() []belief {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.beliefs)
}

// save writes one JSON object for each belief. Times are in nanoseconds.
func (h *history) save(path string) error {
	var lines bytes.Buffer
	encoder := json.NewEncoder(&lines)
	for _, b := range h.snapshot() {
		if err := encoder.Encode(b); err != nil {
			return err
		}
	}
	return os.WriteFile(path, lines.Bytes(), 0o644)
}
