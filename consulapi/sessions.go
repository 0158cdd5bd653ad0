package consulapi

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"time"
	"unicode"
	"uuid"

	"lockd/api"
	"lockd/internal/access"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// The bounds of a session's attributes are those of Consul.
const (
	minSessionTTL    = 10 * time.Second
	maxSessionTTL    = 24 * time.Hour
	defaultLockDelay = 15 * time.Second
	maxLockDelay     = time.Minute
)

// errSessionWithoutTTL refuses a session that Consul would keep until a health check fails. Its program never renews
// it, so any lease would expire under a living holder.
var errSessionWithoutTTL = refuseRequest("a session needs a TTL, because lockd has no health checks: " +
	`create it with a TTL between 10s and 24h, such as "TTL":"30s", and renew it within that time`)

const (
	// maxLeaseTTL keeps a session from being a long lease: its client would work for the whole TTL (R26).
	maxLeaseTTL = api.MaxOrdinaryTTL
	// sessionTTLMetadata is the key in a lease's metadata for the TTL that its session requested.
	sessionTTLMetadata = "consul_ttl"
)

// leaseTTL returns the TTL of the lease of a session. Consul expires a session after twice
// its TTL, and clients such as valkeyrie and Patroni request half of the time that they
// rely on.
func leaseTTL(sessionTTL time.Duration) time.Duration { return min(2*sessionTTL, maxLeaseTTL) }

// reportedTTL returns the TTL by which a client schedules the renewals of its session. That
// is the requested one, unless the lease was created by a release that did not record it,
// or got another TTL through the REST API.
func reportedTTL(view *leasepb.LeaseView) time.Duration {
	for _, pair := range view.Metadata {
		if pair.Key != sessionTTLMetadata {
			continue
		}
		requested, err := time.ParseDuration(pair.Value)
		if err == nil && leaseTTL(requested).Milliseconds() == view.TtlMs {
			return requested
		}
	}
	return time.Duration(view.TtlMs) * time.Millisecond
}

const maxOwnerBytes = 256 // as in the REST API

// sessionRequest is the body of a create. The checks and the node of a session are ignored.
type sessionRequest struct {
	selectorFields
	Name      string
	TTL       string
	Behavior  string
	LockDelay lockDelay
}

// lockDelay is a text such as "15s", or a number of nanoseconds. Consul reads small numbers
// as seconds.
type lockDelay time.Duration

// UnmarshalJSON implements json.Unmarshaler.
func (d *lockDelay) UnmarshalJSON(encoded []byte) error {
	const leastNanoseconds = 1000
	var text string
	var number float64
	if json.Unmarshal(encoded, &number) == nil {
		*d = lockDelay(min(max(number, 0), float64(maxLockDelay)))
	} else if err := json.Unmarshal(encoded, &text); err != nil {
		return err
	} else if parsed, err := time.ParseDuration(text); err != nil {
		return err
	} else {
		*d = lockDelay(max(parsed, 0))
	}
	if *d < leastNanoseconds {
		*d *= lockDelay(time.Second)
	}
	*d = min(*d, lockDelay(maxLockDelay))
	return nil
}

// newLease returns the lease of the requested session.
func (req *sessionRequest) newLease() (*leasepb.NewLease, error) {
	ttl, err := parseSessionTTL(req.TTL)
	switch {
	case err != nil:
		return nil, err
	case req.Behavior != "" && req.Behavior != "release" && req.Behavior != "delete":
		return nil, refuseRequest("Invalid Behavior setting '%s': must be release or delete", req.Behavior)
	}
	return &leasepb.NewLease{
		Owner:       ownerName(req.Name),
		TtlMs:       leaseTTL(ttl).Milliseconds(),
		LockDelayMs: time.Duration(req.LockDelay).Milliseconds(),
		Metadata:    []*leasepb.MetadataPair{{Key: sessionTTLMetadata, Value: ttl.String()}},
	}, nil
}

// ownerName returns the name of a session as the owner of its lease. The command consul
// lock puts a whole script into the name, which may be too long or have line breaks.
func ownerName(session string) string {
	owner := strings.Map(func(c rune) rune {
		if unicode.IsControl(c) {
			return ' '
		}
		return c
	}, session)
	if len(owner) > maxOwnerBytes {
		owner = strings.ToValidUTF8(owner[:maxOwnerBytes], "")
	}
	return owner
}

// parseSessionTTL returns a 500 for a wrong TTL, with the words of Consul: some programs
// recognise them, and then ask for another TTL.
func parseSessionTTL(text string) (time.Duration, error) {
	ttl, err := time.ParseDuration(cmp.Or(text, "0"))
	switch {
	case err == nil && ttl == 0:
		return 0, errSessionWithoutTTL
	case err != nil || ttl < minSessionTTL || ttl > maxSessionTTL:
		return 0, &requestError{http.StatusInternalServerError, "Invalid Session TTL '" + text + "', must be between 10s and 24h"}
	}
	return ttl, nil
}

