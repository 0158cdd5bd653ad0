package consulapi

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"lockd/api"
	"lockd/consensus/links"
	"lockd/lease"
)

func TestR39OnlyFailuresOfACutOffNodeClose(t *testing.T) {
	for isCutOff, view := range map[bool]links.View{false: {2: 2}, true: {}} {
		monitor := new(links.Monitor)
		for range 10 {
			monitor.Observe(links.Observation{Self: 1, View: view, NeededPeers: []uint64{2, 3}})
		}
		s := New(Config{Links: monitor}, new(fakeService))
		for err, want := range map[error]bool{
			&api.UnavailableError{}: isCutOff, api.ErrOutcomeUnknown: isCutOff,
			lease.ErrQuotaExceeded: false, errNoRoute: false,
		} {
			w := httptest.NewRecorder()
			s.replyError(w, httptest.NewRequest(http.MethodPut, "/v1/session/renew/a", nil), err)
			if got := w.Result().Header.Get("Connection") == "close"; got != want {
				t.Errorf("cut off: %v: %v closes the connection: %v", isCutOff, err, got)
			}
		}
	}
}
