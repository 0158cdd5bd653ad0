package client

import (
	"context"
	"errors"
	"math"
	"net/http"
	"strings"
)

// UnlockWithStatus is Unlock with a report of how the work ended, which goes into the history of each lock. The status
// is that of a process: 0 is a success, and a number outside 0 to 255 becomes 255. The reason may be empty. It is cut
// to one line of 256 bytes of UTF-8, and everybody who may read the lock can see it.
//
// The report never prevents the release: if a node refuses it, the lock is released without it. Only the first call of
// Unlock or UnlockWithStatus counts, so a deferred Unlock may follow.
func (l *Lock) UnlockWithStatus(status int, reason string) error {
	l.unlockOnce.Do(func() { l.unlockErr = l.unlock(newReport(status, reason)) })
	return l.unlockErr
}

// report says how the work under a lock ended. The zero value says nothing.
type report struct {
	ExitStatus *int   `json:"exit_status,omitzero"`
	Reason     string `json:"reason,omitzero"`
}

// maxSentReasonBytes keeps a release within the limit for bodies. It is more than a node stores, because the node can
// hide only a secret that it sees whole.
const maxSentReasonBytes = 4 << 10

func newReport(status int, reason string) report {
	if status < 0 || status > math.MaxUint8 {
		status = math.MaxUint8
	}
	reason = strings.TrimSpace(reason)
	return report{&status, strings.ToValidUTF8(reason[:min(len(reason), maxSentReasonBytes)], "\ufffd")}
}

func (r report) isSet() bool { return r.ExitStatus != nil }

func (r report) isSuccess() bool { return r.isSet() && *r.ExitStatus == 0 }

// sendRelease sends a release, and sends it again without its report if that may be why it was refused. The key stays
// the same, because a newer node may have carried out the first request before an older one refused its retry.
func (c *Client) sendRelease(ctx context.Context, r Request, body releaseBody, answer any) error {
	first := r
	first.Body = body
	err := c.sendUntilAnswered(ctx, &first, answer)
	if !body.isSet() || !mayBeRefusedReport(err) {
		return err
	}
	body.report = report{}
	r.Body = body
	return c.sendUntilAnswered(ctx, &r, answer)
}

// mayBeRefusedReport reports whether a release might succeed without its report. An older node does not know the
// members, and a proxy's filter may object to the reason.
func mayBeRefusedReport(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && !isRetryable(err) && (e.Status == http.StatusBadRequest || e.Code == "")
}

// lacksReports reports whether a node has refused a release because it does not know reports.
func lacksReports(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Field == "exit_status"
}
