package users

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/test/internal/history"
)

// EventWatcher adds the events of one namespace to a history. If its stream breaks, it continues at
// another node.
type EventWatcher struct {
	cluster   *RESTCluster
	history   *history.OperationLog
	Namespace string
	// MayMissEvents is set if nodes may have forgotten earlier events, such as those of a namespace
	// that has moved to another group.
	MayMissEvents atomic.Bool
	// FirstStream is closed when the first stream is open.
	FirstStream chan struct{}
	openFirst   func()

	mu           sync.Mutex
	cancelStream context.CancelFunc
	lastID       string
	lastIndex    uint64
	grants       map[string]bool // lock and token of each
	counts       map[history.EventType]int
	violations   []string
}

// UnrecordedPrefix begins the names of locks that are not in histories.
const UnrecordedPrefix = "unrecorded-"

// marker is a lock that no user takes.
const marker = UnrecordedPrefix + "marker"

// NewEventWatcher returns a watcher that does not run yet.
func NewEventWatcher(c *RESTCluster, h *history.OperationLog, namespace string) *EventWatcher {
	w := &EventWatcher{cluster: c, history: h, Namespace: namespace, FirstStream: make(chan struct{}), grants: map[string]bool{}, counts: map[history.EventType]int{}}
	w.openFirst = sync.OnceFunc(func() { close(w.FirstStream) })
	return w
}

// Run watches until ctx ends.
func (w *EventWatcher) Run(ctx context.Context) {
	for i := 0; ctx.Err() == nil; i++ {
		streaming, cancel := context.WithCancel(ctx)
		w.mu.Lock()
		w.cancelStream = cancel
		w.mu.Unlock()
		w.readStream(streaming, w.cluster.NodeURLs[i%len(w.cluster.NodeURLs)])
		cancel()
		time.Sleep(50 * time.Millisecond)
	}
}

func (w *EventWatcher) endStream() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.cancelStream()
}

func (w *EventWatcher) readStream(ctx context.Context, url string) {
	timeout := time.AfterFunc(3*time.Second, w.endStream) // a paused node accepts connections
	r := client.Request{Path: "/v1/namespaces/" + w.Namespace + "/events", Header: http.Header{"Last-Event-Id": {w.lastID}}}
	resp, err := w.cluster.Client.SendTo(ctx, url, r)
	timeout.Stop()
	if err != nil {
		return // Run tries again
	}
	defer resp.Body.Close()
	w.openFirst()
	id := ""
	for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
		if text, isID := strings.CutPrefix(lines.Text(), "id: "); isID {
			id = text
		} else if data, isData := strings.CutPrefix(lines.Text(), "data: "); isData {
			w.recordEvent(id, data)
		}
	}
}

func (w *EventWatcher) recordEvent(id, data string) {
	var e struct {
		api.Event
		Mode history.LockMode `json:"mode"`
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	err := json.Unmarshal([]byte(data), &e)
	switch {
	case err == nil && e.Type == "lost" && w.MayMissEvents.Load():
		return
	case err != nil || e.Type == "lost" || e.Index <= w.lastIndex:
		w.violations = append(w.violations, fmt.Sprintf("%s after index %d: %v", data, w.lastIndex, err))
		return
	}
	w.lastID, w.lastIndex = id, e.Index
	kind, now := history.EventType(e.Type), int64(w.cluster.Now())
	w.counts[kind]++
	if kind == history.EventAcquired {
		w.grants[fmt.Sprint(e.Lock, e.Token)] = true
	}
	if e.Token != 0 && !strings.HasPrefix(e.Lock, UnrecordedPrefix) {
		w.history.RecordOperation(history.Operation{
			Kind: history.KindEvent, EventType: kind, Namespace: w.Namespace, Lock: e.Lock, CalledAt: now, ReturnedAt: now,
			Lease: e.LeaseID, Owner: IdentifyingOwner(e.Owner), Requested: history.RequestedMode{Mode: e.Mode}, Token: int64(e.Token),
			Answer: history.Answer{Slots: history.Slots{Numbers: e.Slots.Items(), Resources: e.Resources.Items()}},
		})
	}
}

// CatchUp returns when the history has all events up to now. It takes a lock that no user takes, and
// waits for the event of that grant.
func (w *EventWatcher) CatchUp(ctx context.Context) error {
	grant := api.Grant{}
	request := api.AcquireRequest{AcquireOptions: api.AcquireOptions{TTL: "1s", Wait: "5s"}}
	path := api.LockName{Namespace: w.Namespace, Lock: marker}.Path() + "/acquire"
	if err := w.cluster.Client.Do(ctx, client.Request{Method: http.MethodPost, Path: path, Body: request, IdempotencyKey: w.cluster.Now().String()}, &grant); err != nil {
		return err
	}
	w.endStream() // it may be that of a node that cannot reach the leader
	for {
		w.mu.Lock()
		hasEvent := w.grants[fmt.Sprint(marker, grant.Token)]
		w.mu.Unlock()
		switch {
		case hasEvent:
			return nil
		case ctx.Err() != nil:
			return fmt.Errorf("the event of token %d did not arrive: %w", grant.Token, ctx.Err())
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// Counts returns the number of events of each type.
func (w *EventWatcher) Counts() map[history.EventType]int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.counts)
}

// Violations returns the events that are not readable, or not in order.
func (w *EventWatcher) Violations() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.violations
}
