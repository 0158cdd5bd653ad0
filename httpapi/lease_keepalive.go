package httpapi

import (
	"cmp"
	"net/http"
	"strconv"
	"strings"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// changeTTLRequest is the body of a keepalive, which may give the lease another TTL.
type changeTTLRequest struct {
	TTL keepaliveTTL `json:"ttl"`
}

func (s *Server) renewLease(rc *requestContext, r *http.Request, req *changeTTLRequest) error {
	renewed, err := s.renewBySecret(rc, r, rc.pathVars[0], req.TTL, nil)
	if err != nil {
		return err
	}
	return rc.replyRenewal(renewed)
}

// renewal is a successful keepalive, without the names of the locks that its caller may not read.
type renewal struct {
	lease.KeepaliveResult
	newSecret string // "" if the client has the right one
}

// renewBySecret renews one lease. It may change the lease's TTL. The renewal may decide some checks.
func (s *Server) renewBySecret(
	rc *requestContext, r *http.Request, secret string, ttl keepaliveTTL, checks []*lease.LockCheck,
) (renewal, error) {
	secrets, err := s.loadLeaseProofs(r.Context())
	if err != nil {
		return renewal{}, err
	}
	id, err := secrets.verifySecret(secret)
	if err != nil {
		return renewal{}, err
	}
	if err := s.checkRepeatedTTL(r.Context(), id, ttl); err != nil {
		return renewal{}, err
	}
	if ttl.isChange() {
		millis := roundUpToMillis(ttl.duration)
		if err := rc.authorizeTTL(r, id, millis); err != nil {
			return renewal{}, err
		}
		if err := s.service.ChangeTTL(r.Context(), id, time.Duration(millis)*time.Millisecond); err != nil {
			return renewal{}, err
		}
	}
	var renewed lease.KeepaliveResult
	if len(checks) > 0 {
		renewed = s.service.KeepaliveLocks(r.Context(), id, checks)
	} else {
		renewed = s.service.Keepalive(r.Context(), []lease.ID{id})[0]
	}
	if ttl.isChange() && matchesType[*api.UnavailableError](renewed.Err) {
		return renewal{}, api.ErrOutcomeUnknown // the TTL has changed
	}
	if renewed.Err != nil {
		return renewal{}, renewed.Err
	}
	rc.filterLostLocks(&renewed)
	return renewal{KeepaliveResult: renewed, newSecret: secrets.replacementFor(secret, id)}, nil
}

func (rc *requestContext) replyRenewal(r renewal) error {
	rc.response.beginDocument().writeKeepaliveResult(&r.KeepaliveResult, r.newSecret)
	return rc.replyDocument(http.StatusOK)
}

// writeKeepaliveResult writes the result of a renewed lease. newSecret is "" if the client has
// the right one.
func (jw *jsonWriter) writeKeepaliveResult(r *lease.KeepaliveResult, newSecret string) {
	jw.writeString("lease_id", r.Lease.String())
	jw.writeDuration("ttl", r.TTL.Milliseconds())
	if r.ExpiresIn >= 0 {
		jw.writeInt64("expires_in_ms", r.ExpiresIn.Milliseconds())
	}
	if newSecret != "" {
		jw.writeString("lease", newSecret)
	}
	if r.LostCount == 0 {
		return
	}
	jw.writeObjects("lost", r.LostLocks, func(l *leasepb.LostLock) {
		jw.writeLockName(l.Lock.GetNamespace(), l.Lock.GetLock())
		jw.writeUint64("token", l.Token)
		jw.writeString("reason", l.Reason)
	})
	jw.writeInt64("lost_count", int64(r.LostCount))
}

type keepaliveRequest struct {
	Leases []*plainText `json:"leases"`
}

func (s *Server) renewLeases(rc *requestContext, r *http.Request, req *keepaliveRequest) error {
	switch {
	case req.Leases == nil:
		return invalidField("leases", "is needed")
	case len(req.Leases) > api.MaxKeepaliveLeases:
		return invalidFieldf("leases", "must be at most %d", api.MaxKeepaliveLeases)
	}
	rc.uncounted = len(req.Leases)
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
		if refusals[i] = cmp.Or(rc.bySecret.verdictFor(string(*secret)), err); refusals[i] == nil {
			ids = append(ids, id)
		}
	}
	isInBackground := strings.EqualFold(r.Header.Get(api.BackgroundHeader), "true")
	renewals := s.renewAll(r, ids, isInBackground)
	if isInBackground {
		s.renewalAligner.align(rc.startedAt, renewals)
	}
	jw := rc.response.beginDocument()
	jw.beginArray("results")
	for i, secret := range req.Leases {
		jw.beginElement()
		switch {
		case refusals[i] != nil:
			jw.writeString("lease_id", leaseIDPart(string(*secret)))
			jw.writeString("code", ProblemCode(refusals[i]))
			rc.countFailedRenewal(refusals[i])
		case renewals[0].Err != nil:
			rc.closeIfCutOff(renewals[0].Err)
			jw.writeString("lease_id", renewals[0].Lease.String())
			jw.writeString("code", ProblemCode(renewals[0].Err))
			rc.countFailedRenewal(renewals[0].Err)
			renewals = renewals[1:]
		default:
			rc.filterLostLocks(&renewals[0])
			jw.writeKeepaliveResult(&renewals[0], secrets.replacementFor(string(*secret), renewals[0].Lease))
			renewals = renewals[1:]
		}
		jw.endObject()
	}
	jw.endArray()
	return rc.replyDocument(http.StatusOK)
}

// renewAll renews the leases of a request. A renewal waits for a heartbeat only if its caller allows that: for one that
// renews its leases one after the other, the waits would add up until they expire.
//
// Several leases never wait, or one group could delay the result for a lease of another that has no time to spare.
func (s *Server) renewAll(r *http.Request, ids []lease.ID, isInBackground bool) []lease.KeepaliveResult {
	if len(ids) == 1 && isInBackground {
		return []lease.KeepaliveResult{s.service.KeepaliveInBackground(r.Context(), ids[0])}
	}
	return s.service.Keepalive(r.Context(), ids)
}

// leaseIDPart returns the lease id at the start of an invalid secret, or "". The response
// must not repeat the other bytes: they may be a part of a valid secret.
func leaseIDPart(text string) string {
	if _, err := lease.ParseID(text[:min(len(text), leaseIDLength)]); err != nil {
		return ""
	}
	return text[:leaseIDLength]
}
