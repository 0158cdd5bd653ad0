package httpapi

import (
	"errors"
	"net/http"
	"time"

	"lockd/api"
	"lockd/httpapi/internal/leasemakers"
	"lockd/internal/access"
	"lockd/lease"
)

// This file decides which leases a request without valid credentials may use, and for whom it acts (R42).

// leaseState is what the home group and the policy say about a lease whose secret is valid.
type leaseState uint8

const (
	lookupFailed leaseState = iota // or it is late
	leaseEnded
	makerRefused // by Policy.CallerRenewingBySecret
	makerAllowed
	clusterOpen // the lease lives, and a request without any JWT would be served
	leaseStates
)

// jwtState is what the refused JWT of a request is still good for. A release may have ended its lease and lost its
// response. The lease then names no maker, so only the JWT tells under which name the retry finds the first result.
type jwtState uint8

const (
	jwtUseless     jwtState = iota // as for every renewal
	jwtAwaitsKey                   // the node lacks its key, and the client would take "not found" for a loss
	jwtNamesCaller                 // it may have expired, but its name passes Policy.CallerRenewingBySecret
	jwtStates
)

// secretVerdict is what a request gets for one lease.
type secretVerdict uint8

const (
	refuseLease secretVerdict = iota // with the refusal of the credentials
	failLease                        // with the error of the lookup
	serveLease
)

// actor is for whom a request acts. If its leases disagree, the greatest counts, and among makers the first.
type actor uint8

const (
	asNobody actor = iota
	asMaker
	asJWTCaller
	asAnyone
)

var secretTable = [leaseStates][jwtStates]struct {
	verdict secretVerdict
	actor   actor
}{
	// The columns are jwtUseless, jwtAwaitsKey and jwtNamesCaller.
	lookupFailed: {{failLease, asNobody}, {failLease, asNobody}, {failLease, asJWTCaller}},
	leaseEnded:   {{failLease, asNobody}, {refuseLease, asNobody}, {serveLease, asJWTCaller}},
	makerRefused: {{refuseLease, asNobody}, {refuseLease, asNobody}, {refuseLease, asJWTCaller}},
	makerAllowed: {{serveLease, asMaker}, {serveLease, asMaker}, {serveLease, asJWTCaller}},
	clusterOpen:  {{serveLease, asAnyone}, {serveLease, asAnyone}, {serveLease, asAnyone}},
}

// How long a request for several leases waits for the slower groups to name their makers. Renewals are in a hurry.
const (
	renewalPatience = 80 * time.Millisecond
	releasePatience = time.Second
)

// judgeSecrets fills in the verdicts, and returns the caller for whom the request acts.
func (rc *requestContext) judgeSecrets(r *http.Request, secrets []string) (access.Caller, error) {
	ids, proven, err := rc.verifySecrets(r, secrets)
	if err != nil || len(ids) == 0 {
		return access.Caller{}, err
	}
	patience := releasePatience
	if rc.matchedRoute.countedAs == asRenewal {
		patience = renewalPatience
	}
	lookups := rc.server.makers.Find(ids, patience)
	p, err := rc.server.service.AccessPolicy(r.Context()) // only now, so that a removal during the lookup counts
	if err != nil {
		return access.Caller{}, err
	}
	jwt, jwtCaller := rc.classifyJWT(r, p)
	anyone := p.CallerNamed(access.Anyone)
	chosen, caller := asNobody, access.Caller{}
	for i, found := range lookups {
		state, maker := classifyLease(p, found)
		cell := secretTable[state][jwt]
		verdicts := [...]error{refuseLease: rc.bySecret.refusal, failLease: found.Err, serveLease: nil}
		callers := [...]access.Caller{asMaker: maker, asJWTCaller: jwtCaller, asAnyone: anyone}
		rc.bySecret.verdicts[proven[i]] = verdicts[cell.verdict]
		if cell.actor > chosen {
			chosen, caller = cell.actor, callers[cell.actor]
		}
	}
	return caller, nil
}

// verifySecrets returns the valid secrets with their leases, and refuses the others, of which no group may hear.
func (rc *requestContext) verifySecrets(
	r *http.Request, secrets []string,
) (ids []lease.ID, proven []string, err error) {
	proofs, err := rc.server.loadLeaseProofs(r.Context())
	if err != nil {
		return nil, nil, err
	}
	for _, secret := range secrets {
		switch id, err := proofs.verifySecret(secret); err {
		case nil:
			ids, proven = append(ids, id), append(proven, secret)
		case errNewerLeaseKey:
			rc.bySecret.verdicts[secret] = err
		default:
			rc.bySecret.verdicts[secret] = rc.bySecret.refusal
		}
	}
	return ids, proven, nil
}

func classifyLease(p *access.Policy, found leasemakers.Result) (_ leaseState, maker access.Caller) {
	switch {
	case errors.Is(found.Err, lease.ErrLeaseNotFound):
		return leaseEnded, access.Caller{}
	case found.Err != nil:
		return lookupFailed, access.Caller{}
	case p.Open:
		return clusterOpen, access.Caller{}
	}
	if maker, ok := p.CallerRenewingBySecret(found.Name); ok {
		return makerAllowed, maker
	}
	return makerRefused, access.Caller{}
}

func (rc *requestContext) classifyJWT(r *http.Request, p *access.Policy) (jwtState, access.Caller) {
	if rc.matchedRoute.countedAs == asRenewal {
		return jwtUseless, access.Caller{}
	}
	if caller, ok := p.CallerRenewingBySecret(rc.server.guard.JWTVerifier().FormerName(p, bearerOf(r))); ok {
		return jwtNamesCaller, caller
	}
	if matchesType[*api.UnavailableError](rc.bySecret.refusal) {
		return jwtAwaitsKey, access.Caller{}
	}
	return jwtUseless, access.Caller{}
}
