package httpapi

import (
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"lockd/api"
	"lockd/httpapi/internal/pagequery"
	"lockd/httpapi/internal/waitscan"
	"lockd/httpapi/jobverdict"
	"lockd/internal/access"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// closedReaderGrace is the time for which a blocking read or an event stream continues
// after the client has closed its side of the connection. Such a client may still read
// the response, but most have disconnected.
const closedReaderGrace = 10 * time.Second

func (s *Server) getLock(rc *requestContext, r *http.Request) error {
	read, err := parseLockRead(rc, r)
	if err != nil {
		return err
	}
	jobQuery, err := readJobQuery(r)
	if err != nil {
		return err
	}
	if jobQuery != nil && (read.Stale || read.HoldersAfter != 0) {
		return invalidField(api.JobHeader, "must be absent from a stale read, and from one with holders_after")
	}
	ctx, done, err := s.waitContext(rc, r, read.Wait, closedReaderGrace)
	if err != nil {
		return err
	}
	defer done()
	rc.hasWaited = read.Wait > 0
	view, staleFor, err := s.service.ReadLock(ctx, read)
	if lost := s.guard.LostAccess(ctx, &rc.caller); lost != nil {
		return lost
	}
	if ctx.Err() != nil { // the wait ended early, because the client or this node stops
		read.AfterIndex, read.Wait = 0, 0
		view, staleFor, err = s.service.ReadLock(r.Context(), read)
	}
	if err != nil {
		return err
	}
	if read.Stale {
		rc.namespace = "" // no leader was asked
		rc.Header()["Lockd-Stale-Ms"] = []string{strconv.FormatInt(staleFor.Milliseconds(), 10)}
	}
	rc.response.beginDocument()
	rc.response.writeLockView(view, time.Now())
	if jobQuery != nil {
		rc.response.writeVerdict(jobverdict.OfLock(r.Context(), verdictReader{rc}, *jobQuery, view))
	}
	return rc.replyDocument(http.StatusOK)
}

func parseLockRead(rc *requestContext, r *http.Request) (api.LockRead, error) {
	q := queryOf(r)
	read := api.LockRead{
		Namespace: rc.namespace, Lock: rc.pathVars[1], Stale: q.Get("consistency") == "stale",
		AfterIndex: q.number("index", 0, maxSafeInteger, 0),
	}
	read.HoldersAfter = q.number("holders_after", 0, maxSafeInteger, 0)
	if q.Has("consistency") && !read.Stale && q.Get("consistency") != "linearizable" {
		q.note(invalidField("consistency", `must be "linearizable" or "stale"`))
	}
	if q.Has("wait") {
		var err error
		read.Wait, err = parseDuration("wait", q.Get("wait"), 0, maxWaitTime)
		q.note(err)
	}
	if q.Has("wait") && !q.Has("index") {
		q.note(invalidField("wait", "needs index: the index after which to wait for a change"))
	}
	if read.Stale && q.Has("index") {
		q.note(invalidField("index", "cannot be had from a stale read"))
	}
	return read, q.err
}

type verifyRequest struct {
	Token        number `json:"token"`
	HoldersAfter number `json:"holders_after"`
}

// verifyToken reports whether a grant still exists. The token is in the body or in the query.
func (s *Server) verifyToken(rc *requestContext, r *http.Request) error {
	var req verifyRequest
	var err error
	if r.Method == http.MethodPost {
		err = rc.decodeBody(r, maxBodyBytes, &req)
	} else {
		q := queryOf(r)
		req.Token = number(q.number("token", 1, maxSafeInteger, 0))
		req.HoldersAfter = number(q.number("holders_after", 0, maxSafeInteger, 0))
		err = q.err
	}
	if err != nil {
		return err
	}
	if req.Token == 0 {
		return invalidField("token", "is needed")
	}
	read := api.LockRead{
		Namespace: rc.namespace, Lock: rc.pathVars[1], Token: uint64(req.Token), HoldersAfter: uint64(req.HoldersAfter),
	}
	view, _, err := s.service.ReadLock(r.Context(), read)
	if err != nil {
		return err
	}
	holder := view.FoundHolder
	isAsked := func(h *leasepb.Holder) bool { return h.Token == uint64(req.Token) }
	if i := slices.IndexFunc(view.Holders, isAsked); holder == nil && i >= 0 {
		holder = view.Holders[i]
	}
	// A fenced holder may have lost the lock after the backup, and its successor may have written (R26).
	isValid := (view.Found || holder != nil) && !holder.GetIsFenced()
	jw := rc.response.beginDocument()
	jw.writeBool("valid", isValid)
	if isValid {
		jw.writeSlots(view.FoundHolder.GetSlots(), view.FoundHolder.GetResources())
	}
	jw.beginArray("current_tokens")
	for _, h := range listedHolders(view) {
		jw.writeUint64Element(h.Token)
	}
	jw.endArray()
	jw.writeHoldersNext(view)
	jw.writeUint64("last_token", view.LastToken)
	return rc.replyDocument(http.StatusOK)
}

func (s *Server) getLocks(rc *requestContext, r *http.Request) error {
	q := queryOf(r)
	page := api.LocksPage{
		Namespace: rc.namespace, Prefix: q.text("prefix"), After: q.text("after"), HeldOnly: q.isTrue("held"),
		Limit: q.pageLimit(),
	}
	contains := q.text("contains")
	page.IgnoreCase = pagequery.Of(r.Context()).IgnoreCase
	if q.err != nil {
		return q.err
	}
	if only := rc.caller.ReadPrefix(page.Namespace); strings.HasPrefix(only, page.Prefix) {
		page.Prefix = only
	}
	if rc.caller.MayRead(page.Namespace, "") {
		page.Contains = contains
	}
	locks, next, err := readMatchingPage(rc, page.After, page.Limit,
		func(after string, limit int) ([]*leasepb.LockView, string, error) {
			page.After, page.Limit = after, limit
			return s.service.ListLocks(r.Context(), page)
		}, func(v *leasepb.LockView) (string, bool) {
			return v.Lock, rc.caller.MayRead(v.Namespace, v.Lock)
		}, lockMatcher(contains, page.IgnoreCase, page.HeldOnly))
	if err != nil {
		return err
	}
	jw, now := &rc.response, time.Now()
	jw.beginDocument()
	jw.writeObjects("locks", locks, func(view *leasepb.LockView) {
		jw.writeLockView(view, now)
	})
	return rc.replyPage(next)
}

func (s *Server) getNamespaces(rc *requestContext, r *http.Request) error {
	q := queryOf(r)
	after, limit := q.text("after"), q.pageLimit()
	if q.err != nil {
		return q.err
	}
	names, next, err := rc.readVisiblePage(after, limit, func(after string, limit int) ([]string, string, error) {
		return s.service.ListNamespaces(r.Context(), after, limit)
	}, func(name string) (string, bool) { return name, rc.caller.MaySome(access.Read, name) })
	if err != nil {
		return err
	}
	jw := rc.response.beginDocument()
	jw.beginArray("namespaces")
	for _, name := range names {
		jw.writeStringElement(name)
	}
	jw.endArray()
	return rc.replyPage(next)
}

// maxFilterTime bounds the work for a list of which the caller may see little.
const maxFilterTime = 2 * time.Second

var errTooManyHidden = &api.UnavailableError{RetryAfter: time.Second, Reason: "there are too many items that the caller may not read; name a longer prefix"}

// readVisiblePage reads a page of the items that the caller may see. It reads further pages
// until this one is full, so that next is never the key of a hidden item. visible returns the
// key of an item, and whether it may be seen. After maxFilterTime, or when the client has gone,
// it returns an error.
func (rc *requestContext) readVisiblePage[T any](
	after string, limit int, read func(after string, limit int) ([]T, string, error),
	visible func(T) (key string, ok bool),
) (page []T, next string, err error) {
	last, endsVisibly := "", true
	for readLimit, isFirst := limit, true; ; readLimit, isFirst = api.MaxPageItems, false {
		if rc.clientContext.Err() != nil {
			return nil, "", rc.clientContext.Err()
		}
		if !isFirst && time.Since(rc.startedAt) > maxFilterTime {
			return nil, "", errTooManyHidden
		}
		items, more, err := read(after, readLimit)
		if err != nil {
			return nil, "", err
		}
		for _, item := range items {
			var key string
			if key, endsVisibly = visible(item); !endsVisibly {
				continue
			}
			if len(page) == limit {
				return page, last, nil
			}
			page, last = append(page, item), key
		}
		if more == "" || endsVisibly {
			return page, more, nil
		}
		after = more
	}
}

// replyPage ends the JSON of a page and sends it. next is "" on the last page.
func (rc *requestContext) replyPage(next string) error {
	if next != "" {
		rc.response.writeString("next", next)
	}
	return rc.replyDocument(http.StatusOK)
}

// writeLockView writes a lock as clients see it. The time is for running waits.
func (jw *jsonWriter) writeLockView(v *leasepb.LockView, now time.Time) {
	jw.writeLockName(v.Namespace, v.Lock)
	jw.writeBool("held", len(v.Holders) > 0 || v.HoldersCount > 0) // a later page can be empty
	jw.writeReserved(v)
	jw.writeString("mode", modeNames[v.Mode])
	jw.writeInt64("limit", v.Limit)
	jw.writeStringsIfAny("pool", v.Pool)
	jw.writeHolders(v)
	jw.writeObjects("queue", v.Queue, func(w *leasepb.Waiter) {
		jw.writeLeaseID(w.Lease)
		jw.writeString("owner", w.Owner)
		jw.writeString("mode", modeNames[w.Mode])
		jw.writeInt64("permits", w.Permits)
		jw.writeInt64("position", w.Position)
		if w.Supersede {
			jw.writeBool("supersede", true)
		}
		if w.Any {
			jw.writeBool("any", true)
		}
		jw.writeRank(w.Rank)
		if w.AtUnixMs != 0 {
			jw.writeTimestamp("queued_at", w.AtUnixMs)
			jw.writeInt64("waited_ms", max(now.UnixMilli()-w.AtUnixMs, 0))
		}
		jw.writeMetadata(w.Metadata)
	})
	jw.writeInt64("queue_length", v.QueueLength)
	jw.writeLockDelayLeft(v)
	jw.writeRank(v.Rank)
	jw.writeUint64("last_token", v.LastToken)
	jw.writeUint64("index", v.Index)
}

func listedHolders(v *leasepb.LockView) []*leasepb.Holder {
	return v.Holders[:min(len(v.Holders), lease.MaxListed)]
}

// writeHoldersNext writes the holders_after of the next page, if there is one.
func (jw *jsonWriter) writeHoldersNext(v *leasepb.LockView) {
	listed := listedHolders(v)
	if v.MoreHolders && len(listed) > 0 {
		jw.writeUint64("holders_next", listed[len(listed)-1].Token)
	}
}

// writeHolders lists a page of the holders of a lock, and writes the number of all.
func (jw *jsonWriter) writeHolders(v *leasepb.LockView) {
	jw.writeObjects("holders", listedHolders(v), func(h *leasepb.Holder) {
		jw.writeLeaseID(h.Lease)
		jw.writeString("owner", h.Owner)
		jw.writeString("mode", modeNames[h.Mode])
		jw.writeInt64("permits", h.Permits)
		jw.writeSlots(h.Slots, h.Resources)
		jw.writeUint64("token", h.Token)
		jw.writeTimestamp("acquired_at", h.AtUnixMs)
		jw.writeMetadata(h.Metadata)
		jw.writeMillisIfKnown("expires_in_ms", h.ExpiresInMs)
		jw.writeLastSign(h.HeardMs)
		if h.TtlMs > 0 {
			jw.writeInt64("ttl_ms", h.TtlMs)
		}
		if h.HoldMs > 0 {
			jw.writeInt64("hold_ms", h.HoldMs)
		}
		if lease.IsFreezeHolder(h) {
			jw.writeBool("freeze", true)
		}
	})
	jw.writeInt64("holders_count", v.HoldersCount)
	jw.writeHoldersNext(v)
}

func (jw *jsonWriter) writeMetadata(pairs []*leasepb.MetadataPair) {
	jw.beginObject("metadata")
	for _, p := range pairs {
		jw.writeComma()
		jw.appendQuoted(p.Key)
		jw.buffer = append(jw.buffer, ':')
		jw.appendQuoted(p.Value)
	}
	jw.endObject()
}

// writeLockDelayLeft writes the rest of a running lock-delay. Only the leader knows it.
func (jw *jsonWriter) writeLockDelayLeft(v *leasepb.LockView) {
	if v.InLockDelay {
		jw.writeMillisIfKnown("closed_for_ms", v.LockDelayLeftMs)
	}
}

// writeReserved marks a lock that a pending transaction has reserved.
func (jw *jsonWriter) writeReserved(v *leasepb.LockView) {
	if v.Reserved {
		jw.writeBool("reserved", true)
	}
}

// writeBlockingLocks writes the members that the error lock_held adds: the holders of the
// refused lock, or for a multi-lock, those of the first refused lock and a list of all.
func (jw *jsonWriter) writeBlockingLocks(views []*leasepb.LockView, several bool) {
	if len(views) > 0 {
		jw.writeBlockingLock(views[0])
	}
	if !several {
		return
	}
	jw.writeObjects("blocked_by", views, func(v *leasepb.LockView) {
		jw.writeLockName(v.Namespace, v.Lock)
		jw.writeBlockingLock(v)
	})
}

func (jw *jsonWriter) writeBlockingLock(v *leasepb.LockView) {
	jw.writeReserved(v)
	jw.writeHolders(v)
	jw.writeInt64("queue_length", v.QueueLength)
	jw.writeLockDelayLeft(v)
}

func (s *Server) getWaits(rc *requestContext, r *http.Request) error {
	q := queryOf(r)
	limit := q.pageLimit()
	if q.err != nil {
		return q.err
	}
	mayReadAll := rc.caller.May(access.Need{Verb: access.Read})
	if scan := pagequery.Of(r.Context()).Waits; scan != nil {
		var err error
		if *scan, err = s.waitScanner.Scan(r.Context()); err != nil {
			return err
		}
		if !mayReadAll {
			hideUnreadableWaits(rc, &scan.Waits)
			scan.IsCut = false
		}
		return rc.replyJSON(http.StatusOK, struct{}{})
	}
	// A caller who may see only some waits gets a second, longer read if the first has too few of them.
	for readLimit := limit; ; readLimit = waitscan.MaxWaits {
		v, more, err := s.service.ListWaits(r.Context(), readLimit)
		if err != nil {
			return err
		}
		if !mayReadAll {
			hideUnreadableWaits(rc, &v)
		}
		if mayReadAll || len(v.Waits) >= limit || !more || readLimit == waitscan.MaxWaits {
			v.Waits = v.Waits[:min(limit, len(v.Waits))]
			return rc.replyJSON(http.StatusOK, &v)
		}
	}
}

// hideUnreadableWaits replaces the slices of v, which may be shared.
func hideUnreadableWaits(rc *requestContext, v *api.Waits) {
	isHidden := func(l api.LockName) bool { return !rc.caller.MayRead(l.Namespace, l.Lock) }
	v.WaitsCount = nil
	v.Waits = withoutHidden(v.Waits, func(w api.Wait) bool { return isHidden(w.LockName) })
	v.Deadlocks = withoutHidden(v.Deadlocks, func(circle []api.DeadlockedLease) bool {
		return slices.ContainsFunc(circle, func(l api.DeadlockedLease) bool { return isHidden(l.WaitsFor) })
	})
}
