package httpapi

import (
	"bufio"
	"context"
	"iter"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"lockd/api"
	"lockd/lease/leasepb"
)

// feed is a Service with events that the test sends.
type feed struct {
	watches chan api.EventsRead
	events  chan fed
}

type fed struct {
	event *leasepb.Event
	lost  bool
}

func newFeed() *feed { return &feed{watches: make(chan api.EventsRead, 1), events: make(chan fed)} }

func (f *feed) Events(ctx context.Context, watch api.EventsRead) (iter.Seq2[*leasepb.Event, bool], error) {
	watch.BeganAfter = nil
	f.watches <- watch
	return func(yield func(*leasepb.Event, bool) bool) {
		for {
			select {
			case e := <-f.events:
				if !yield(e.event, e.lost) {
					return
				}
			case <-ctx.Done():
				return
			}
		}
	}, nil
}

func fakeEvent(index uint64) *leasepb.Event {
	return &leasepb.Event{Index: index, Type: leasepb.EventType_EVENT_ACQUIRED, Namespace: "jobs", Lock: "a\nb", Lease: fakeID[:], Owner: "o", Token: index, AtUnixMs: fakeAt}
}

// readEvents reads the given number of blocks from a stream.
func readEvents(t *testing.T, stream *bufio.Reader, count int) string {
	t.Helper()
	var text strings.Builder
	for count > 0 {
		line, err := stream.ReadString('\n')
		if err != nil {
			t.Fatalf("after %q: %v", text.String(), err)
		}
		text.WriteString(line)
		if line == "\n" {
			count--
		}
	}
	return text.String()
}

func TestEventStream(t *testing.T) {
	f := newFeed()
	n := start(t, &fakeService{events: f.Events})
	res := n.open(t.Context(), "GET", "/v1/namespaces/jobs/events?prefix=a%2F", "")
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK || res.Header.Get("Content-Type") != "text/event-stream" || res.Header.Get("Cache-Control") != "no-store" {
		t.Errorf("got %d %v", res.StatusCode, res.Header)
	}
	if got, want := <-f.watches, (api.EventsRead{Namespace: "jobs", Prefix: "a/", After: api.LastIndex, IdleInterval: 15 * time.Second}); got != want {
		t.Errorf("watch %+v, want %+v", got, want)
	}
	stream := bufio.NewReader(res.Body)
	if got := readEvents(t, stream, 1); got != ": watching\n\n" {
		t.Errorf("began with %q", got)
	}
	for _, step := range []struct {
		fed
		want string
	}{
		{fed{event: fakeEvent(7)}, "id: 7\nevent: acquired\ndata: {\"index\":7,\"type\":\"acquired\",\"namespace\":\"jobs\",\"lock\":\"a\\nb\",\"lease_id\":\"" + fakeID.String() +
			"\",\"owner\":\"o\",\"mode\":\"exclusive\",\"token\":7,\"at\":\"2026-01-02T03:04:05.678Z\"}\n\n"},
		{fed{}, ": idle\n\n"},
		{fed{event: &leasepb.Event{Index: 8, Type: leasepb.EventType_EVENT_FORCED, Mode: leasepb.Mode_MODE_SHARED, Namespace: "jobs", Lock: "b", Lease: fakeID[:], Reason: "stuck", AtUnixMs: fakeAt}},
			"id: 8\nevent: forced\ndata: {\"index\":8,\"type\":\"forced\",\"namespace\":\"jobs\",\"lock\":\"b\",\"lease_id\":\"" + fakeID.String() +
				"\",\"owner\":\"\",\"mode\":\"shared\",\"reason\":\"stuck\",\"at\":\"2026-01-02T03:04:05.678Z\"}\n\n"},
		{fed{lost: true}, "event: lost\ndata: {\"type\":\"lost\"}\n\n"},
	} {
		f.events <- step.fed
		if got := readEvents(t, stream, 1); got != step.want {
			t.Errorf("got\n%s\nwant\n%s", got, step.want)
		}
	}
}

