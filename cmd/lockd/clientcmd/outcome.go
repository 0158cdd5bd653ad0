package clientcmd

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"strconv"
	"strings"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/internal/supervisor"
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

// unlockWithOutcome releases l, whose locks have these names, and reports the outcome. A success, and the end of a
// minimum hold, both need proof that no lock was lost.
func unlockWithOutcome(
	ctx context.Context, c *client.Client, l *client.Lock, names []string, ended outcome, o client.UnlockOptions,
) error {
	var checkErr error
	if ended.Status == 0 || o.EndHold {
		began := time.Now()
		checkErr = checkLocksThroughOutage(ctx, c, l, names, o.MaxOutage)
		o.MaxOutage -= time.Since(began)
	}
	if ended.Status == 0 {
		ended = outcomeOfCheck(checkErr)
	}
	o.ExitStatus, o.Reason, o.EndHold = &ended.Status, ended.Reason, o.EndHold && checkErr == nil
	return l.UnlockWith(ctx, o)
}

// outcomeOfCheck returns the outcome of work that has ended well, given the result of checkLocks.
func outcomeOfCheck(err error) outcome {
	if errors.Is(err, client.ErrLost) {
		return afterLoss(outcome{})
	}
	if err != nil {
		return outcome{Status: supervisor.StatusExpired, Reason: "ended well, but a lock may have been lost"}
	}
	return outcome{}
}

// checkLocksThroughOutage retries checkLocks while no node serves it, until maxOutage is over or ctx is cancelled. It
// leaves half of the locks' time for the release.
func checkLocksThroughOutage(
	ctx context.Context, c *client.Client, l *client.Lock, names []string, maxOutage time.Duration,
) error {
	ctx, cancel := context.WithTimeout(ctx, min(maxOutage, l.Remaining()/2))
	defer cancel()
	for {
		err := checkLocks(c, l, names)
		if err == nil || errors.Is(err, client.ErrLost) || !isRetryable(err) {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(lossCheckPause):
		}
	}
}

const lossCheckPause = time.Second

// lossCheckTimeout bounds the time by which checkLocks delays a release. It outlasts an election.
const lossCheckTimeout = 5 * time.Second

// checkLocks returns nil if l still has all its locks, and client.ErrLost if it certainly does not. It asks the cluster
// about several locks: one of them may have been taken away since the last keepalive, and the release would reveal that
// only after it has recorded a success for the others.
func checkLocks(c *client.Client, l *client.Lock, names []string) error {
	remaining := l.Remaining()
	if remaining <= 0 {
		return client.ErrLost
	}
	if len(names) == 1 {
		return nil
	}
	check := api.MultilockKeepaliveRequest{Lease: l.Lease()}
	for i, token := range l.Tokens() {
		name, _ := client.ParseName(names[i]) // it was checked
		check.Locks = append(check.Locks, api.LockToken{LockName: name, Token: token})
	}
	ctx, cancel := context.WithTimeout(context.Background(), min(lossCheckTimeout, remaining/2))
	defer cancel()
	return c.Do(ctx, client.Request{Method: http.MethodPost, Path: "/v1/multilock/keepalive", Body: check}, nil)
}

// sendRelease sends a release with an outcome, unless that is nil. If that may be why it is refused, as by an older
// node, it is sent again without the outcome. send must use the same key for both.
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
