package consulapi

import (
	"context"
	"encoding/base64"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

var (
	errNoFreeKeys     = refuseRequest("lockd stores no keys, only locks: a PUT needs ?acquire=SESSION or ?release=SESSION")
	errSemaphore      = refuseRequest("lockd serves no semaphores of Consul, and no lists of keys: acquire a lock with the mode permit in the REST API of lockd")
	errCheckAndSet    = refuseRequest("lockd stores no keys, only locks: cas cannot be combined with acquire or release")
	errInvalidSession = refuseRequest("the id of a session must be the ID of its creation")
	errKeyHeld        = refuseRequest("a session holds the key: release the key, destroy the session, or use force-release in the REST API of lockd")
)

// checkKey accepts the names that the REST API accepts for a lock.
func checkKey(key string) error {
	if key == "" || len(key) > lease.MaxLockNameBytes || key == "." || key == ".." || !isPlainText(key) {
		return refuseRequest("the name of a key must be 1 to %d bytes of UTF-8 without control characters, and neither '.' nor '..'", lease.MaxLockNameBytes)
	}
	return nil
}

// execute replicates a command. It continues if the client disconnects, because the client
// may repeat a request that it could not finish.
func (s *Server) execute(r *http.Request, cmd *leasepb.Command) (*leasepb.Result, error) {
	cmd.AtUnixMs = time.Now().UnixMilli()
	return s.service.ExecuteCommand(context.WithoutCancel(r.Context()), cmd)
}

func (s *Server) putKey(w http.ResponseWriter, r *http.Request, key string) error {
	if err := checkKey(key); err != nil {
		return err
	}
	q := r.URL.Query()
	switch {
	case q.Has("cas"):
		return errCheckAndSet
	case q.Get("acquire") != "":
		return s.acquireKey(w, r, key, q)
	case q.Get("release") != "":
		return s.releaseKey(w, r, key, q.Get("release"))
	}
	return errNoFreeKeys
}

// acquireKey replies with true if the session holds the key, also if it held it before, and
// with false if the key cannot be had now. A holder's value and flags are replaced.
func (s *Server) acquireKey(w http.ResponseWriter, r *http.Request, key string, q url.Values) error {
	if err := s.countRequest(r); err != nil {
		return err
	}
	m := keyMetadata{session: q.Get("acquire")}
	if len(m.session) > maxOwnerBytes || !isPlainText(m.session) {
		return errInvalidSession
	}
	var err error
	if text := q.Get("flags"); text != "" {
		if m.flags, err = strconv.ParseUint(text, 10, 64); err != nil {
			return refuseRequest("flags must be a whole number")
		}
	}
	if m.flags == semaphoreFlags {
		return errSemaphore
	}
	if m.value, err = io.ReadAll(io.LimitReader(r.Body, maxValueBytes+1)); err != nil {
		return refuseRequest("the value could not be read: %v", err)
	}
	if len(m.value) > maxValueBytes {
		return errValueTooLong
	}
	if err := r.Context().Err(); err != nil { // the caller may have lost its rule while it sent the value
		return err
	}
	id := s.sessionLease(r, m.session)
	_, err = s.execute(r, &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: &leasepb.Acquire{
		Lease: id[:], Locks: []*leasepb.LockRequest{{Namespace: s.cfg.Namespace, Lock: key, Permits: 1}}, Metadata: m.pairs(),
		IsFinal: true, // after a lost response, api.Lock relies on a key that shows its session (R13)
	}}})
	switch {
	case errors.As(err, new(*lease.LockHeldError)), errors.Is(err, lease.ErrReserved):
		return replyJSON(w, false)
	case errors.Is(err, lease.ErrLeaseNotFound):
		// Some programs recognise these words and create a new session.
		return &requestError{http.StatusInternalServerError, "invalid session '" + m.session + "'"}
	case errors.Is(err, lease.ErrModeConflict):
		return refuseRequest("the session holds the key and cannot change it; release the key first: %v", err)
	case err != nil:
		return err
	}
	return replyJSON(w, true)
}

// releaseKey replies with false if the session does not hold the key.
func (s *Server) releaseKey(w http.ResponseWriter, r *http.Request, key, session string) error {
	id := s.sessionLease(r, session)
	_, err := s.execute(r, &leasepb.Command{Op: &leasepb.Command_Release{Release: &leasepb.Release{
		Lease: id[:], Namespace: s.cfg.Namespace, Locks: []*leasepb.ReleaseRef{{Namespace: s.cfg.Namespace, Lock: key}},
	}}})
	if err != nil && !errors.Is(err, lease.ErrNotHolder) && !errors.Is(err, lease.ErrLeaseNotFound) {
		return err
	}
	return replyJSON(w, err == nil)
}

// keyEntry is a key as Consul shows it.
type keyEntry struct {
	LockIndex   uint64 // the fencing token
	Key         string
	Flags       uint64
	Value       []byte // in base64, or null
	Session     string
	CreateIndex uint64
	ModifyIndex uint64
}

