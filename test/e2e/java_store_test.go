//go:build curl && slow

package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"sync"
	"testing"

	"lockd/test/internal/history"
)

// serviceResources are what Service.java updates, each under its own lock or permit.
var serviceResources = []string{"lock", "slot0", "slot1", "leader"}

// refusedRead is the version that a read with a stale token gets.
const refusedRead = -1

// serviceStore has a fenced store for each of the serviceResources. An update is a read, a check of the lock, and a
// write. A check that passes after a refused read proves an overlap, however slow the machine is.
type serviceStore struct {
	t      *testing.T
	url    string
	fences map[string]*history.FencedStore

	mu      sync.Mutex
	writes  []serviceWrite
	stalled string        // the service whose reads get no response until resumed is closed
	resumed chan struct{} // never replaced
	waiting []serviceTurn // for those responses
}

// serviceTurn is one grant.
type serviceTurn struct {
	service, resource string
	token             int64
}

type serviceWrite struct {
	serviceTurn
	hasPassedCheck, isAccepted bool
}

func startServiceStore(t *testing.T) *serviceStore {
	s := &serviceStore{t: t, fences: make(map[string]*history.FencedStore), resumed: make(chan struct{})}
	for _, resource := range serviceResources {
		s.fences[resource] = new(history.FencedStore)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("/read", s.read)
	mux.HandleFunc("/write", s.write)
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	s.url = server.URL
	return s
}

func (s *serviceStore) number(r *http.Request, name string) int64 {
	n, err := strconv.ParseInt(r.FormValue(name), 10, 64)
	if err != nil {
		s.t.Errorf("%s: %v", r.URL, err)
	}
	return n
}

func (s *serviceStore) turnOf(r *http.Request) serviceTurn {
	return serviceTurn{r.FormValue("service"), r.FormValue("resource"), s.number(r, "token")}
}

func (s *serviceStore) read(w http.ResponseWriter, r *http.Request) {
	turn := s.turnOf(r)
	version, ok := s.fences[turn.resource].Read(turn.token)
	if !ok {
		version = refusedRead
	}
	if s.noteIfStalled(turn) {
		select {
		case <-s.resumed:
		case <-r.Context().Done():
		}
	}
	fmt.Fprint(w, version)
}

func (s *serviceStore) write(_ http.ResponseWriter, r *http.Request) {
	turn, version := s.turnOf(r), s.number(r, "version")
	write := serviceWrite{turn, r.FormValue("passed") == "true", s.fences[turn.resource].Write(turn.token, version)}
	if version == refusedRead && write.hasPassedCheck {
		s.t.Errorf("overlap: %+v passes its check, although the store has seen a successor", turn)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writes = append(s.writes, write)
}

// stall keeps the workers of a service between their read and their check, until resume. It works once.
func (s *serviceStore) stall(service string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stalled = service
}

func (s *serviceStore) resume() {
	s.stall("")
	close(s.resumed)
}

func (s *serviceStore) noteIfStalled(turn serviceTurn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if turn.service != s.stalled {
		return false
	}
	s.waiting = append(s.waiting, turn)
	return true
}

func (s *serviceStore) stalledTurns() []serviceTurn {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.waiting)
}

func (s *serviceStore) allWrites() []serviceWrite {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.writes)
}
