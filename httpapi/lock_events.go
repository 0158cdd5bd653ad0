package httpapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"lockd/api"
	"lockd/httpapi/guard"
	"lockd/lease/leasepb"
)

const (
	// eventIdleInterval is the time without events after which a stream sends a comment.
	// Proxies would close a silent connection.
	eventIdleInterval = 15 * time.Second
	eventWriteTimeout = 10 * time.Second
)

var eventNames = [...]string{
	leasepb.EventType_EVENT_ACQUIRED:  "acquired",
	leasepb.EventType_EVENT_RELEASED:  "released",
	leasepb.EventType_EVENT_EXPIRED:   "expired",
	leasepb.EventType_EVENT_QUEUED:    "queued",
	leasepb.EventType_EVENT_CANCELLED: "cancelled",
	leasepb.EventType_EVENT_FORCED:    "forced",
	leasepb.EventType_EVENT_UPDATED:   "updated",
}

// getEvents streams events until the client disconnects or the server stops, or up to an index. The
// subscription exists before the response header is sent, so a client that has the header misses no
// later event.
func (s *Server) getEvents(x *requestContext, r *http.Request) error {
	watch, err := parseEventsRead(x, r)
	if err != nil {
		return err
	}
	ctx, done, err := s.connectedContext(x, r, closedReaderGrace, true)
	if err != nil {
		return err
	}
	defer done()
	beganAfter := api.LastIndex
	watch.BeganAfter = &beganAfter
	events, err := s.service.WatchEvents(ctx, watch)
	if err != nil {
		return err
	}
	x.beginStream("text/event-stream")
	x.response.buffer = append(x.response.buffer[:0], ": watching\n"...)
	if beganAfter != api.LastIndex {
		// Without this id, a client that is disconnected before its first event could not resume.
		x.response.buffer = fmt.Appendf(x.response.buffer, "id: %d\n", beganAfter)
	}
	x.response.buffer = append(x.response.buffer, '\n')
	wroteAt := time.Now()
	if err := x.sendEvents(); err != nil || r.Method == http.MethodHead {
		return nil // here and below, an error means that the client has disconnected
	}
	for event, lost := range events {
		if s.guard.LostAccess(ctx, &x.caller) != nil {
			return nil
		}
		if event != nil && !x.caller.MayRead(event.Namespace, event.Lock) {
			if event = nil; !lost && time.Since(wroteAt) < eventIdleInterval {
				continue
			}
		}
		x.response.writeStreamElement(event, lost)
		wroteAt = time.Now()
		if err := x.sendEvents(); err != nil {
			return nil
		}
	}
	return nil
}

func parseEventsRead(x *requestContext, r *http.Request) (api.EventsRead, error) {
	q := queryOf(r)
	watch := api.EventsRead{Namespace: x.namespace, Prefix: q.text("prefix"), After: api.LastIndex, Until: q.number("until", 1, maxSafeInteger, 0), IdleInterval: eventIdleInterval}
	if last := r.Header.Get("Last-Event-ID"); last != "" {
		var err error
		watch.After, err = parseUint("Last-Event-ID", last, 0, maxSafeInteger)
		q.note(err)
	}
	return watch, q.err
}

// beginStream sends the header of a response of unknown length.
func (x *requestContext) beginStream(contentType string) {
	x.Header()["Content-Type"] = []string{contentType}
	// nginx would otherwise collect events until its buffer is full, and write backups, which have keys, to its disk.
	x.Header()["X-Accel-Buffering"] = []string{"no"}
	x.WriteHeader(http.StatusOK)
	x.reportToMetrics()
}

// writeWithin writes a part of a stream, which the client must take in time.
func (x *requestContext) writeWithin(limit time.Duration, part []byte) (int, error) {
	// SetWriteDeadline fails only on a closed connection, and then Write fails too.
	http.NewResponseController(x.ResponseWriter).SetWriteDeadline(time.Now().Add(limit))
	return x.Write(part)
}

func (x *requestContext) sendEvents() error {
	if _, err := x.writeWithin(eventWriteTimeout, x.response.buffer); err != nil {
		return err
	}
	return x.flushResponse()
}

// writeStreamElement writes one element of the sequence of Service.WatchEvents: an event, a
// notice that events are lost, or a comment if there was no event for a while.
func (a *jsonWriter) writeStreamElement(event *leasepb.Event, lost bool) {
	a.buffer = a.buffer[:0]
	if lost {
		a.buffer = append(a.buffer, "event: lost\ndata: {\"type\":\"lost\"}\n\n"...)
	}
	switch {
	case event != nil:
		a.writeEvent(event)
	case !lost:
		a.buffer = append(a.buffer, ": idle\n\n"...)
	}
}

// writeEvent writes one event. Its JSON has no line breaks, so one "data:" line is
// enough.
func (a *jsonWriter) writeEvent(e *leasepb.Event) {
	a.buffer = fmt.Appendf(a.buffer, "id: %d\nevent: %s\ndata: {", e.Index, eventNames[e.Type])
	a.writeUint64("index", e.Index)
	a.writeString("type", eventNames[e.Type])
	a.writeLockName(e.Namespace, e.Lock)
	a.writeLeaseID(e.Lease)
	a.writeString("owner", e.Owner)
	a.writeString("mode", modeNames[e.Mode])
	if e.Token != 0 {
		a.writeUint64("token", e.Token)
	}
	a.writeSlots(e.Slots, e.Resources)
	if e.ExitStatus != nil {
		a.writeUint64("exit_status", uint64(*e.ExitStatus))
	}
	if e.Reason != "" {
		a.writeString("reason", e.Reason)
	}
	a.writeTimestamp("at", e.AtUnixMs)
	a.buffer = append(a.buffer, "}\n\n"...)
}

// backupWriteTimeout is how long one write of a backup may take.
const backupWriteTimeout = 30 * time.Second

// getBackup streams an archive that the service writes while the client reads. If the
// backup fails half-way, it aborts the connection, so that the client does not take the
// archive for complete.
func (s *Server) getBackup(x *requestContext, r *http.Request) error {
	to := backupStream{x}
	if r.Method == http.MethodHead {
		to.beginArchive()
		return nil
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(s.servingContext, cancel)()
	write, err := s.service.StartBackup(ctx)
	if err == nil {
		err = write(&to)
	}
	if err != nil && x.statusCode != 0 {
		// nginx speaks HTTP/1.0 by default. That has no chunks, so an orderly close would mark the archive as complete.
		if !r.ProtoAtLeast(1, 1) {
			err = errors.Join(err, guard.ResetConnection(ctx))
		}
		s.cfg.Logger.Warn().Err(err).Str("request_id", x.requestID).Msg("the backup was interrupted")
		panic(http.ErrAbortHandler)
	}
	return err
}

// backupStream is the response to getBackup. It begins with the first bytes of the archive.
type backupStream struct{ *requestContext }

func (st *backupStream) beginArchive() {
	st.Header()["Content-Disposition"] = []string{fmt.Sprintf("attachment; filename=%q", time.Now().UTC().Format("lockd-20060102T150405Z.zip"))}
	st.beginStream("application/zip")
}

// Write implements io.Writer.
func (st *backupStream) Write(b []byte) (int, error) {
	if st.statusCode == 0 {
		st.beginArchive()
	}
	return st.writeWithin(backupWriteTimeout, b)
}