func TestEventStreamResumes(t *testing.T) {
	f := newFeed()
	n := start(t, &fakeService{events: f.Events})
	res := n.open(t.Context(), "GET", "/v1/namespaces/jobs/events", "", "Last-Event-ID", "980")
	defer res.Body.Close()
	if got := <-f.watches; got.After != 980 {
		t.Errorf("watch %+v", got)
	}
	f.events <- fed{event: fakeEvent(990), lost: true}
	stream := bufio.NewReader(res.Body)
	if got := readEvents(t, stream, 3); !strings.HasPrefix(got, ": watching\n\nevent: lost\ndata: {\"type\":\"lost\"}\n\nid: 990\nevent: acquired\n") {
		t.Errorf("got\n%s", got)
	}
	if head := n.ask("HEAD", "/v1/namespaces/jobs/events", ""); head.status != http.StatusOK || head.header.Get("Content-Type") != "text/event-stream" {
		t.Errorf("HEAD: %d %v", head.status, head.header)
	}
	for _, id := range []string{"x", "-1", "1.5", "9007199254740992"} {
		n.ask("GET", "/v1/namespaces/jobs/events", "", "Last-Event-ID", id).wantInvalid("Last-Event-ID")
	}
	n.ask("GET", "/v1/namespaces/jobs/events?since=1", "").wantInvalid("since")
	n.ask("GET", "/v1/namespaces/jobs/events?prefix=%00", "").wantInvalid("prefix")
}

func TestEventStreamEndsWithItsClient(t *testing.T) {
	var ended chan struct{}
	service := func() Service {
		ended = make(chan struct{})
		f := newFeed()
		return &fakeService{events: func(ctx context.Context, w api.EventsRead) (iter.Seq2[*leasepb.Event, bool], error) {
			context.AfterFunc(ctx, func() { close(ended) })
			return f.Events(ctx, w)
		}}
	}
	serveInBubble(t, service, func(dial func() net.Conn) {
		conn := dial()
		send(conn, "GET /v1/namespaces/jobs/events"+head+"\r\n")
		readUntil(t, bufio.NewReader(conn), ": watching\n")
		begin := time.Now()
		conn.Close()
		<-ended
		if took := time.Since(begin); took != closedReaderGrace {
			t.Errorf("the request ended after %v", took)
		}
	})
}

func TestEventStreamEndsWithTheService(t *testing.T) {
	n := start(t, &fakeService{events: newFeed().Events})
	res := n.open(t.Context(), "GET", "/v1/namespaces/jobs/events", "")
	defer res.Body.Close()
	if res.Header.Get("X-Accel-Buffering") != "no" {
		t.Errorf("nginx would hold events back: %v", res.Header)
	}
	if err := n.http.Config.Shutdown(t.Context()); err != nil {
		t.Error(err)
	}
	if text, err := bufio.NewReader(res.Body).ReadString('x'); text != ": watching\n\n" || err == nil {
		t.Errorf("got %q, %v", text, err)
	}
}

// With an end, the stream does not wait for events: the service ends it.
func TestKeptEvents(t *testing.T) {
	n := start(t, &fakeService{events: func(_ context.Context, watch api.EventsRead) (iter.Seq2[*leasepb.Event, bool], error) {
		if watch.After != 0 || watch.Until != 9 {
			t.Errorf("watch %+v", watch)
		}
		return func(yield func(*leasepb.Event, bool) bool) {
			_ = yield(nil, true) && yield(fakeEvent(7), false)
		}, nil
	}})
	text := n.ask("GET", "/v1/namespaces/jobs/events?until=9", "", "Last-Event-ID", "0").wantStatus(http.StatusOK)
	if strings.Count(text, "event: ") != 2 || !strings.Contains(text, "id: 7\n") {
		t.Errorf("answered %q", text)
	}
}
