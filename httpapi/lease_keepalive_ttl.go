package httpapi

import (
	"bytes"
	"context"
	"encoding/json/jsontext"
	"errors"
	"regexp"
	"time"

	"lockd/api"
	"lockd/internal/literal"
	"lockd/lease"
)

// keepaliveTTL is the ttl of a keepalive. It either becomes the lease's TTL, or may only repeat it.
type keepaliveTTL struct {
	duration time.Duration // 0 if none is given
	// ifDifferent is nil for a TTL that may change the lease's. Otherwise it is the refusal of one that would.
	ifDifferent error
}

var errLongTTLWithoutDays = invalidField("ttl",
	`is not the lease's current TTL; to change it, write a TTL above a day with the unit d, as in "14d"`)

// UnmarshalText implements encoding.TextUnmarshaler. Responses give a long TTL in seconds, so a client that sends its
// TTL back lacks the unit d, which is needed only to set one.
func (t *keepaliveTTL) UnmarshalText(text []byte) error {
	ttl, refusal := parseLeaseTTL(string(text))
	if refusal == nil {
		*t = keepaliveTTL{duration: ttl}
		return nil
	}
	ttl, err := literal.ParseDuration(string(text))
	if err != nil || !api.IsLongTTL(ttl) || ttl > api.MaxLongTTL {
		return refusal
	}
	*t = keepaliveTTL{duration: ttl, ifDifferent: errLongTTLWithoutDays}
	return nil
}

func (t keepaliveTTL) isChange() bool { return t.duration > 0 && t.ifDifferent == nil }

// returnedTTL is the ttl of a grant that is sent back. It never changes the TTL, or an old grant would undo a later
// change. So a keepalive must refuse an edited one, or its caller would rely on a TTL that the lease does not have.
type returnedTTL struct{ repeated keepaliveTTL }

var (
	errEditedGrantTTL = invalidField("ttl", `is not the lease's TTL, and a grant cannot change that; `+
		`send only {"lease":"ID.PROOF","ttl":"21d"}, or use "lockd keepalive --ttl"`)

	// writtenByProgram matches what writeDuration writes, and Go's form such as "5m0s". It may be older than the lease's
	// TTL.
	writtenByProgram = regexp.MustCompile(`^"([0-9]+h)?([0-9]+m)?[0-9.]+m?s"$`)
)

// UnmarshalJSONFrom implements json.UnmarshalerFrom. It accepts any value, because a release must not fail over it.
//
// Only a duration in the API's own syntax counts as an edit. A client's type for durations may send the TTL back as
// 300000, "PT5M" or 0, and a refusal would cost that holder its lock.
func (t *returnedTTL) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	value, err := d.ReadValue()
	if err != nil || value.Kind() != '"' || writtenByProgram.Match(value) {
		return err
	}
	if ttl, err := literal.ParseDuration(string(bytes.Trim(value, `"`))); err == nil && ttl != 0 {
		t.repeated = keepaliveTTL{duration: ttl, ifDifferent: errEditedGrantTTL}
	}
	return nil
}

// checkRepeatedTTL refuses a TTL that may only repeat the lease's, and does not. It precedes the renewal, because a
// refused request must have no effect.
func (s *Server) checkRepeatedTTL(ctx context.Context, id lease.ID, ttl keepaliveTTL) error {
	if ttl.ifDifferent == nil {
		return nil
	}
	view, err := s.service.ReadHomeLease(ctx, id)
	if errors.Is(err, lease.ErrLeaseNotFound) {
		return lease.ErrLeaseNotFound // as the renewal would
	}
	if err != nil {
		return err
	}
	if view.TtlMs != roundUpToMillis(ttl.duration) {
		return ttl.ifDifferent
	}
	return nil
}