func (s *Server) getKey(w http.ResponseWriter, r *http.Request, key string) error {
	q := r.URL.Query()
	if q.Has("recurse") || q.Has("keys") {
		return errSemaphore
	}
	if err := checkKey(key); err != nil {
		return err
	}
	read := api.LockRead{Namespace: s.cfg.Namespace, Lock: key}
	if err := parseBlockingQuery(q, &read); err != nil {
		return err
	}
	// api.Lock believes in its lock while a read of its monitor is open. The first is consistent, and the others block.
	read.IsUrgent = read.Wait > 0 || q.Has("consistent")
	view, err := s.readLock(w, r, read)
	if err != nil {
		return err
	}
	writeQueryHeaders(w, consulIndex(view))
	if len(view.Holders) == 0 {
		w.WriteHeader(http.StatusNotFound)
		return nil
	}
	holder := view.Holders[0]
	m := holderMetadata(s.cfg.Namespace, callerScope(r), holder)
	if holder.IsFenced {
		// api.Lock takes a key that shows its own session for acquired, without sending an acquire. The
		// session may have released the key after the backup, and another client may still rely on it (R26).
		m.session = lease.IDFromBytes(holder.Lease).String()
	}
	if q.Has("raw") {
		w.Header().Set("Content-Type", "text/plain")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Write(m.value)
		return nil
	}
	return replyJSON(w, []keyEntry{{
		LockIndex: holder.Token, Key: key, Flags: m.flags, Value: m.value, Session: m.session,
		CreateIndex: holder.Token, ModifyIndex: consulIndex(view),
	}})
}

// consulIndex returns the index of a lock for Consul's clients. For them, 0 means that they
// do not know the index, so a lock that was never used has the index 1.
func consulIndex(view *leasepb.LockView) uint64 { return view.Index + 1 }

func writeQueryHeaders(w http.ResponseWriter, index uint64) {
	h := w.Header()
	h.Set("X-Consul-Index", strconv.FormatUint(index, 10))
	h.Set("X-Consul-KnownLeader", "true")
	h.Set("X-Consul-LastContact", "0")
}

// deleteKey replies with true for a key that no session holds: such a key does not exist.
func (s *Server) deleteKey(w http.ResponseWriter, r *http.Request, key string) error {
	q := r.URL.Query()
	if q.Has("recurse") {
		return errSemaphore
	}
	if err := checkKey(key); err != nil {
		return err
	}
	view, err := s.readLock(w, r, api.LockRead{Namespace: s.cfg.Namespace, Lock: key})
	switch {
	case err != nil:
		return err
	case len(view.Holders) == 0:
		return replyJSON(w, true)
	case q.Has("cas"):
		return replyJSON(w, false)
	}
	return errKeyHeld
}

// The metadata of a lock that a session holds. A value that is plain text is stored as
// such, so that the users of the REST API can read it.
const (
	flagsMetadata       = "flags"
	sessionMetadata     = "session"
	textValueMetadata   = "value"
	binaryValueMetadata = "value_base64"
)

// maxValueBytes keeps the metadata of a lock within the 4 KiB of the REST API, also if the
// value is stored in base64.
const maxValueBytes = 3000

var errValueTooLong = &requestError{http.StatusRequestEntityTooLarge, "the value of a key must be at most " + strconv.Itoa(maxValueBytes) + " bytes long: lockd stores it with the lock"}

const (
	// lockFlags marks the keys of api.Lock. That client refuses a key with other flags.
	lockFlags uint64 = 0x2ddccbc058a50c18
	// semaphoreFlags marks the keys of api.Semaphore.
	semaphoreFlags uint64 = 0xe0f69a2baa414de0
)

// keyMetadata is stored with the lock of a key, and shown to every reader of the key.
type keyMetadata struct {
	session string
	flags   uint64
	value   []byte
}

// pairs returns the metadata in order of key, as the state machine expects it.
func (m keyMetadata) pairs() []*leasepb.MetadataPair {
	stored := []*leasepb.MetadataPair{
		{Key: flagsMetadata, Value: strconv.FormatUint(m.flags, 10)},
		{Key: sessionMetadata, Value: m.session},
	}
	switch {
	case len(m.value) == 0:
	case isPlainText(string(m.value)):
		stored = append(stored, &leasepb.MetadataPair{Key: textValueMetadata, Value: string(m.value)})
	default:
		stored = append(stored, &leasepb.MetadataPair{Key: binaryValueMetadata, Value: base64.StdEncoding.EncodeToString(m.value)})
	}
	return stored
}

// holderMetadata returns the metadata of a lock's holder. A client of the REST API may hold
// the lock: its key has the flags of api.Lock, so that other programs wait for it, and the
// id of the lease in place of a session. So has the session of another caller.
func holderMetadata(namespace, caller string, holder *leasepb.Holder) keyMetadata {
	id := lease.IDFromBytes(holder.Lease)
	m := keyMetadata{session: id.String(), flags: lockFlags}
	for _, pair := range holder.Metadata {
		switch pair.Key {
		case flagsMetadata:
			if flags, err := strconv.ParseUint(pair.Value, 10, 64); err == nil {
				m.flags = flags
			}
		case sessionMetadata:
			if sessionLeaseID(namespace, caller, pair.Value) == id {
				m.session = pair.Value
			}
		case textValueMetadata:
			m.value = []byte(pair.Value)
		case binaryValueMetadata:
			m.value, _ = base64.StdEncoding.DecodeString(pair.Value) // of the REST API, if it is no base64
		}
	}
	return m
}

func isPlainText(text string) bool {
	return utf8.ValidString(text) && !strings.ContainsFunc(text, unicode.IsControl)
}
