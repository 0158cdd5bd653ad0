package httpapi

import (
	"net/http"
	"strconv"
	"strings"

	"lockd/httpapi/guard"
	"lockd/internal/access"
	"lockd/lease"
	"lockd/lease/leasepb"
)

var errTooManyLocks = &tooLargeError{"locks must be at most " + strconv.Itoa(lease.MaxLocksPerAcquire)}

type lockName struct {
	Namespace namespaceText `json:"namespace"`
	Lock      lockText      `json:"lock"`
}

// checkLockNames refuses a lock without a full name, and a lock that is given twice. list is their member.
func checkLockNames(list string, ids []lockName) error {
	if len(ids) > lease.MaxLocksPerAcquire {
		return errTooManyLocks
	}
	seen := make(map[lockName]bool, len(ids))
	for i, id := range ids {
		field := list + "[" + strconv.Itoa(i) + "]"
		switch {
		case id.Namespace == "":
			return invalidField(field+".namespace", "is needed")
		case id.Lock == "":
			return invalidField(field+".lock", "is needed")
		case seen[id]:
			return invalidField(field, "is given more than once")
		}
		seen[id] = true
	}
	return nil
}

// lockToken names a lock of a lease and, unless Token is 0, one grant of it.
type lockToken struct {
	lockName
	Token number `json:"token"`
}

func checkLockTokens(list string, locks []lockToken) error {
	ids := make([]lockName, len(locks))
	for i, l := range locks {
		ids[i] = l.lockName
	}
	return checkLockNames(list, ids)
}

type multilockAcquireRequest struct {
	acquireOptions
	Locks []struct {
		lockName
		requestedMode
	} `json:"locks"`
	Any bool `json:"any"` // only the first free lock is granted (R40)
}

// checkAlternatives refuses what a request for any one of the locks cannot have.
func (req *multilockAcquireRequest) checkAlternatives(locks []*leasepb.LockRequest) error {
	if req.Lease != nil {
		return invalidField("lease", `must be absent with "any", which always creates a lease`)
	}
	for i, l := range locks {
		prefix := "locks[" + strconv.Itoa(i) + "]."
		switch {
		case l.Namespace != locks[0].Namespace:
			return invalidField(prefix+"namespace", `must be the same for all locks with "any"`)
		case looksLikeList(l):
			return invalidFieldf(prefix+"lock",
				`is %q; with "any", give each lock by itself, without a comma or outer spaces`,
				guard.ShortenForError(l.Lock))
		case len(l.Pool) > 0:
			return invalidField(prefix+"pool", `must be absent with "any", which takes only exclusive locks`)
		case l.Mode != leasepb.Mode_MODE_EXCLUSIVE:
			return invalidField(prefix+"mode", `must be "exclusive" with "any"`)
		}
	}
	return nil
}

// looksLikeList reports whether a name is probably a list that was split wrongly or not at all. Such a lock is always
// free, so it would be granted while the devices that it seems to name are in use.
func looksLikeList(l *leasepb.LockRequest) bool {
	return strings.Contains(l.Lock, ",") || l.Lock != strings.TrimSpace(l.Lock) ||
		strings.Contains(l.Lock, " "+l.Namespace+"/")
}

func (req *multilockAcquireRequest) lockRequests() ([]*leasepb.LockRequest, error) {
	if len(req.Locks) == 0 {
		return nil, invalidField("locks", "is needed, with one lock at least")
	}
	ids := make([]lockName, len(req.Locks))
	requests := make([]*leasepb.LockRequest, len(req.Locks))
	for i := range req.Locks {
		p := &req.Locks[i]
		if err := p.checkAndFillDefaults("locks[" + strconv.Itoa(i) + "]."); err != nil {
			return nil, err
		}
		ids[i] = p.lockName
		requests[i] = p.lockRequest(string(p.Namespace), string(p.Lock))
	}
	return requests, checkLockNames("locks", ids)
}

func (s *Server) acquireMultilock(rc *requestContext, r *http.Request, req *multilockAcquireRequest) error {
	locks, err := req.lockRequests()
	if err != nil {
		return err
	}
	if req.Any {
		if err := req.checkAlternatives(locks); err != nil {
			return err
		}
		req.wantsAny = true
	}
	for _, l := range locks {
		if err := rc.caller.Authorize(access.Lock, l.Namespace, l.Lock); err != nil {
			return err
		}
	}
	if req.Lease == nil {
		rc.namespace = locks[0].Namespace // the home of the new lease, whose leader coordinates
	}
	if isWithdrawal(r) {
		return s.withdrawAcquire(rc, r, &req.acquireOptions, locks)
	}
	rc.isMultilock = true
	g, err := s.acquireForClient(rc, r, &req.acquireOptions, locks)
	if err != nil {
		return err
	}
	jw := rc.response.beginDocument()
	jw.writeString("lease", g.leaseSecret)
	jw.writeString("lease_id", g.leaseSecret[:leaseIDLength])
	jw.writeDuration("ttl", g.result.TtlMs)
	jw.writeMillisIfKnown("expires_in_ms", g.result.ExpiresInMs)
	jw.writeInt64("waited_ms", g.result.WaitedMs)
	jw.writeRepeated(g.result)
	jw.writeObjects("grants", g.result.Grants, jw.writeGrant)
	jw.endObject()
	return s.deliverGrant(rc, r, g)
}

type multilockReleaseRequest struct {
	Lease *plainText  `json:"lease"`
	Locks []lockToken `json:"locks"`
	releaseOptions
}

// releaseRefs checks the locks to release and converts them. It refuses an empty list,
// which is probably a mistake: the command would release all locks of the lease.
func (req *multilockReleaseRequest) releaseRefs() ([]*leasepb.ReleaseRef, error) {
	if req.Locks != nil && len(req.Locks) == 0 {
		return nil, invalidField("locks", "must name one lock at least; leave it out to release all")
	}
	refs := make([]*leasepb.ReleaseRef, len(req.Locks))
	for i, rel := range req.Locks {
		refs[i] = &leasepb.ReleaseRef{Namespace: string(rel.Namespace), Lock: string(rel.Lock), Token: uint64(rel.Token)}
	}
	return refs, checkLockTokens("locks", req.Locks)
}

func (s *Server) releaseMultilock(rc *requestContext, r *http.Request, req *multilockReleaseRequest) error {
	if err := req.addQuery(r); err != nil {
		return err
	}
	refs, err := req.releaseRefs()
	if err != nil {
		return err
	}
	id, err := s.verifyBodyLease(r, req.Lease)
	if err != nil {
		return err
	}
	op := &leasepb.Release{Lease: id[:], Locks: refs, Multi: true, LockDelayMs: req.lockDelayMs()}
	if len(refs) > 0 {
		op.Namespace, rc.namespace = refs[0].Namespace, refs[0].Namespace
	}
	if err := rc.admitRelease(r, op); err != nil {
		return err
	}
	cmd := &leasepb.Command{Ending: req.ending(), Op: &leasepb.Command_Release{Release: op}}
	released, err := s.executeWithKey(r.Context(), rc, r, cmd)
	if err != nil {
		return err
	}
	visible := released.Released
	if len(refs) == 0 { // else the request has named them
		visible = withoutHidden(visible, rc.isHiddenGrant)
	}
	jw := rc.response.beginDocument()
	jw.writeReleasedLocks(released, visible)
	jw.writeObjects("not_held", released.NotHeld, func(ref *leasepb.LockRef) {
		jw.writeLockName(ref.Namespace, ref.Lock)
	})
	return rc.replyDocument(http.StatusOK)
}
