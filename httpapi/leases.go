package httpapi

import (
	"cmp"
	"crypto/rand"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/go-json-experiment/json/jsontext"

	"lockd/api"
	"lockd/internal/access"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// defaultNamespace is the home namespace of a lease that is created without one.
const defaultNamespace = "default"

type createLeaseRequest struct {
	Namespace namespaceText `json:"namespace"`
	Owner     ownerText     `json:"owner"`
	TTL       leaseTTL      `json:"ttl"`
	LockDelay lockDelay     `json:"lock_delay"`
	Metadata  metadata      `json:"metadata"`
}

func (s *Server) createLease(x *requestContext, r *http.Request, req *createLeaseRequest) error {
	x.namespace = string(cmp.Or(req.Namespace, defaultNamespace))
	if err := x.caller.MustMaySome(access.Lock, x.namespace); err != nil {
		return err
	}
	if _, err := s.loadLeaseProofs(r.Context()); err != nil {
		return err
	}
	var random [12]byte
	rand.Read(random[:]) // never fails (since Go 1.24)
	id := lease.NewID(x.namespace, random)
	made, err := s.executeWithKey(r.Context(), x, r, &leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: &leasepb.CreateLease{
		Lease:     id[:],
		Namespace: x.namespace,
		New: &leasepb.NewLease{
			Owner:       string(req.Owner),
			TtlMs:       roundUpToMillis(cmp.Or(req.TTL, defaultTTL)),
			Metadata:    req.Metadata,
			LockDelayMs: roundUpToMillis(req.LockDelay),
			MadeBy:      x.caller.LeaseMaker(),
		},
	}}})
	if err != nil {
		return err
	}
	secrets, err := s.loadLeaseProofs(r.Context()) // the newest key
	if err != nil {
		return err
	}
	secret := secrets.leaseSecret(lease.ID(made.Lease))
	h := x.Header()
	h["Lockd-Lease"] = []string{secret}
	h["Location"] = []string{"/v1/leases/" + secret[:leaseIDLength]}
	a := x.response.beginDocument()
	a.writeString("lease", secret)
	a.writeString("lease_id", secret[:leaseIDLength])
	a.writeString("namespace", made.Namespace)
	a.writeString("owner", made.Owner)
	a.writeDuration("ttl", made.TtlMs)
	a.writeMillisIfKnown("expires_in_ms", made.ExpiresInMs)
	return x.replyDocument(http.StatusCreated)
}

// pathLeaseOrID accepts the secret of a lease or its id alone in the path. Reading a
// lease needs no proof.
func (s *Server) pathLeaseOrID(x *requestContext, r *http.Request) (lease.ID, error) {
	if len(x.pathVars[0]) != leaseIDLength {
		return s.verifyLeaseSecret(r, x.pathVars[0])
	}
	id, err := lease.ParseID(x.pathVars[0])
	if err != nil {
		return lease.ID{}, errNoSuchLease
	}
	return id, nil
}

func (s *Server) getLease(x *requestContext, r *http.Request) error {
	id, err := s.pathLeaseOrID(x, r)
	if err != nil {
		return err
	}
	view, err := s.service.ReadLease(r.Context(), id)
	if err != nil {
		return err
	}
	if !x.filterLease(view) {
		return x.caller.Refuse(access.Need{Verb: access.Read})
	}
	x.response.beginDocument()
	x.response.writeLeaseView(view)
	return x.replyDocument(http.StatusOK)
}

func (s *Server) getLeases(x *requestContext, r *http.Request) error {
	q := queryOf(r)
	namespace, after, limit := q.Get("namespace"), q.text("after"), q.pageLimit()
	owner := q.text("owner")
	if q.Has("namespace") { // else all
		q.note(checkNamespace("namespace", namespace))
	}
	if _, err := lease.ParseID(after); after != "" && err != nil {
		q.note(invalidField("after", "is not a lease id, as next of an earlier page"))
	}
	if q.err != nil {
		return q.err
	}
	x.namespace = namespace
	leases, next, err := readMatchingPage(x, after, limit, func(after string, limit int) ([]*leasepb.LeaseView, string, error) {
		return s.readLeases(x, r, owner, namespace, after, limit)
	}, func(v *leasepb.LeaseView) (string, bool) {
		return lease.IDFromBytes(v.Lease).String(), x.filterLease(v)
	}, ownerMatcher(owner))
	if err != nil {
		return err
	}
	a := x.response.beginDocument()
	writeObjects(a, "leases", leases, a.writeLeaseView)
	return x.replyPage(next)
}

// readLeases reads a page that has at least those leases of an owner, or of any if that is "", which the caller may see.
func (s *Server) readLeases(
	x *requestContext, r *http.Request, owner, namespace, after string, limit int,
) ([]*leasepb.LeaseView, string, error) {
	if namespace != "" && !x.mayReadNamespace(namespace) {
		return nil, "", nil // a lease that is visible through one of its locks would give its home away
	}
	search, canSearch := s.service.(LeaseSearchService)
	mayReadAll := x.caller.May(access.Need{Verb: access.Read})
	if canSearch && mayReadAll && owner != "" {
		return search.ListLeasesOfOwner(r.Context(), owner, namespace, after, limit)
	}
	if !canSearch || mayReadAll {
		return s.service.ListLeases(r.Context(), namespace, after, limit)
	}
	var patterns []lease.LockPattern
	for _, rule := range x.caller.ReadRules() {
		patterns = append(patterns, lease.LockPattern{Namespace: rule.Namespace, Lock: rule.LockName})
	}
	return search.ListLeasesMatching(r.Context(), patterns, namespace, after, limit)
}

