package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestUnreadyErrorHasTheNodesReason(t *testing.T) {
	const reason = "it created a new cluster from an empty data directory"
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/problem+json")
		w.WriteHeader(http.StatusServiceUnavailable)
		if _, err := io.WriteString(w, `{"code":"unavailable","groups":[{"reason":"`+reason+`"}]}`); err != nil {
			t.Error(err)
		}
	}))
	defer node.Close()
	var s setup
	s.config.Addrs.Listen = node.Listener.Addr().String()
	if err := s.unreadyError(t.Context(), "10.0.0.1:7080"); !strings.Contains(err.Error(), reason) {
		t.Errorf("lockd init says: %v", err)
	}
}
