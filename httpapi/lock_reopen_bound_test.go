package httpapi

import (
	"net/http/httptest"
	"testing"

	"lockd/httpapi/internal/pagequery"
)

func TestReopeningAlwaysBoundsTheTokens(t *testing.T) {
	for shown, want := range map[uint64]uint64{0: 1, 7: 7} {
		svc := new(fakeService)
		server := prepare(t, svc).server
		r := localRequest("POST", "/v1/namespaces/jobs/locks/x/force-release", `{"reason":"r","lock_delay":"0s"}`)
		response := httptest.NewRecorder()
		ctx := pagequery.With(r.Context(), pagequery.Options{LastToken: &shown})
		server.Handler().ServeHTTP(response, r.WithContext(ctx))
		if len(svc.sent()) != 1 || svc.last().GetForceRelease().GetLastToken() != want {
			t.Errorf("after token %d: sent %v, want the bound %d: %s", shown, svc.sent(), want, response.Body)
		}
	}
}
