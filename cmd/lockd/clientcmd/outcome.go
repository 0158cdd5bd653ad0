package clientcmd

import (
	"errors"
	"fmt"
	"math"
	"net/http"
	"strconv"
	"strings"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/supervisor"
)

// outcome is how the work under some locks has ended, for their history.
type outcome = supervisor.Outcome

// parseOutcome reads an exit status that a script has passed. The outcome is valid even if there is an error, because
// a slip must neither keep the locks held nor pass for a success.
func parseOutcome(text string) (outcome, error) {
	status, err := strconv.Atoi(strings.TrimSpace(text))
	if err != nil || status < 0 || status > math.MaxUint8 {
		return outcome{Status: math.MaxUint8, Reason: "the exit status was not a number from 0 to 255"},
			fmt.Errorf("the exit status %.20q is not a number from 0 to 255, so 255 is reported", text)
	}
	return outcome{Status: status}, nil
}

// afterLoss returns the outcome of work that has lost one of its locks. That is never a success.
func afterLoss(o outcome) outcome {
	if o.Status != 0 {
		return o
	}
	return outcome{Status: supervisor.StatusExpired, Reason: "a lock was lost"}
}

// sendRelease sends a release with an outcome, unless that is nil. If that may be why it is refused, as by a proxy's
// filter, it is sent again without the outcome. send must use the same key for both.
func sendRelease(body api.ReleaseRequest, o *outcome, send func(api.ReleaseRequest) error) error {
	if o == nil {
		return send(body)
	}
	reported := body
	reported.ExitStatus, reported.Reason = &o.Status, o.Reason
	err := send(reported)
	refusal, isRefused := errors.AsType[*client.Error](err)
	if isRefused && (refusal.Status == http.StatusBadRequest || refusal.Code == "") { // no code: from a proxy
		return send(body)
	}
	return err
}

// statusText is a flag that accepts any text, for parseOutcome.
type statusText string

func (s *statusText) String() string { return string(*s) }
func (s *statusText) Type() string   { return "status" }

func (s *statusText) Set(text string) error {
	*s = statusText(text)
	return nil
}
