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

func (s *Server) getLock(x *requestContext, r *http.Request) error {
	read, err := parseLockRead(x, r)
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
	ctx, done, err := s.waitContext(x, r, read.Wait, closedReaderGrace)
	if err != nil {
		return err
	}
	defer done()
	x.hasWaited = read.Wait > 0
	view, staleFor, err := s.service.ReadLock(ctx, read)
	if lost := s.guard.LostAccess(ctx, &x.caller); lost != nil {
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
		x.namespace = "" // no leader was asked
		x.Header()["Lockd-Stale-Ms"] = []string{strconv.FormatInt(staleFor.Milliseconds(), 10)}
	}
	x.response.beginDocument()
	x.response.writeLockView(view, time.Now())
	if jobQuery != nil {
		x.response.writeVerdict(jobverdict.OfLock(r.Context(), verdictReader{x}, *jobQuery, view))
	}
	return x.replyDocument(http.StatusOK)
}

func parseLockRead(x *requestContext, r *http.Request) (api.LockRead, error) {
	q := queryOf(r)
	read := api.LockRead{Namespace: x.namespace, Lock: x.pathVars[1], Stale: q.Get("consistency") == "stale", AfterIndex: q.number("index", 0, maxSafeInteger, 0)}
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
func (s *Server) verifyToken(x *requestContext, r *http.Request) error {
	var req verifyRequest
	var err error
	if r.Method == http.MethodPost {
		err = x.decodeBody(r, maxBodyBytes, &req)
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
	read := api.LockRead{Namespace: x.namespace, Lock: x.pathVars[1], Token: uint64(req.Token), HoldersAfter: uint64(req.HoldersAfter)}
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
	a := x.response.beginDocument()
	a.writeBool("valid", isValid)
	if isValid {
		a.writeSlots(view.FoundHolder.GetSlots(), view.FoundHolder.GetResources())
	}
	a.beginArray("current_tokens")
	for _, h := range listedHolders(view) {
		a.writeUint64Element(h.Token)
	}
	a.endArray()
	a.writeHoldersNext(view)
	a.writeUint64("last_token", view.LastToken)
	return x.replyDocument(http.StatusOK)
}

func (s *Server) getLocks(x *requestContext, r *http.Request) error {
	q := queryOf(r)
	page := api.LocksPage{Namespace: x.namespace, Prefix: q.text("prefix"), After: q.text("after"), HeldOnly: q.isTrue("held"), Limit: q.pageLimit()}
	contains := q.text("contains")
	page.IgnoreCase = pagequery.Of(r.Context()).IgnoreCase
	if q.err != nil {
		return q.err
	}
	if only := x.caller.ReadPrefix(page.Namespace); strings.HasPrefix(only, page.Prefix) {
		page.Prefix = only
	}
	if x.caller.MayRead(page.Namespace, "") {
		page.Contains = contains
	}
	locks, next, err := readMatchingPage(x, page.After, page.Limit, func(after string, limit int) ([]*leasepb.LockView, string, error) {
		page.After, page.Limit = after, limit
		return s.service.ListLocks(r.Context(), page)
	}, func(v *leasepb.LockView) (string, bool) {
		return v.Lock, x.caller.MayRead(v.Namespace, v.Lock)
	}, lockMatcher(contains, page.IgnoreCase, page.HeldOnly))
	if err != nil {
		return err
	}
	a, now := &x.response, time.Now()
	a.beginDocument()
	a.writeObjects("locks", locks, func(view *leasepb.LockView) {
		a.writeLockView(view, now)
	})
	return x.replyPage(next)
}

func (s *Server) getNamespaces(x *requestContext, r *http.Request) error {
	q := queryOf(r)
	after, limit := q.text("after"), q.pageLimit()
	if q.err != nil {
		return q.err
	}
	names, next, err := x.readVisiblePage(after, limit, func(after string, limit int) ([]string, string, error) {
		return s.service.ListNamespaces(r.Context(), after, limit)
	}, func(name string) (string, bool) { return name, x.caller.MaySome(access.Read, name) })
	if err != nil {
		return err
	}
	a := x.response.beginDocument()
	a.beginArray("namespaces")
	for _, name := range names {
		a.writeStringElement(name)
	}
	a.endArray()
	return x.replyPage(next)
}

// maxFilterTime bounds the work for a list of which the caller may see little.
const maxFilterTime = 2 * time.Second

var errTooManyHidden = &api.UnavailableError{RetryAfter: time.Second, Reason: "there are too many items that the caller may not read; name a longer prefix"}

// readVisiblePage reads a page of the items that the caller may see. It reads further pages
// until this one is full, so that next is never the key of a hidden item. visible returns the
// key of an item, and whether it may be seen. After maxFilterTime, or when the client has gone,
// it returns an error.
func (x *requestContext) readVisiblePage[T any](after string, limit int, read func(after string, limit int) ([]T, string, error), visible func(T) (key string, ok bool)) (page []T, next string, err error) {
	last, endsVisibly := "", true
	for readLimit, isFirst := limit, true; ; readLimit, isFirst = api.MaxPageItems, false {
		if x.clientContext.Err() != nil {
			return nil, "", x.clientContext.Err()
		}
		if !isFirst && time.Since(x.startedAt) > maxFilterTime {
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
func (x *requestContext) replyPage(next string) error {
	if next != "" {
		x.response.writeString("next", next)
	}
	return x.replyDocument(http.StatusOK)
}

// writeLockView writes a lock as clients see it. The time is for running waits.
func (a *jsonWriter) writeLockView(v *leasepb.LockView, now time.Time) {
	a.writeLockName(v.Namespace, v.Lock)
	a.writeBool("held", len(v.Holders) > 0 || v.HoldersCount > 0) // a later page can be empty
	a.writeReserved(v)
	a.writeString("mode", modeNames[v.Mode])
	a.writeInt64("limit", v.Limit)
	a.writeStringsIfAny("pool", v.Pool)
	a.writeHolders(v)
	a.writeObjects("queue", v.Queue, func(w *leasepb.Waiter) {
		a.writeLeaseID(w.Lease)
		a.writeString("owner", w.Owner)
		a.writeString("mode", modeNames[w.Mode])
		a.writeInt64("permits", w.Permits)
		a.writeInt64("position", w.Position)
		if w.Supersede {
			a.writeBool("supersede", true)
		}
		if w.Any {
			a.writeBool("any", true)
		}
		a.writeRank(w.Rank)
		if w.AtUnixMs != 0 {
			a.writeTimestamp("queued_at", w.AtUnixMs)
			a.writeInt64("waited_ms", max(now.UnixMilli()-w.AtUnixMs, 0))
		}
		a.writeMetadata(w.Metadata)
	})
	a.writeInt64("queue_length", v.QueueLength)
	a.writeLockDelayLeft(v)
	a.writeRank(v.Rank)
	a.writeUint64("last_token", v.LastToken)
	a.writeUint64("index", v.Index)
}

func listedHolders(v *leasepb.LockView) []*leasepb.Holder {
	return v.Holders[:min(len(v.Holders), lease.MaxListed)]
}

// writeHoldersNext writes the holders_after of the next page, if there is one.
func (a *jsonWriter) writeHoldersNext(v *leasepb.LockView) {
	listed := listedHolders(v)
	if v.MoreHolders && len(listed) > 0 {
		a.writeUint64("holders_next", listed[len(listed)-1].Token)
	}
}

// writeHolders lists a page of the holders of a lock, and writes the number of all.
func (a *jsonWriter) writeHolders(v *leasepb.LockView) {
	a.writeObjects("holders", listedHolders(v), func(h *leasepb.Holder) {
		a.writeLeaseID(h.Lease)
		a.writeString("owner", h.Owner)
		a.writeString("mode", modeNames[h.Mode])
		a.writeInt64("permits", h.Permits)
		a.writeSlots(h.Slots, h.Resources)
		a.writeUint64("token", h.Token)
		a.writeTimestamp("acquired_at", h.AtUnixMs)
		a.writeMetadata(h.Metadata)
		a.writeMillisIfKnown("expires_in_ms", h.ExpiresInMs)
		a.writeLastSign(h.HeardMs)
		if h.TtlMs > 0 {
			a.writeInt64("ttl_ms", h.TtlMs)
		}
		if h.HoldMs > 0 {
			a.writeInt64("hold_ms", h.HoldMs)
		}
		if lease.IsFreezeHolder(h) {
			a.writeBool("freeze", true)
		}
	})
	a.writeInt64("holders_count", v.HoldersCount)
	a.writeHoldersNext(v)
}

func (a *jsonWriter) writeMetadata(pairs []*leasepb.MetadataPair) {
	a.beginObject("metadata")
	for _, p := range pairs {
		a.writeComma()
		a.appendQuoted(p.Key)
		a.buffer = append(a.buffer, ':')
		a.appendQuoted(p.Value)
	}
	a.endObject()
}

// writeLockDelayLeft writes the rest of a running lock-delay. Only the leader knows it.
func (a *jsonWriter) writeLockDelayLeft(v *leasepb.LockView) {
	if v.InLockDelay {
		a.writeMillisIfKnown("closed_for_ms", v.LockDelayLeftMs)
	}
}

// writeReserved marks a lock that a pending transaction has reserved.
func (a *jsonWriter) writeReserved(v *leasepb.LockView) {
	if v.Reserved {
		a.writeBool("reserved", true)
	}
}

// writeBlockingLocks writes the members that the error lock_held adds: the holders of the
// refused lock, or for a multi-lock, those of the first refused lock and a list of all.
func (a *jsonWriter) writeBlockingLocks(views []*leasepb.LockView, several bool) {
	if len(views) > 0 {
		a.writeBlockingLock(views[0])
	}
	if !several {
		return
	}
	a.writeObjects("blocked_by", views, func(v *leasepb.LockView) {
		a.writeLockName(v.Namespace, v.Lock)
		a.writeBlockingLock(v)
	})
}

func (a *jsonWriter) writeBlockingLock(v *leasepb.LockView) {
	a.writeReserved(v)
	a.writeHolders(v)
	a.writeInt64("queue_length", v.QueueLength)
	a.writeLockDelayLeft(v)
}

func (s *Server) getWaits(x *requestContext, r *http.Request) error {
	q := queryOf(r)
	limit := q.pageLimit()
	if q.err != nil {
		return q.err
	}
	mayReadAll := x.caller.May(access.Need{Verb: access.Read})
	if scan := pagequery.Of(r.Context()).Waits; scan != nil {
		var err error
		if *scan, err = s.waitScanner.Scan(r.Context()); err != nil {
			return err
		}
		if !mayReadAll {
			hideUnreadableWaits(x, &scan.Waits)
			scan.IsCut = false
		}
		return x.replyJSON(http.StatusOK, struct{}{})
	}
	// A caller who may see only some waits gets a second, longer read if the first has too few of them.
	for readLimit := limit; ; readLimit = waitscan.MaxWaits {
		v, more, err := s.service.ListWaits(r.Context(), readLimit)
		if err != nil {
			return err
		}
		if !mayReadAll {
			hideUnreadableWaits(x, &v)
		}
		if mayReadAll || len(v.Waits) >= limit || !more || readLimit == waitscan.MaxWaits {
			v.Waits = v.Waits[:min(limit, len(v.Waits))]
			return x.replyJSON(http.StatusOK, &v)
		}
	}
}

// hideUnreadableWaits replaces the slices of v, which may be shared.
func hideUnreadableWaits(x *requestContext, v *api.Waits) {
	isHidden := func(l api.LockName) bool { return !x.caller.MayRead(l.Namespace, l.Lock) }
	v.WaitsCount = nil
	v.Waits = withoutHidden(v.Waits, func(w api.Wait) bool { return isHidden(w.LockName) })
	v.Deadlocks = withoutHidden(v.Deadlocks, func(circle []api.DeadlockedLease) bool {
		return slices.ContainsFunc(circle, func(l api.DeadlockedLease) bool { return isHidden(l.WaitsFor) })
	})
}
