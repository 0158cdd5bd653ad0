package httpapi

import (
	"bytes"
	"encoding/json/jsontext"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"

	"lockd/httpapi/guard"
)

// A holder may send the response to its acquire back, unchanged, as the body of a keepalive or a release. It then needs
// no JSON parser, and cannot forget the token. Such a body is recognized by its member lease_id, and is translated into
// the route's own request.

// ignoredMember accepts any value.
type ignoredMember struct{}

// UnmarshalJSONFrom implements json.UnmarshalerFrom.
func (*ignoredMember) UnmarshalJSONFrom(d *jsontext.Decoder) error { return d.SkipValue() }

// returnedGrant has the members that count in the responses to both acquires. All others are ignored, so that a later
// release can add members to a grant, and this node still takes it back.
type returnedGrant struct {
	Lease   *plainText  `json:"lease"`
	LeaseID plainText   `json:"lease_id"`
	Grants  []lockToken `json:"grants"`
	TTL     returnedTTL `json:"ttl"`
	lockToken
	grantDetails
	Others map[string]ignoredMember `json:",embed"`
}

// grantDetails are the ignored members that most grants have. They are listed only to save the allocations of Others.
type grantDetails struct {
	Mode       ignoredMember `json:"mode"`
	Permits    ignoredMember `json:"permits"`
	Owner      ignoredMember `json:"owner"`
	ExpiresIn  ignoredMember `json:"expires_in_ms"`
	Waited     ignoredMember `json:"waited_ms"`
	AcquiredAt ignoredMember `json:"acquired_at"`
}

// grantToRelease is a grant to which its holder may have added the options of a release.
type grantToRelease struct {
	returnedGrant
	releaseOptions
}

// withBodyOrGrant is withBody for a route that also accepts a grant, of type G. translate turns that into a T.
func withBodyOrGrant[T, G any](
	limit int, translate func(*requestContext, *G) (*T, error), handle func(*requestContext, *http.Request, *T) error,
) handler {
	return func(rc *requestContext, r *http.Request) error {
		if err := rc.receiveBody(r, limit); err != nil {
			return err
		}
		req, err := rc.decodeRequestOrGrant(translate)
		if err != nil {
			return err
		}
		if err := rc.admitBySecret(r, req); err != nil {
			return err
		}
		return handle(rc, r, req)
	}
}

func (rc *requestContext) decodeRequestOrGrant[T, G any](translate func(*requestContext, *G) (*T, error)) (*T, error) {
	body := rc.body.Bytes()
	if !hasLeaseID(body) {
		req := new(T)
		return req, decodeRequest(body, req)
	}
	grant := new(G)
	if err := unmarshalBody(body, grant, nil); err != nil {
		return nil, invalidBody(err, new(T)) // an example in the error must be one that this route accepts
	}
	return translate(rc, grant)
}

// bodyScanner reads the tokens of a body in place.
type bodyScanner struct {
	jsontext.Decoder
	input bytes.Buffer
}

var bodyScanners = sync.Pool{New: func() any { return new(bodyScanner) }}

// hasLeaseID reports whether a body is a JSON object whose member lease_id is present and not null. It stops at that
// member, which is near the start of a grant. Invalid JSON is left for the decoding that follows to report.
func hasLeaseID(body []byte) bool {
	s := bodyScanners.Get().(*bodyScanner)
	defer bodyScanners.Put(s)
	s.input = *bytes.NewBuffer(body)
	s.Reset(&s.input, jsontext.AllowInvalidUTF8(true), jsontext.AllowDuplicateNames(true))
	if first, err := s.ReadToken(); err != nil || first.Kind() != '{' {
		return false
	}
	for {
		name, err := s.ReadToken()
		if err != nil || name.Kind() == '}' {
			return false
		}
		if name.String() == "lease_id" {
			return s.PeekKind() != 'n'
		}
		if err := s.SkipValue(); err != nil {
			return false
		}
	}
}

// locks returns the granted locks, at least one, each with its token. An incomplete grant is refused, because it would
// stand for later grants too, or for all locks of the lease.
func (g *returnedGrant) locks() ([]lockToken, error) {
	if err := g.check(); err != nil {
		return nil, err
	}
	if g.Grants == nil {
		if g.Token == 0 {
			return nil, invalidField("token", "is needed with lease_id; "+sendGrantUnchanged)
		}
		return []lockToken{g.lockToken}, nil
	}
	if len(g.Grants) == 0 {
		return nil, invalidField("grants", "must not be empty; "+sendGrantUnchanged)
	}
	if g.lockToken != (lockToken{}) {
		return nil, invalidField("grants", "cannot be given with namespace, lock or token; "+sendGrantUnchanged)
	}
	for i, granted := range g.Grants {
		if granted.Token == 0 {
			return nil, invalidField("grants["+strconv.Itoa(i)+"].token", "is needed; "+sendGrantUnchanged)
		}
	}
	return g.Grants, nil
}

