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
func (s *Server) getEvents(rc *requestContext, r *http.Request) error {
	watch, err := parseEventsRead(rc, r)
	if err != nil {
		return err
	}
	ctx, done, err := s.connectedContext(rc, r, closedReaderGrace, true)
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
	rc.beginStream("text/event-stream")
	rc.response.buffer = append(rc.response.buffer[:0], ": watching\n"...)
	if beganAfter != api.LastIndex {
		// Without this id, a client that is disconnected before its first event could not resume.
		rc.response.buffer = fmt.Appendf(rc.response.buffer, "id: %d\n", beganAfter)
	}
	rc.response.buffer = append(rc.response.buffer, '\n')
	wroteAt := time.Now()
	if err := rc.sendEvents(); err != nil || r.Method == http.MethodHead {
		return nil // here and below, an error means that the client has disconnected
	}
	for event, lost := range events {
		if s.guard.LostAccess(ctx, &rc.caller) != nil {
			return nil
		}
		if event != nil && !rc.caller.MayRead(event.Namespace, event.Lock) {
			if event = nil; !lost && time.Since(wroteAt) < eventIdleInterval {
				continue
			}
		}
		rc.response.writeStreamElement(event, lost)
		wroteAt = time.Now()
		if err := rc.sendEvents(); err != nil {
			return nil
		}
	}
	return nil
}

func parseEventsRead(rc *requestContext, r *http.Request) (api.EventsRead, error) {
	q := queryOf(r)
	watch := api.EventsRead{
		Namespace: rc.namespace, Prefix: q.text("prefix"), After: api.LastIndex,
		Until: q.number("until", 1, maxSafeInteger, 0), IdleInterval: eventIdleInterval,
	}
	if last := r.Header.Get("Last-Event-ID"); last != "" {
		var err error
		watch.After, err = parseUint("Last-Event-ID", last, 0, maxSafeInteger)
		q.note(err)
	}
	return watch, q.err
}

// beginStream sends the header of a response of unknown length.
func (rc *requestContext) beginStream(contentType string) {
	rc.Header()["Content-Type"] = []string{contentType}
	// nginx would otherwise collect events until its buffer is full, and write backups, which have keys, to its disk.
	rc.Header()["X-Accel-Buffering"] = []string{"no"}
	rc.WriteHeader(http.StatusOK)
	rc.reportToMetrics()
}

// writeWithin writes a part of a stream, which the client must take in time.
func (rc *requestContext) writeWithin(limit time.Duration, part []byte) (int, error) {
	// SetWriteDeadline fails only on a closed connection, and then Write fails too.
	http.NewResponseController(rc.ResponseWriter).SetWriteDeadline(time.Now().Add(limit))
	return rc.Write(part)
}

func (rc *requestContext) sendEvents() error {
	if _, err := rc.writeWithin(eventWriteTimeout, rc.response.buffer); err != nil {
		return err
	}
	return rc.flushResponse()
}

// writeStreamElement writes one element of the sequence of Service.WatchEvents: an event, a
// notice that events are lost, or a comment if there was no event for a while.
func (jw *jsonWriter) writeStreamElement(event *leasepb.Event, lost bool) {
	jw.buffer = jw.buffer[:0]
	if lost {
		jw.buffer = append(jw.buffer, "event: lost\ndata: {\"type\":\"lost\"}\n\n"...)
	}
	switch {
	case event != nil:
		jw.writeEvent(event)
	case !lost:
		jw.buffer = append(jw.buffer, ": idle\n\n"...)
	}
}

// writeEvent writes one event. Its JSON has no line breaks, so one "data:" line is
// enough.
func (jw *jsonWriter) writeEvent(e *leasepb.Event) {
	jw.buffer = fmt.Appendf(jw.buffer, "id: %d\nevent: %s\ndata: {", e.Index, eventNames[e.Type])
	jw.writeUint64("index", e.Index)
	jw.writeString("type", eventNames[e.Type])
	jw.writeLockName(e.Namespace, e.Lock)
	jw.writeLeaseID(e.Lease)
	jw.writeString("owner", e.Owner)
	jw.writeString("mode", modeNames[e.Mode])
	if e.Token != 0 {
		jw.writeUint64("token", e.Token)
	}
	jw.writeSlots(e.Slots, e.Resources)
	if e.ExitStatus != nil {
		jw.writeUint64("exit_status", uint64(*e.ExitStatus))
	}
	if e.Reason != "" {
		jw.writeString("reason", e.Reason)
	}
	jw.writeTimestamp("at", e.AtUnixMs)
	jw.buffer = append(jw.buffer, "}\n\n"...)
}

// backupWriteTimeout is how long one write of a backup may take.
const backupWriteTimeout = 30 * time.Second

// getBackup streams an archive that the service writes while the client reads. If the
// backup fails half-way, it aborts the connection, so that the client does not take the
// archive for complete.
func (s *Server) getBackup(rc *requestContext, r *http.Request) error {
	to := backupStream{rc}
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
	if err != nil && rc.statusCode != 0 {
		// nginx speaks HTTP/1.0 by default. That has no chunks, so an orderly close would mark the archive as complete.
		if !r.ProtoAtLeast(1, 1) {
			err = errors.Join(err, guard.ResetConnection(ctx))
		}
		s.cfg.Logger.Warn().Err(err).Str("request_id", rc.requestID).Msg("the backup was interrupted")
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
