package founding

import (
	"errors"
	"fmt"
	"time"
)

// A founder that needs a permission (R51) queries the other founders while it waits. This file decides, from their
// responses, whether they may create a cluster, or one of them may take a backup.

// QuietTime is how long after a member's last call its cluster counts as running. Members redial every second, but a
// DNS cache can send them to the former address of a pod for 30 s.
const QuietTime = 40 * time.Second

// Waiting is the state of a founder that has no cluster, and needs a permission to create one.
type Waiting struct {
	// Founders are the sorted names in the node's --cluster.
	Founders string
	// Permission is zero unless it lasts, by the node's own clock.
	Permission Permission
	// Caller describes the last member of a cluster that has called the node. It is empty if none has.
	Caller string
	// QuietFor is the time since that call, or else since the node's start.
	QuietFor time.Duration
}

// IsCalled reports whether a running cluster seems to count on the node.
func (w Waiting) IsCalled() bool { return w.Caller != "" && w.QuietFor < QuietTime }

// Report is the outcome of an Inquiry to one founder.
type Report struct {
	Name string
	Response
	Err error // why there is no response
}

// HasCluster reports whether the founder belongs to a cluster that its peer must join, or stay away from.
func (r Report) HasCluster() bool { return r.Err == nil && r.Standing != Unknown }

// checkWaiting returns an error unless the founder has responded that it waits, together with the same founders.
func (r Report) checkWaiting(founders string) error {
	switch {
	case r.Err != nil:
		return fmt.Errorf("%s does not respond, so it may have the data of a cluster: %w", r.Name, r.Err)
	case r.HasCluster():
		return fmt.Errorf("%s has the data of a cluster", r.Name)
	case r.Waiting == nil:
		return fmt.Errorf("%s does not wait for a cluster: it has data, other settings or an older version", r.Name)
	case r.Waiting.Founders != founders:
		return fmt.Errorf("--cluster names %s at %s, but %s here", r.Waiting.Founders, r.Name, founders)
	}
	return nil
}

// CheckCreation returns what keeps a founder, which has responded, from creating a cluster with these founders.
func (r Report) CheckCreation(founders string) error {
	switch err := r.checkWaiting(founders); {
	case err != nil:
		return err
	case r.Waiting.IsCalled():
		return fmt.Errorf("%s, a member of a running cluster, calls %s", r.Waiting.Caller, r.Name)
	case r.Waiting.Permission.Until.IsZero():
		return fmt.Errorf("create-until permits no cluster at %s", r.Name)
	}
	return nil
}

// NotQuietError means that a restore only has to wait, unless another member calls meanwhile.
type NotQuietError struct {
	Left   time.Duration
	Reason string
}

func (e *NotQuietError) Error() string { return e.Reason }

// CheckRestore returns an error unless one of the founders may take a backup. reports has one item for each of them.
// All must have been without a member's call for quietTime.
func CheckRestore(founders string, reports []Report, quietTime time.Duration) error {
	var obstacles []error
	var wait NotQuietError
	for _, r := range reports {
		if err := r.checkWaiting(founders); err != nil {
			obstacles = append(obstacles, err)
			continue
		}
		if p := r.Waiting.Permission; !p.Until.IsZero() {
			obstacles = append(obstacles, fmt.Errorf("create-until lets %s create an empty cluster until %s: remove "+
				"that setting, or wait until then", r.Name, p))
		}
		if left := quietTime - r.Waiting.QuietFor; left > wait.Left {
			wait = NotQuietError{Left: left, Reason: describeNoise(r)}
		}
	}
	if len(obstacles) == 0 && wait.Left > 0 {
		return &wait
	}
	return errors.Join(obstacles...)
}

func describeNoise(r Report) string {
	ago := r.Waiting.QuietFor.Round(time.Second)
	if r.Waiting.Caller == "" {
		return fmt.Sprintf("%s has listened for members of a running cluster for only %v", r.Name, ago)
	}
	return fmt.Sprintf("%s, a member of a running cluster, has called %s %v ago", r.Waiting.Caller, r.Name, ago)
}