// writeLeaseView writes the members of a lease that every client may see.
func (a *jsonWriter) writeLeaseView(v *leasepb.LeaseView) {
	a.writeLeaseID(v.Lease)
	a.writeString("namespace", v.Namespace)
	a.writeString("owner", v.Owner)
	if v.MadeBy != "" {
		a.writeString("by", v.MadeBy)
	}
	a.writeDuration("ttl", v.TtlMs)
	a.writeMillisIfKnown("expires_in_ms", v.ExpiresInMs)
	a.writeLastSign(v.HeardMs)
	a.writeDuration("lock_delay", v.LockDelayMs)
	a.writeMetadata(v.Metadata)
	writeDetails := func(g *leasepb.Grant, timeName string) {
		if g.Owner != "" && g.Owner != v.Owner {
			a.writeString("owner", g.Owner)
		}
		if g.AtUnixMs != 0 {
			a.writeTimestamp(timeName, g.AtUnixMs)
		}
	}
	writeObjects(a, "locks", v.Locks, func(g *leasepb.Grant) {
		a.writeGrant(g)
		writeDetails(g, "acquired_at")
	})
	writeObjects(a, "waiting", v.Waiting, func(g *leasepb.Grant) {
		a.writeLockName(g.Namespace, g.Lock)
		a.writeString("mode", modeNames[g.Mode])
		writeDetails(g, "queued_at")
	})
}

func (a *jsonWriter) writeGrant(g *leasepb.Grant) {
	a.writeLockName(g.Namespace, g.Lock)
	a.writeString("mode", modeNames[g.Mode])
	a.writeUint64("token", g.Token)
	a.writeSlots(g.Slots, g.Resources)
}

func (s *Server) endLease(x *requestContext, r *http.Request, _ *noBody) error {
	id, err := s.verifyLeaseSecret(r, x.pathVars[0])
	if err != nil {
		return err
	}
	ended, err := s.executeWithKey(r.Context(), x, r, &leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: id[:]}}})
	if err != nil {
		return err
	}
	return x.replyEndedLease(ended)
}

func (x *requestContext) replyEndedLease(ended *leasepb.Result) error {
	x.response.beginDocument().writeReleasedLocks(ended, withoutHidden(ended.Released, x.isHiddenGrant))
	return x.replyDocument(http.StatusOK)
}

// forceReleaseLease ends a lease by its public id, for an operator who has no secret. Its
// locks stay taken for its TTL, or for the given lock-delay: the holder may still work.
func (s *Server) forceReleaseLease(x *requestContext, r *http.Request, req *forceReleaseRequest) error {
	id, err := s.pathLeaseOrID(x, r)
	if err != nil {
		return err
	}
	switch {
	case req.Reason == "":
		return errReasonRequired
	case req.Token != 0:
		return invalidField("token", "belongs to a lock; a lease ends with all its locks")
	}
	if err := s.mustMayForceLease(x, r, id); err != nil {
		return err
	}
	ended, err := s.executeWithKey(r.Context(), x, r, &leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{
		Lease: id[:], Forced: true, Reason: string(req.Reason), LockDelayMs: req.lockDelayMs(),
	}}})
	if err != nil {
		return err
	}
	var audited jsonWriter // has the locks that the caller may not read too
	audited.beginDocument().writeReleasedLocks(ended, ended.Released)
	audited.endObject()
	x.auditedResult = jsontext.Value(audited.buffer)
	return x.replyEndedLease(ended)
}

// mustMayForceLease returns an error unless the caller may take all locks away that a lease
// holds or waits for, and others of its home namespace, which it may hold by now.
func (s *Server) mustMayForceLease(x *requestContext, r *http.Request, id lease.ID) error {
	if x.caller.InOpenCluster || x.caller.May(access.Need{Verb: access.Force}) {
		return nil
	}
	view, err := s.service.ReadLease(r.Context(), id)
	if err != nil {
		return err
	}
	err = x.authorizeForce(view.Namespace, "")
	for _, g := range slices.Concat(view.Locks, view.Waiting) {
		err = cmp.Or(err, x.authorizeForce(g.Namespace, g.Lock))
	}
	return err
}

// writeReleasedLocks lists the visible ones of the locks that a command released, at most lease.MaxReleased.
func (a *jsonWriter) writeReleasedLocks(r *leasepb.Result, visible []*leasepb.Grant) {
	listed := visible[:min(len(visible), lease.MaxReleased)]
	writeObjects(a, "released", listed, func(g *leasepb.Grant) {
		a.writeLockName(g.Namespace, g.Lock)
		a.writeUint64("token", g.Token)
	})
	a.writeReleasedCount(r, len(listed))
}

