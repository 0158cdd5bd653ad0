package httpapi

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"lockd/internal/access"
)

// Behind a TCP balancer, only a new connection can reach a node whose clock is right.
func TestRefusalForAWrongClockClosesTheConnection(t *testing.T) {
	token, id, hash := access.NewToken([access.TokenRandomBytes]byte{1})
	expired := access.Token{ID: id, Name: "job", Hash: hash, ExpiresAt: time.Now().Add(-time.Second)}
	statuses := map[time.Duration]int{time.Hour: http.StatusServiceUnavailable, 0: http.StatusUnauthorized}
	for offset, want := range statuses {
		n := start(t, &fakeService{policy: &access.Policy{Tokens: []access.Token{expired}}}, func(c *Config) {
			c.ClockOffset = func() (time.Duration, bool) { return offset, true }
		})
		for _, path := range []string{acquirePath, batchPath, "/v1/leases/keepalive"} {
			res := n.open(t.Context(), http.MethodPost, path, "{}", bearer(token)...)
			res.Body.Close()
			if res.StatusCode != want || res.Close != (offset != 0) {
				t.Errorf("%s, ahead by %v: status %d, closed: %t", path, offset, res.StatusCode, res.Close)
			}
		}

		r, w := localRequest(http.MethodPut, "/v1/session/renew/a", ""), httptest.NewRecorder()
		r.Header.Set("X-Consul-Token", token)
		n.server.NewConsulServer(http.NotFoundHandler()).Handler.ServeHTTP(w, r)
		if closes := w.Header().Get("Connection") == "close"; w.Code != want || closes != (offset != 0) {
			t.Errorf("Consul's API, ahead by %v: status %d, closed: %t", offset, w.Code, closes)
		}
	}
}
