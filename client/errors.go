package client

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"lockd/api"
	"lockd/internal/longlease"
	"lockd/internal/redact"
)

// ErrHeld is returned when others hold a lock, or wait for it. The error of the
// call wraps it, and errors.As finds an *Error that names the holders.
var ErrHeld = errors.New("lockd: the lock is held")

// ErrLost tells that a lock could not be kept: it was not renewed in time, or was
// taken away. It is the cause of the lock's context then. Errors wrap it. So does the
// error of a wait that an operator has ended, in which errors.As finds an *Error with Forced.
var ErrLost = errors.New("lockd: the lock is lost")

// ErrSuperseded is returned when a newer request has taken the place of a Want with Supersede. Do not retry: that
// would supersede the newer one. The error of the call wraps it, and errors.As finds an *Error with SupersededBy.
var ErrSuperseded = errors.New("lockd: a newer request has superseded this one")

// Error is an answer other than success. The fields Code and Detail say what went
// wrong; an Error that is ErrHeld also has the Holders.
type Error struct{ api.Problem }

// newError returns the error of an answer. Without a Code, it comes from a proxy, or from
// something else that is not lockd.
func newError(status int, body []byte) *Error {
	e := &Error{}
	if err := json.Unmarshal(body, &e.Problem); err != nil || e.Code == "" {
		const most = 200
		text := hideLanes(redact.Secrets(string(body[:min(len(body), 2*most)]))) // a proxy may quote the request
		text = strings.Join(strings.Fields(text[:min(len(text), most)]), " ")
		e = &Error{api.Problem{Detail: fmt.Sprintf("%d %s: %s", status, http.StatusText(status), text)}}
	}
	e.Status = status
	return e
}

// newNoAnswerError returns the error of a request that no node has carried out or refused.
func newNoAnswerError(failures []error, mayBeDone bool) *Error {
	e := &Error{api.Problem{Status: http.StatusServiceUnavailable, Code: api.Unavailable, Detail: errors.Join(failures...).Error()}}
	if mayBeDone {
		e.Status, e.Code = http.StatusGatewayTimeout, api.OutcomeUnknown
	}
	return e
}

// newSupersededError returns the error of a call that a newer one of the same client has replaced.
func newSupersededError(owner string) *Error {
	return &Error{api.Problem{
		Status: http.StatusConflict, Code: api.Superseded, Detail: "superseded by a newer call of the same client",
		SupersededBy: &api.Successor{Owner: owner},
	}}
}

// newLongTTLError returns the refusal that a node would send, but with advice that a user of this package can follow.
func newLongTTLError(ttl time.Duration) *Error {
	return &Error{api.Problem{
		Status: http.StatusBadRequest, Code: "invalid_request", Field: "ttl",
		Detail: fmt.Sprintf("a TTL of %v is more than 24h: the client renews a lock for as long as it is held; "+
			`to hold one for days without a process, use "lockd acquire"`, ttl),
	}}
}

func (e *Error) Error() string {
	if e.Code == api.LockHeld {
		return e.describeHolders()
	}
	if by := e.SupersededBy; by != nil && by.Rank != 0 {
		return fmt.Sprintf("superseded by rank %d of %q", by.Rank, cmp.Or(by.Owner, by.LeaseID))
	}
	if by := e.SupersededBy; by != nil && cmp.Or(by.Owner, by.LeaseID) != "" {
		return fmt.Sprintf("superseded by %q", cmp.Or(by.Owner, by.LeaseID))
	}
	return cmp.Or(e.Detail, string(e.Code))
}

// describeHolders tells who has a lock that is not free, and how many wait for it.
func (e *Error) describeHolders() string {
	text := "others came first"
	switch {
	case len(e.Holders) > 0:
		text = longlease.HeldBy(time.Now(), e.Holders)
		if others := max(e.HoldersCount, len(e.Holders)) - 1; others > 0 {
			text += fmt.Sprintf(" and %d more", others)
		}
	case e.ClosedForMillis > 0:
		text = fmt.Sprintf("closed by a lock-delay for %v", time.Duration(e.ClosedForMillis)*time.Millisecond)
	}
	if e.QueueLength > 0 {
		text += fmt.Sprintf(", with %d in the queue", e.QueueLength)
	}
	return text
}

// Is makes errors.Is match ErrHeld, ErrLost and ErrSuperseded by the code.
func (e *Error) Is(target error) bool {
	switch target {
	case ErrHeld:
		return e.Code == api.LockHeld
	case ErrLost:
		return e.Code == api.LeaseNotFound || e.Code == api.NotHolder
	case ErrSuperseded:
		return e.Code == api.Superseded
	}
	return false
}

// isRetryable reports whether the same request may succeed later or at another
// node. An error that is no *Error is a lost connection.
func isRetryable(err error) bool {
	e, ok := errors.AsType[*Error](err)
	if !ok {
		return !errors.Is(err, http.ErrSchemeMismatch) && !errors.Is(err, errNotSendable)
	}
	if e.Code == "" && (e.Status == http.StatusRequestTimeout || e.Status == http.StatusTooManyRequests) {
		return true // from a proxy
	}
	if e.Quota.IsPerNode() || isStaleToken(err) {
		return true
	}
	return e.Status >= http.StatusInternalServerError && e.Status != http.StatusNotImplemented
}

// codeOf returns the code of the answer that caused an error, "" if there is none.
func codeOf(err error) api.ProblemCode {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Code
	}
	return ""
}

// isForcedEnd reports whether an operator has ended a wait.
func isForcedEnd(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Forced
}
