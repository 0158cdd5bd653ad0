package httpapi

import (
	"cmp"
	"encoding/json/jsontext"
	"net/http"
	"slices"
	"strconv"

	"lockd/httpapi/internal/pagequery"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// lockActions are the last path segments of the routes that act on one lock.
var lockActions = []string{"acquire", "keepalive", "release", "verify", "force-release", "clear-rank", "history"}

// requestedMode has the JSON fields that say in which mode a lock is requested.
type requestedMode struct {
	Mode    lockMode     `json:"mode"`
	Permits permitCount  `json:"permits"`
	Limit   permitCount  `json:"limit"`
	Slots   bool         `json:"slots"`
	Pool    resourcePool `json:"pool"`
}

// checkAndFillDefaults validates the combination of the fields, and sets the defaults. prefix is put before field
// names in errors.
func (m *requestedMode) checkAndFillDefaults(prefix string) error {
	if err := m.fillFromPool(prefix); err != nil {
		return err
	}
	if m.Mode == namedExclusive {
		m.Mode = lockMode(leasepb.Mode_MODE_EXCLUSIVE)
	}
	if leasepb.Mode(m.Mode) != leasepb.Mode_MODE_PERMIT {
		if m.Permits != 0 {
			return invalidField(prefix+"permits", `needs mode "permit"`)
		}
		if m.Limit != 0 {
			return invalidField(prefix+"limit", `needs mode "permit"`)
		}
		if m.Slots {
			return invalidField(prefix+"slots", `needs mode "permit"`)
		}
		m.Permits = 1
		return nil
	}
	if m.Limit == 0 {
		return invalidFieldf(prefix+"limit", `is needed with mode "permit", from 1 to %d`, lease.MaxPermitLimit)
	}
	if m.Permits == 0 {
		m.Permits = 1
	}
	if m.Permits > m.Limit {
		return invalidFieldf(prefix+"permits", "must not be over the limit of %d", m.Limit)
	}
	if m.Slots && m.Permits > lease.MaxSlotsPerHolder {
		return invalidFieldf(prefix+"permits", "must be at most %d with slots", lease.MaxSlotsPerHolder)
	}
	return nil
}

var modeNames = [...]string{
	leasepb.Mode_MODE_EXCLUSIVE: "exclusive",
	leasepb.Mode_MODE_SHARED:    "shared",
	leasepb.Mode_MODE_PERMIT:    "permit",
}

type lockMode leasepb.Mode

// namedExclusive stands for "exclusive" until checkAndFillDefaults, which must distinguish it from an absent mode.
// A pool implies the mode "permit" if none is given, but is an error with an explicit "exclusive".
const namedExclusive lockMode = -1

// UnmarshalText implements encoding.TextUnmarshaler.
func (m *lockMode) UnmarshalText(text []byte) error {
	i := slices.Index(modeNames[:], string(text))
	if i < 0 {
		return invalidField("", `must be "exclusive", "shared" or "permit"`)
	}
	*m = lockMode(i)
	if leasepb.Mode(i) == leasepb.Mode_MODE_EXCLUSIVE {
		*m = namedExclusive
	}
	return nil
}

// acquireOptions are the fields of an acquire that apply to all of its locks.
type acquireOptions struct {
	Lease    *plainText `json:"lease"` // nil: the acquire creates a one-shot lease
	TTL      leaseTTL   `json:"ttl"`
	Hold     minHold    `json:"hold"` // 0: none
	Owner    ownerText  `json:"owner"`
	Wait     waitTime   `json:"wait"`
	Metadata metadata   `json:"metadata"`
	// supersede, rank and again are set only by the acquire of a single lock.
	supersede bool
	again     bool
	rank      uint64
	// wantsAny is the field "any" of a multi-lock.
	wantsAny bool
}

// acquireCommand builds the command. Without a lease in the request, the acquire creates
// a one-shot lease, and the Service chooses its id.
func (o *acquireOptions) acquireCommand(
	secrets *leaseProofs, locks []*leasepb.LockRequest,
) (*leasepb.Acquire, error) {
	a := &leasepb.Acquire{
		Locks: locks, WaitMs: roundUpToMillis(o.Wait), Metadata: o.Metadata,
		Supersede: o.supersede, Rank: o.rank, Any: o.wantsAny, Again: o.again,
	}
	if o.Lease == nil {
		a.OneShot = &leasepb.NewLease{
			Owner: string(o.Owner), TtlMs: roundUpToMillis(cmp.Or(o.TTL, defaultTTL)), Metadata: o.Metadata,
			HoldMs: roundUpToMillis(o.Hold),
		}
		return a, nil
	}
	if o.TTL != 0 {
		return nil, invalidField("ttl", "belongs to a new lease: give either lease or ttl")
	}
	if o.Hold != 0 {
		return nil, invalidField("hold", "belongs to a new lease: give either lease or hold")
	}
	id, err := secrets.verifySecret(string(*o.Lease))
	if err != nil {
		return nil, err
	}
	a.Lease, a.Owner = id[:], string(o.Owner)
	return a, nil
}

type acquireRequest struct {
	acquireOptions
	requestedMode
	Resize    bool   `json:"resize"` // the request's limit replaces the lock's
	Supersede *bool  `json:"supersede"`
	Rank      number `json:"rank"`
	Again     bool   `json:"again"`
}

// check validates the request and sets its defaults, including the unexported fields of its acquireOptions.
func (req *acquireRequest) check() error {
	if err := req.checkAndFillDefaults(""); err != nil {
		return err
	}
	if req.Resize && leasepb.Mode(req.Mode) != leasepb.Mode_MODE_PERMIT {
		return invalidField("resize", `needs mode "permit"`)
	}
	req.rank = uint64(req.Rank)
	req.supersede = req.rank != 0 // a rank implies it
	if req.Supersede != nil {
		req.supersede = *req.Supersede
	}
	if req.rank != 0 && !req.supersede {
		return invalidField("supersede", "cannot be false with a rank")
	}
	req.again = req.Again
	isExclusiveTry := leasepb.Mode(req.Mode) == leasepb.Mode_MODE_EXCLUSIVE && req.Wait == 0
	if req.again && (!isExclusiveTry || req.Lease != nil || req.supersede) {
		return invalidField("again", `needs mode "exclusive", and excludes wait, lease, supersede and rank`)
	}
	return nil
}

// acquireLock handles the acquire of a single lock, and its withdrawal.
func (s *Server) acquireLock(rc *requestContext, r *http.Request, req *acquireRequest) error {
	if err := req.check(); err != nil {
		return err
	}
	wanted := req.lockRequest(rc.namespace, rc.pathVars[1])
	wanted.Resize = req.Resize
	locks := []*leasepb.LockRequest{wanted}
	if isWithdrawal(r) {
		return s.withdrawAcquire(rc, r, &req.acquireOptions, locks)
	}
	g, err := s.acquireForClient(rc, r, &req.acquireOptions, locks)
	if err != nil {
		return err
	}
	rc.response.writeSingleGrant(g)
	rc.Header()["Lockd-Token"] = []string{strconv.FormatUint(g.result.Grants[0].Token, 10)}
	return s.deliverGrant(rc, r, g)
}

// writeSingleGrant writes the whole response to the acquire of a single lock.
func (jw *jsonWriter) writeSingleGrant(g *pendingGrant) {
	hold := g.result.Grants[0]
	jw.beginDocument()
	jw.writeLockName(hold.Namespace, hold.Lock)
	jw.writeString("mode", modeNames[hold.Mode])
	jw.writeInt64("permits", hold.Permits)
	jw.writeSlots(hold.Slots, hold.Resources)
	jw.writeString("lease", g.leaseSecret)
	jw.writeString("lease_id", g.leaseSecret[:leaseIDLength])
	jw.writeUint64("token", hold.Token)
	jw.writeString("owner", hold.Owner)
	jw.writeDuration("ttl", g.result.TtlMs)
	jw.writeMillisIfKnown("expires_in_ms", g.result.ExpiresInMs)
	jw.writeInt64("waited_ms", g.result.WaitedMs)
	jw.writeTimestamp("acquired_at", hold.AtUnixMs)
	jw.writeRepeated(g.result)
	jw.endObject()
}

// writeSuccessor names the request that has superseded another. Whoever may acquire a lock may read it, and so could
// see the same lease and owner in its queue.
func (jw *jsonWriter) writeSuccessor(e *lease.SupersededError) {
	jw.beginObject("superseded_by")
	jw.writeLeaseID(e.Lease[:])
	jw.writeString("owner", e.Owner)
	jw.writeRank(e.Rank)
	jw.endObject()
}

// writeRepeated marks the response to an acquire that made no new grant.
func (jw *jsonWriter) writeRepeated(r *leasepb.Result) {
	if r.Repeated {
		jw.writeBool("repeated", true)
	}
}

func (m *requestedMode) lockRequest(namespace, lock string) *leasepb.LockRequest {
	return &leasepb.LockRequest{
		Namespace: namespace, Lock: lock, Mode: leasepb.Mode(m.Mode), Permits: int64(m.Permits), Limit: int64(m.Limit),
		Slots: m.Slots, Pool: m.Pool,
	}
}

type releaseRequest struct {
	Lease *plainText `json:"lease"`
	Token number     `json:"token"`
	releaseOptions
}

func (s *Server) releaseLock(rc *requestContext, r *http.Request, req *releaseRequest) error {
	if err := req.addQuery(r); err != nil {
		return err
	}
	id, err := s.verifyBodyLease(r, req.Lease)
	if err != nil {
		return err
	}
	op := &leasepb.Release{
		Lease: id[:], Namespace: rc.namespace, LockDelayMs: req.lockDelayMs(),
		Locks: []*leasepb.ReleaseRef{{Namespace: rc.namespace, Lock: rc.pathVars[1], Token: uint64(req.Token)}},
	}
	cmd := &leasepb.Command{Ending: req.ending(), Op: &leasepb.Command_Release{Release: op}}
	released, err := s.executeWithKey(r.Context(), rc, r, cmd)
	if err != nil {
		return err
	}
	jw := rc.response.beginDocument()
	jw.writeBool("released", !released.Cancelled)
	if released.Cancelled {
		jw.writeBool("cancelled", true)
	} else if len(released.Released) > 0 {
		jw.writeUint64("token", released.Released[0].Token)
	}
	return rc.replyDocument(http.StatusOK)
}

// verifyBodyLease returns the lease of a request that needs one.
func (s *Server) verifyBodyLease(r *http.Request, secret *plainText) (lease.ID, error) {
	if secret == nil {
		return lease.ID{}, invalidField("lease", "is needed")
	}
	return s.verifyLeaseSecret(r, string(*secret))
}

func (s *Server) verifyLeaseSecret(r *http.Request, secret string) (lease.ID, error) {
	secrets, err := s.loadLeaseProofs(r.Context())
	if err != nil {
		return lease.ID{}, err
	}
	return secrets.verifySecret(secret)
}

type forceReleaseRequest struct {
	Reason    reasonText    `json:"reason"`
	Token     number        `json:"token"`
	LockDelay *releaseDelay `json:"lock_delay"` // nil: the lease's lock-delay
}

// lockDelayMs returns nil if no lock-delay is given.
func (req *forceReleaseRequest) lockDelayMs() *int64 {
	if req.LockDelay == nil {
		return nil
	}
	return new(roundUpToMillis(*req.LockDelay))
}

var errReasonRequired = invalidField("reason", "is needed: it goes into the audit log")

func (s *Server) forceReleaseLock(rc *requestContext, r *http.Request, req *forceReleaseRequest) error {
	if req.Reason == "" {
		return errReasonRequired
	}
	op := &leasepb.ForceRelease{
		Lock:   &leasepb.LockRef{Namespace: rc.namespace, Lock: rc.pathVars[1]},
		Token:  uint64(req.Token),
		Reason: string(req.Reason),

		LockDelayMs: req.lockDelayMs(),
		LastToken:   pagequery.Of(r.Context()).TokenBound(),
	}
	cmd := &leasepb.Command{Ending: rc.forcedEnding(), Op: &leasepb.Command_ForceRelease{ForceRelease: op}}
	forced, err := s.executeWithKey(r.Context(), rc, r, cmd)
	if err != nil {
		return err
	}
	jw := rc.response.beginDocument()
	listed := forced.Released[:min(len(forced.Released), lease.MaxReleased)]
	jw.writeObjects("released", listed, func(g *leasepb.Grant) {
		jw.writeLeaseID(g.Lease)
		jw.writeUint64("token", g.Token)
	})
	jw.writeReleasedCount(forced, len(listed))
	jw.endObject()
	rc.auditedResult = jsontext.Value(jw.buffer)
	return rc.replyBuffered(http.StatusOK)
}