// writeReleasedCount writes the number of released locks if the list is incomplete.
func (a *jsonWriter) writeReleasedCount(r *leasepb.Result, listed int) {
	if n := max(r.ReleasedCount, int64(len(r.Released))); n > int64(listed) {
		a.writeInt64("released_count", n)
	}
}

// changeTTLRequest is the body of a keepalive, which may give the lease another TTL.
type changeTTLRequest struct {
	TTL leaseTTL `json:"ttl"`
}

func (s *Server) renewLease(x *requestContext, r *http.Request, req *changeTTLRequest) error {
	secret := x.pathVars[0]
	secrets, err := s.loadLeaseProofs(r.Context())
	if err != nil {
		return err
	}
	id, err := secrets.verifySecret(secret)
	if err != nil {
		return err
	}
	if req.TTL > 0 {
		if err := x.authorizeTTL(r, id, roundUpToMillis(req.TTL)); err != nil {
			return err
		}
		if err := s.service.ChangeTTL(r.Context(), id, time.Duration(roundUpToMillis(req.TTL))*time.Millisecond); err != nil {
			return err
		}
	}
	renewed := s.service.Keepalive(r.Context(), []lease.ID{id})[0]
	if req.TTL > 0 && matchesType[*api.UnavailableError](renewed.Err) {
		return api.ErrOutcomeUnknown // the TTL has changed
	}
	if renewed.Err != nil {
		return renewed.Err
	}
	x.filterLostLocks(&renewed)
	x.response.beginDocument()
	x.response.writeKeepaliveResult(&renewed, secrets.replacementFor(secret, id))
	return x.replyDocument(http.StatusOK)
}

// writeKeepaliveResult writes the result of a renewed lease. newSecret is "" if the client has
// the right one.
func (a *jsonWriter) writeKeepaliveResult(r *lease.KeepaliveResult, newSecret string) {
	a.writeString("lease_id", r.Lease.String())
	a.writeDuration("ttl", r.TTL.Milliseconds())
	if r.ExpiresIn >= 0 {
		a.writeInt64("expires_in_ms", r.ExpiresIn.Milliseconds())
	}
	if newSecret != "" {
		a.writeString("lease", newSecret)
	}
	if r.LostCount == 0 {
		return
	}
	writeObjects(a, "lost", r.LostLocks, func(l *leasepb.LostLock) {
		a.writeLockName(l.Lock.GetNamespace(), l.Lock.GetLock())
		a.writeUint64("token", l.Token)
		a.writeString("reason", l.Reason)
	})
	a.writeInt64("lost_count", int64(r.LostCount))
}

type keepaliveRequest struct {
	Leases []*plainText `json:"leases"`
}

func (s *Server) renewLeases(x *requestContext, r *http.Request, req *keepaliveRequest) error {
	switch {
	case req.Leases == nil:
		return invalidField("leases", "is needed")
	case len(req.Leases) > api.MaxKeepaliveLeases:
		return invalidFieldf("leases", "must be at most %d", api.MaxKeepaliveLeases)
	}
	x.uncounted = len(req.Leases)
	secrets, err := s.loadLeaseProofs(r.Context())
	if err != nil {
		return err
	}
	ids := make([]lease.ID, 0, len(req.Leases))
	refusals := make([]error, len(req.Leases))
	for i, secret := range req.Leases {
		if secret == nil {
			return invalidField("leases["+strconv.Itoa(i)+"]", "must not be null")
		}
		id, err := secrets.verifySecret(string(*secret))
		if refusals[i] = cmp.Or(x.bySecret.verdictFor(string(*secret)), err); refusals[i] == nil {
			ids = append(ids, id)
		}
	}
	renewals := s.service.Keepalive(r.Context(), ids)
	a := x.response.beginDocument()
	a.beginArray("results")
	for i, secret := range req.Leases {
		a.beginElement()
		switch {
		case refusals[i] != nil:
			a.writeString("lease_id", leaseIDPart(string(*secret)))
			a.writeString("code", ProblemCode(refusals[i]))
			x.countFailedRenewal(refusals[i])
		case renewals[0].Err != nil:
			x.closeIfCutOff(renewals[0].Err)
			a.writeString("lease_id", renewals[0].Lease.String())
			a.writeString("code", ProblemCode(renewals[0].Err))
			x.countFailedRenewal(renewals[0].Err)
			renewals = renewals[1:]
		default:
			x.filterLostLocks(&renewals[0])
			a.writeKeepaliveResult(&renewals[0], secrets.replacementFor(string(*secret), renewals[0].Lease))
			renewals = renewals[1:]
		}
		a.endObject()
	}
	a.endArray()
	return x.replyDocument(http.StatusOK)
}

// leaseIDPart returns the lease id at the start of an invalid secret, or "". The response
// must not repeat the other bytes: they may be a part of a valid secret.
func leaseIDPart(text string) string {
	if _, err := lease.ParseID(text[:min(len(text), leaseIDLength)]); err != nil {
		return ""
	}
	return text[:leaseIDLength]
}