// check refuses a grant without its lease, or with an option that the route would ignore.
func (g *returnedGrant) check() error {
	var options []string
	for name := range g.Others {
		if looksLikeOption(name) {
			options = append(options, name)
		}
	}
	if len(options) > 0 {
		first := guard.ShortenForError(slices.Min(options))
		return invalidField(first, "cannot be added to a grant; only a release may add lock_delay")
	}
	if g.Lease == nil {
		return invalidField("lease", "is needed")
	}
	if id, _, _ := strings.Cut(string(*g.Lease), "."); id != string(g.LeaseID) {
		return invalidField("lease_id", "does not belong to lease; "+sendGrantUnchanged)
	}
	return nil
}

// looksLikeOption reports whether an unknown member is probably the caller's own addition: locks, or a misspelled
// lock_delay. Ignoring either would open a lock that the caller means to keep closed, so no grant may get such a member.
func looksLikeOption(name string) bool {
	name = strings.ToLower(name)
	return strings.HasPrefix(name, "lock") || strings.Contains(name, "delay")
}

// isNewLease reports whether the body is the response to the creation of a lease. No grant that has lost a member looks
// like that: only the grant of one lock has a namespace.
func (g *returnedGrant) isNewLease() bool {
	return g.Namespace != "" && g.Lock == "" && g.Token == 0 && g.Grants == nil
}

const sendGrantUnchanged = `send the response to the acquire unchanged, or {"lease":"ID.PROOF"} without lease_id`

// namedLocks is locks for a route whose path names no lock.
func (g *returnedGrant) namedLocks() ([]lockToken, error) {
	locks, err := g.locks()
	if err != nil {
		return nil, err
	}
	if g.Grants == nil && (g.Namespace == "" || g.Lock == "") {
		return nil, invalidField("grants", "is needed with lease_id, or else namespace and lock; "+sendGrantUnchanged)
	}
	return locks, checkLockTokens("grants", locks)
}

// tokenOfPathLock returns the token of a grant that is for the lock in the request's path, and for no other.
func (g *returnedGrant) tokenOfPathLock(rc *requestContext) (number, error) {
	locks, err := g.locks()
	if err != nil {
		return 0, err
	}
	if len(locks) > 1 {
		return 0, invalidField("grants", "has several locks; send this grant to /v1/multilock/keepalive or "+
			"/v1/multilock/release")
	}
	const reason = "is not the one in the path: this is the grant of another lock"
	prefix, granted := "", locks[0]
	if g.Grants != nil {
		prefix = "grants[0]."
	}
	if granted.Namespace != "" && string(granted.Namespace) != rc.namespace {
		return 0, invalidField(prefix+"namespace", reason)
	}
	if granted.Lock != "" && string(granted.Lock) != rc.pathVars[1] {
		return 0, invalidField(prefix+"lock", reason)
	}
	return granted.Token, nil
}

func releaseOfGrant(rc *requestContext, g *grantToRelease) (*releaseRequest, error) {
	token, err := g.tokenOfPathLock(rc)
	return &releaseRequest{Lease: g.Lease, Token: token, releaseOptions: g.releaseOptions}, err
}

func multilockReleaseOfGrant(_ *requestContext, g *grantToRelease) (*multilockReleaseRequest, error) {
	locks, err := g.namedLocks()
	return &multilockReleaseRequest{Lease: g.Lease, Locks: locks, releaseOptions: g.releaseOptions}, err
}

func keepaliveOfGrant(rc *requestContext, g *returnedGrant) (*lockKeepaliveRequest, error) {
	token, err := g.tokenOfPathLock(rc)
	return &lockKeepaliveRequest{Lease: g.Lease, Token: token, TTL: g.TTL.repeated}, err
}

func multilockKeepaliveOfGrant(_ *requestContext, g *returnedGrant) (*multilockKeepaliveRequest, error) {
	if g.isNewLease() {
		return &multilockKeepaliveRequest{Lease: g.Lease, TTL: g.TTL.repeated}, g.check()
	}
	locks, err := g.namedLocks()
	return &multilockKeepaliveRequest{Lease: g.Lease, Locks: locks, TTL: g.TTL.repeated}, err
}

// revocationOfLease refuses the grant of a lock, whose lease may have other locks.
func revocationOfLease(_ *requestContext, g *returnedGrant) (*revokeRequest, error) {
	if !g.isNewLease() {
		return nil, invalidField("lease_id",
			`belongs to a grant; release that, or send {"lease":"ID.PROOF"} to end its lease with all its locks`)
	}
	return &revokeRequest{Lease: g.Lease}, g.check()
}
