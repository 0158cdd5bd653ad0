package client

import (
	"errors"
	"math"
	"net/http"
	"strings"
)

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

// mayBeRefusedReport reports whether a release might succeed without its report. A proxy's filter may object
// to the reason.
func mayBeRefusedReport(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && !isRetryable(err) && (e.Status == http.StatusBadRequest || e.Code == "")
}
