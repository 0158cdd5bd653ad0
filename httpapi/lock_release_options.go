package httpapi

import (
	"encoding/json/jsontext"
	"math"
	"net/http"
	"strings"
	"unicode"

	"lockd/internal/literal"
	"lockd/internal/redact"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// releaseOptions are what both release routes take besides the locks. Each may be in the body or in the query, so that
// a grant can go back unchanged.
type releaseOptions struct {
	LockDelay  *releaseDelay `json:"lock_delay"`
	ExitStatus *exitStatus   `json:"exit_status"`
	Reason     *reportText   `json:"reason"`
}

// reporter is a request with releaseOptions.
type reporter interface{ ending() *leasepb.Ending }

var _ = []reporter{(*releaseRequest)(nil), (*multilockReleaseRequest)(nil), (*grantToRelease)(nil)}

var releaseParams = []string{"lock_delay", "exit_status", "reason"}

// addQuery adds the options in the query to those of the body.
func (o *releaseOptions) addQuery(r *http.Request) error {
	if r.URL.RawQuery == "" {
		return nil
	}
	q := queryOf(r)
	if q.Has("lock_delay") {
		delay, err := parseDuration("lock_delay", q.Get("lock_delay"), 0, maxReleaseDelay)
		q.note(err)
		q.note(setOnce("lock_delay", &o.LockDelay, releaseDelay(delay)))
	}
	if q.Has("exit_status") {
		q.note(setOnce("exit_status", &o.ExitStatus, repairExitStatus(q.Get("exit_status"))))
	}
	if q.Has("reason") {
		q.note(setOnce("reason", &o.Reason, repairReport(q.Get("reason"))))
	}
	return q.err
}

func setOnce[T comparable](name string, option **T, value T) error {
	if *option != nil && **option != value {
		return invalidField(name, "has different values in the body and in the query")
	}
	*option = &value
	return nil
}

func (o *releaseOptions) lockDelayMs() int64 {
	if o.LockDelay == nil {
		return 0
	}
	return roundUpToMillis(*o.LockDelay)
}

// ending returns the holder's report, or nil if there is none. Any lock-delay, even of 0, replaces a minimum hold.
func (o *releaseOptions) ending() *leasepb.Ending {
	if o.ExitStatus == nil && o.Reason == nil && o.LockDelay == nil {
		return nil
	}
	e := &leasepb.Ending{EndsHold: o.LockDelay != nil}
	if o.ExitStatus != nil {
		e.ExitStatus = new(uint32(*o.ExitStatus))
	}
	if o.Reason != nil {
		e.Reason = string(*o.Reason)
	}
	return e
}

// exitStatus is a number from 0 to 255.
type exitStatus uint8

// UnmarshalJSONFrom implements json.UnmarshalerFrom.
func (status *exitStatus) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	return decodeNumber(status, d)
}

func (status *exitStatus) parse(digits jsontext.Value) error {
	if digits.Kind() == '"' {
		digits = unquote(digits)
	}
	*status = repairExitStatus(string(digits))
	return nil
}

// repairExitStatus returns 255 for anything but a number from 0 to 255, as the clients do. Python reports a killed
// child as -9, system(3) returns 256 for status 1, and a script's variable can be empty. None of these may pass for a
// success, and a refusal would leave the lock held.
func repairExitStatus(text string) exitStatus {
	status, ok := literal.ParseWhole(strings.TrimSpace(text))
	if !ok || status > math.MaxUint8 {
		return math.MaxUint8
	}
	return exitStatus(status)
}

// reportText is the reason in a holder's report. It is often the last line of a job's output, which nobody has checked.
// A refusal would leave the lock held, so the text is repaired instead.
type reportText string

func (t *reportText) UnmarshalText(text []byte) error {
	*t = repairReport(string(text))
	return nil
}

// repairReport returns one short line of UTF-8. It has no secrets, because everybody who may read the lock sees it.
func repairReport(text string) reportText {
	const ellipsis, searchedBytes = "…", 16 * lease.MaxReportReasonBytes
	text = strings.TrimSpace(text)
	text = strings.ToValidUTF8(text[:min(len(text), searchedBytes)], "\ufffd")
	text = redact.Secrets(strings.Join(strings.FieldsFunc(text, unicode.IsControl), " "))
	if len(text) > lease.MaxReportReasonBytes {
		text = strings.ToValidUTF8(text[:lease.MaxReportReasonBytes-len(ellipsis)], "") + ellipsis
	}
	return reportText(text)
}
