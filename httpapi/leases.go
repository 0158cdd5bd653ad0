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

func (s *Server) createLease(x *requestContext, r *http.Request, req *createLeaseRequest) error {
	x.namespace = string(cmp.Or(req.Namespace, defaultNamespace))
	if err := x.caller.AuthorizeSome(access.Lock, x.namespace); err != nil {
		return err
	}
	if _, err := s.loadLeaseProofs(r.Context()); err != nil {
		return err
	}
	var random [12]byte
	rand.Read(random[:]) // never fails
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
	x.namespace = namespace
	leases, next, err := readMatchingPage(x, after, limit, func(after string, limit int) ([]*leasepb.LeaseView, string, error) {
		return s.readLeases(x, r, filter, namespace, after, limit)
	}, func(v *leasepb.LeaseView) (string, bool) {
		return lease.IDFromBytes(v.Lease).String(), x.filterLease(v)
	}, filter.matcher())
	if err != nil {
		return err
	}
	a := x.response.beginDocument()
	a.writeObjects("leases", leases, a.writeLeaseView)
	return x.replyPage(next)
}

// readLeases reads a page that has at least those leases which match the filter and which the caller may see.
func (s *Server) readLeases(
	x *requestContext, r *http.Request, filter leaseFilter, namespace, after string, limit int,
) ([]*leasepb.LeaseView, string, error) {
	if namespace != "" && !x.mayReadNamespace(namespace) {
		return nil, "", nil // a lease that is visible through one of its locks would give its home away
	}
	o := lease.ListOptions{Namespace: namespace, After: after, Limit: limit}
	switch {
	case filter.longOnly:
		o.LongOnly = true
	case filter.page.DayLeasesOnly:
		o.DayOnly = true
	case !x.caller.May(access.Need{Verb: access.Read}): // the groups must not get its text: see lease_search.go
		o.Patterns = x.readablePatterns()
	default:
		o.Owner, o.IgnoreCase = filter.owner, filter.page.IgnoreCase
	}
	return s.service.ListLeases(r.Context(), o)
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
	if lease.IsFreezeLease(v) {
		a.writeBool("freeze", true)
	}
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
	a.writeObjects("locks", v.Locks, func(g *leasepb.Grant) {
		a.writeGrant(g)
		writeDetails(g, "acquired_at")
	})
	a.writeObjects("waiting", v.Waiting, func(g *leasepb.Grant) {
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

// deleteLease is revokeLease with the secret in the path.
func (s *Server) deleteLease(x *requestContext, r *http.Request, _ *noBody) error {
	return s.revokeLease(x, r, &revokeRequest{Lease: new(plainText(x.pathVars[0]))})
}

type revokeRequest struct {
	Lease *plainText `json:"lease"`
}

func (s *Server) revokeLease(x *requestContext, r *http.Request, req *revokeRequest) error {
	id, err := s.verifyBodyLease(r, req.Lease)
	if err != nil {
		return err
	}
	x.pathVars[0] = string(*req.Lease) // an Idempotency-Key has the same scope on both routes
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
// locks stay taken for as long as the holder may still work, or for the given lock-delay.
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
	op := &leasepb.EndLease{Lease: id[:], Forced: true, Reason: string(req.Reason), LockDelayMs: req.lockDelayMs()}
	cmd := &leasepb.Command{Ending: x.forcedEnding(), Op: &leasepb.Command_EndLease{EndLease: op}}
	ended, err := s.executeWithKey(r.Context(), x, r, cmd)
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
	a.writeObjects("released", listed, func(g *leasepb.Grant) {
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
