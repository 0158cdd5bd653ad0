package httpapi

import (
	"cmp"
	"crypto/rand"
	"encoding/json/jsontext"
	"net/http"
	"slices"

	"lockd/httpapi/internal/pagequery"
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

func (s *Server) createLease(rc *requestContext, r *http.Request, req *createLeaseRequest) error {
	rc.namespace = string(cmp.Or(req.Namespace, defaultNamespace))
	if err := rc.caller.AuthorizeSome(access.Lock, rc.namespace); err != nil {
		return err
	}
	if _, err := s.loadLeaseProofs(r.Context()); err != nil {
		return err
	}
	var random [12]byte
	rand.Read(random[:]) // never fails
	id := lease.NewID(rc.namespace, random)
	made, err := s.executeWithKey(r.Context(), rc, r,
		&leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: &leasepb.CreateLease{
			Lease:     id[:],
			Namespace: rc.namespace,
			New: &leasepb.NewLease{
				Owner:       string(req.Owner),
				TtlMs:       roundUpToMillis(cmp.Or(req.TTL, defaultTTL)),
				Metadata:    req.Metadata,
				LockDelayMs: roundUpToMillis(req.LockDelay),
				MadeBy:      rc.caller.LeaseMaker(),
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
	h := rc.Header()
	h["Lockd-Lease"] = []string{secret}
	h["Location"] = []string{"/v1/leases/" + secret[:leaseIDLength]}
	jw := rc.response.beginDocument()
	jw.writeString("lease", secret)
	jw.writeString("lease_id", secret[:leaseIDLength])
	jw.writeString("namespace", made.Namespace)
	jw.writeString("owner", made.Owner)
	jw.writeDuration("ttl", made.TtlMs)
	jw.writeMillisIfKnown("expires_in_ms", made.ExpiresInMs)
	return rc.replyDocument(http.StatusCreated)
}

// pathLeaseOrID accepts the secret of a lease or its id alone in the path. Reading a
// lease needs no proof.
func (s *Server) pathLeaseOrID(rc *requestContext, r *http.Request) (lease.ID, error) {
	if len(rc.pathVars[0]) != leaseIDLength {
		return s.verifyLeaseSecret(r, rc.pathVars[0])
	}
	id, err := lease.ParseID(rc.pathVars[0])
	if err != nil {
		return lease.ID{}, errNoSuchLease
	}
	return id, nil
}

func (s *Server) getLease(rc *requestContext, r *http.Request) error {
	id, err := s.pathLeaseOrID(rc, r)
	if err != nil {
		return err
	}
	view, err := s.service.ReadLease(r.Context(), id)
	if err != nil {
		return err
	}
	if !rc.filterLease(view) {
		return rc.caller.Refuse(access.Need{Verb: access.Read})
	}
	rc.response.beginDocument()
	rc.response.writeLeaseView(view)
	return rc.replyDocument(http.StatusOK)
}

func (s *Server) getLeases(rc *requestContext, r *http.Request) error {
	q := queryOf(r)
	namespace, after, limit := q.Get("namespace"), q.text("after"), q.pageLimit()
	filter := leaseFilter{owner: q.text("owner"), longOnly: q.isTrue("long"), page: pagequery.Of(r.Context())}
	if q.Has("namespace") { // else all
		q.note(checkNamespace("namespace", namespace))
	}
	if _, err := lease.ParseID(after); after != "" && err != nil {
		q.note(invalidField("after", "is not a lease id, as next of an earlier page"))
	}
	if q.err != nil {
		return q.err
	}
	rc.namespace = namespace
	leases, next, err := readMatchingPage(rc, after, limit,
		func(after string, limit int) ([]*leasepb.LeaseView, string, error) {
			return s.readLeases(rc, r, filter, namespace, after, limit)
		}, func(v *leasepb.LeaseView) (string, bool) {
			return lease.IDFromBytes(v.Lease).String(), rc.filterLease(v)
		}, filter.matcher())
	if err != nil {
		return err
	}
	jw := rc.response.beginDocument()
	jw.writeObjects("leases", leases, jw.writeLeaseView)
	return rc.replyPage(next)
}

// readLeases reads a page that has at least those leases which match the filter and which the caller may see.
func (s *Server) readLeases(
	rc *requestContext, r *http.Request, filter leaseFilter, namespace, after string, limit int,
) ([]*leasepb.LeaseView, string, error) {
	if namespace != "" && !rc.mayReadNamespace(namespace) {
		return nil, "", nil // a lease that is visible through one of its locks would give its home away
	}
	o := lease.ListOptions{Namespace: namespace, After: after, Limit: limit}
	switch {
	case filter.longOnly:
		o.LongOnly = true
	case filter.page.DayLeasesOnly:
		o.DayOnly = true
	case !rc.caller.May(access.Need{Verb: access.Read}): // the groups must not get its text: see lease_search.go
		o.Patterns = rc.readablePatterns()
	default:
		o.Owner, o.IgnoreCase = filter.owner, filter.page.IgnoreCase
	}
	return s.service.ListLeases(r.Context(), o)
}

// writeLeaseView writes the members of a lease that every client may see.
func (jw *jsonWriter) writeLeaseView(v *leasepb.LeaseView) {
	jw.writeLeaseID(v.Lease)
	jw.writeString("namespace", v.Namespace)
	jw.writeString("owner", v.Owner)
	if v.MadeBy != "" {
		jw.writeString("by", v.MadeBy)
	}
	jw.writeDuration("ttl", v.TtlMs)
	jw.writeMillisIfKnown("expires_in_ms", v.ExpiresInMs)
	jw.writeLastSign(v.HeardMs)
	if lease.IsFreezeLease(v) {
		jw.writeBool("freeze", true)
	}
	jw.writeDuration("lock_delay", v.LockDelayMs)
	jw.writeMetadata(v.Metadata)
	writeDetails := func(g *leasepb.Grant, timeName string) {
		if g.Owner != "" && g.Owner != v.Owner {
			jw.writeString("owner", g.Owner)
		}
		if g.AtUnixMs != 0 {
			jw.writeTimestamp(timeName, g.AtUnixMs)
		}
	}
	jw.writeObjects("locks", v.Locks, func(g *leasepb.Grant) {
		jw.writeGrant(g)
		writeDetails(g, "acquired_at")
	})
	jw.writeObjects("waiting", v.Waiting, func(g *leasepb.Grant) {
		jw.writeLockName(g.Namespace, g.Lock)
		jw.writeString("mode", modeNames[g.Mode])
		writeDetails(g, "queued_at")
	})
}

func (jw *jsonWriter) writeGrant(g *leasepb.Grant) {
	jw.writeLockName(g.Namespace, g.Lock)
	jw.writeString("mode", modeNames[g.Mode])
	jw.writeUint64("token", g.Token)
	jw.writeSlots(g.Slots, g.Resources)
}

// deleteLease is revokeLease with the secret in the path.
func (s *Server) deleteLease(rc *requestContext, r *http.Request, _ *noBody) error {
	return s.revokeLease(rc, r, &revokeRequest{Lease: new(plainText(rc.pathVars[0]))})
}

type revokeRequest struct {
	Lease *plainText `json:"lease"`
}

func (s *Server) revokeLease(rc *requestContext, r *http.Request, req *revokeRequest) error {
	id, err := s.verifyBodyLease(r, req.Lease)
	if err != nil {
		return err
	}
	rc.pathVars[0] = string(*req.Lease) // an Idempotency-Key has the same scope on both routes
	ended, err := s.executeWithKey(r.Context(), rc, r, &leasepb.Command{
		Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: id[:]}},
	})
	if err != nil {
		return err
	}
	return rc.replyEndedLease(ended)
}

func (rc *requestContext) replyEndedLease(ended *leasepb.Result) error {
	rc.response.beginDocument().writeReleasedLocks(ended, withoutHidden(ended.Released, rc.isHiddenGrant))
	return rc.replyDocument(http.StatusOK)
}

// forceReleaseLease ends a lease by its public id, for an operator who has no secret. Its
// locks stay taken for as long as the holder may still work, or for the given lock-delay.
func (s *Server) forceReleaseLease(rc *requestContext, r *http.Request, req *forceReleaseRequest) error {
	id, err := s.pathLeaseOrID(rc, r)
	if err != nil {
		return err
	}
	switch {
	case req.Reason == "":
		return errReasonRequired
	case req.Token != 0:
		return invalidField("token", "belongs to a lock; a lease ends with all its locks")
	}
	if err := s.mustMayForceLease(rc, r, id); err != nil {
		return err
	}
	op := &leasepb.EndLease{Lease: id[:], Forced: true, Reason: string(req.Reason), LockDelayMs: req.lockDelayMs()}
	cmd := &leasepb.Command{Ending: rc.forcedEnding(), Op: &leasepb.Command_EndLease{EndLease: op}}
	ended, err := s.executeWithKey(r.Context(), rc, r, cmd)
	if err != nil {
		return err
	}
	var audited jsonWriter // has the locks that the caller may not read too
	audited.beginDocument().writeReleasedLocks(ended, ended.Released)
	audited.endObject()
	rc.auditedResult = jsontext.Value(audited.buffer)
	return rc.replyEndedLease(ended)
}

// mustMayForceLease returns an error unless the caller may take all locks away that a lease
// holds or waits for, and others of its home namespace, which it may hold by now.
func (s *Server) mustMayForceLease(rc *requestContext, r *http.Request, id lease.ID) error {
	if rc.caller.InOpenCluster || rc.caller.May(access.Need{Verb: access.Force}) {
		return nil
	}
	view, err := s.service.ReadLease(r.Context(), id)
	if err != nil {
		return err
	}
	err = rc.authorizeForce(view.Namespace, "")
	for _, g := range slices.Concat(view.Locks, view.Waiting) {
		err = cmp.Or(err, rc.authorizeForce(g.Namespace, g.Lock))
	}
	return err
}

// writeReleasedLocks lists the visible ones of the locks that a command released, at most lease.MaxReleased.
func (jw *jsonWriter) writeReleasedLocks(r *leasepb.Result, visible []*leasepb.Grant) {
	listed := visible[:min(len(visible), lease.MaxReleased)]
	jw.writeObjects("released", listed, func(g *leasepb.Grant) {
		jw.writeLockName(g.Namespace, g.Lock)
		jw.writeUint64("token", g.Token)
	})
	jw.writeReleasedCount(r, len(listed))
}

// writeReleasedCount writes the number of released locks if the list is incomplete.
func (jw *jsonWriter) writeReleasedCount(r *leasepb.Result, listed int) {
	if n := max(r.ReleasedCount, int64(len(r.Released))); n > int64(listed) {
		jw.writeInt64("released_count", n)
	}
}