func (s *Server) createSession(w http.ResponseWriter, r *http.Request, _ string) error {
	if err := s.countRequest(r); err != nil {
		return err
	}
	req := sessionRequest{LockDelay: lockDelay(defaultLockDelay)}
	if err := decodeBody(w, r, &req); err != nil {
		return err
	}
	if err := req.selectorFields.check(); err != nil {
		return err
	}
	created, err := req.newLease()
	if err != nil {
		return err
	}
	if err := r.Context().Err(); err != nil { // as in acquireKey
		return err
	}
	c, _ := access.CallerOf(r.Context())
	created.MadeBy = c.LeaseMaker()
	session := newSessionID()
	id := s.sessionLease(r, session)
	made, err := s.execute(r, &leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: &leasepb.CreateLease{
		Lease: id[:], Namespace: s.cfg.Namespace, New: created,
	}}})
	if err != nil {
		return err
	}
	if lease.IDFromBytes(made.Lease) != id { // the first send was lost, and a repeat has another id
		_, err := s.execute(r, &leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: made.Lease}}})
		return errors.Join(api.ErrOutcomeUnknown, err)
	}
	return replyJSON(w, map[string]string{"ID": session})
}

func (s *Server) sessionLease(r *http.Request, session string) lease.ID {
	return sessionLeaseID(s.cfg.Namespace, callerScope(r), session)
}

func callerScope(r *http.Request) string {
	c, _ := access.CallerOf(r.Context())
	return c.Scope()
}

func (s *Server) renewSession(w http.ResponseWriter, r *http.Request, session string) error {
	renewed := s.service.Keepalive(r.Context(), []lease.ID{s.sessionLease(r, session)})[0]
	if renewed.Err != nil {
		return sessionError(session, renewed.Err)
	}
	entry, err := s.readSession(r, session)
	if err != nil {
		return sessionError(session, err)
	}
	return replyJSON(w, []*sessionEntry{entry})
}

// sessionError returns the 404 by which clients learn that their session has ended.
func sessionError(session string, err error) error {
	if errors.Is(err, lease.ErrLeaseNotFound) {
		return &requestError{http.StatusNotFound, "Session id '" + session + "' not found"}
	}
	return err
}

// destroySession also succeeds if the session has already ended.
func (s *Server) destroySession(w http.ResponseWriter, r *http.Request, session string) error {
	err := s.endSessionLease(r, s.sessionLease(r, session))
	if err != nil && !errors.Is(err, lease.ErrLeaseNotFound) {
		return err
	}
	return replyJSON(w, true)
}

// endSessionLease ends a lease, and keeps the locks that it still holds taken for its
// lock-delay. Destroying a session is how an operator takes a lock away in Consul, so the
// holder may still be working. Like execute, it continues if the client disconnects.
func (s *Server) endSessionLease(r *http.Request, id lease.ID) error {
	// The lock-delay of a lease never changes, so the read cannot be outdated.
	view, err := s.service.ReadLease(context.WithoutCancel(r.Context()), id)
	if err != nil {
		return err
	}
	end := &leasepb.EndLease{Lease: id[:]}
	if view.LockDelayMs > 0 {
		end.Forced, end.Reason, end.LockDelayMs = true, "session destroyed", &view.LockDelayMs
	}
	_, err = s.execute(r, &leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: end}})
	return err
}

// getSession replies with an empty list if the session has ended.
func (s *Server) getSession(w http.ResponseWriter, r *http.Request, session string) error {
	if r.URL.Query().Has("index") {
		return refuseRequest("lockd has no blocking queries for sessions: watch a key that the session holds")
	}
	entries := []*sessionEntry{}
	entry, err := s.readSession(r, session)
	if err == nil {
		entries = append(entries, entry)
	} else if !errors.Is(err, lease.ErrLeaseNotFound) {
		return err
	}
	writeQueryHeaders(w, 1)
	return replyJSON(w, entries)
}

// sessionEntry is a session as Consul shows it. Its indexes are always 1.
type sessionEntry struct {
	ID                       string
	Name                     string
	Node                     string
	LockDelay                time.Duration // in nanoseconds
	Behavior                 string
	TTL                      string
	NodeChecks               []string
	ServiceChecks            []string
	CreateIndex, ModifyIndex uint64
}

func (s *Server) readSession(r *http.Request, session string) (*sessionEntry, error) {
	view, err := s.service.ReadLease(r.Context(), s.sessionLease(r, session))
	if err != nil {
		return nil, err
	}
	var owner string // any rule renews a session, but only a reader learns whose it is
	if c, _ := access.CallerOf(r.Context()); c.MaySome(access.Read, s.cfg.Namespace) {
		owner = view.Owner
	}
	return &sessionEntry{
		ID: session, Name: owner, Node: s.cfg.NodeName,
		LockDelay: time.Duration(view.LockDelayMs) * time.Millisecond, TTL: reportedTTL(view).String(),
		Behavior: "delete", // a key without a session does not exist
		// Some programs expect lists here, and not null.
		NodeChecks: []string{}, ServiceChecks: []string{},
		CreateIndex: 1, ModifyIndex: 1,
	}, nil
}

// newSessionID returns a random UUID (version 4), because some programs parse the ids of
// sessions as UUIDs.
func newSessionID() string { return uuid.NewV4().String() }

// sessionLeaseID returns the id of the lease of a caller's session. The random part of that id
// is a hash of the session's id, so no node has to store which session has which lease. The id
// of a lease does not reveal its session, and the leases of the REST API have no session.
//
// Everybody who reads a key sees its session. So the hash is also over the caller's name: for
// another caller, there is no such session.
func sessionLeaseID(namespace, caller, session string) lease.ID {
	if caller != "" {
		session = caller + "\x00" + session
	}
	sum := sha256.Sum256([]byte(session))
	return lease.NewID(namespace, [12]byte(sum[:12]))
}
