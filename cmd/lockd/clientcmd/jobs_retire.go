package clientcmd

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/cmdline"
	"lockd/internal/scheduled"
)

const retireHelp = `Stop monitoring a job that you no longer run, so that its alerts clear. Its history stays, and no
success is recorded.

First remove the job from its schedule. Otherwise its next run with --every or --overdue-after (the
metadata overdue_after) turns the monitoring on again.

This command holds the job's lock for a moment, with the metadata overdue_after=never. A run that
starts just then is refused, which lockd run and the libraries' job calls report. So if the job
stays scheduled, do not use this command, but give the job itself --overdue-after never.

The exit status is 0 if the job is not monitored afterwards. It is 75 if the job's lock is held, or
not available yet, as during the --hold of the last run. It is 1 if there is no such job, or if
lockd cannot confirm that the monitoring has stopped.`

const (
	// retireTTL bounds for how long runs are kept out if the command is killed.
	retireTTL   = 10 * time.Second
	retirePause = time.Second
)

// retire is lockd jobs retire. Any name can be locked with any metadata, even in a cluster that ignores it, so only the
// list of jobs shows whether there was a job, and whether it is retired.
func (c *jobsCall) retire(ctx context.Context) error {
	name, err := client.ParseName(c.Args[0])
	if err != nil {
		return cli.UsageError{Err: err}
	}
	if c.wait.Duration < 0 {
		return cli.Usagef("--wait %v is less than 0", c.wait.Duration)
	}
	shownName := cli.SanitizeText(fullName(name))
	isNeeded, err := c.needsRetirement(ctx, name)
	if err != nil {
		return err
	}
	if !isNeeded {
		fmt.Fprintf(c.Stdout, "%s is not monitored, so nothing has changed\n", shownName)
		return nil
	}
	l, err := c.lockForRetirement(ctx, fullName(name))
	if err != nil {
		return err
	}
	if err := l.Unlock(); err != nil { // an expiry retires the job too
		cmdline.Warnf(c.Stderr, "%s", cli.SanitizeText(err.Error()))
	}
	job, err := c.readJob(ctx, name)
	if err != nil {
		return fmt.Errorf("it is unknown whether %s is retired: %w", shownName, err)
	}
	if job != nil && job.Monitored {
		return fmt.Errorf("%s is still monitored; check that no run sends overdue_after, and try again", shownName)
	}
	fmt.Fprintf(c.Stdout, "%s is retired, until a run sends overdue_after again\n", shownName)
	return nil
}

// needsRetirement reports whether a job is monitored, or will be when its current run ends. It fails if there is no
// such job.
func (c *call) needsRetirement(ctx context.Context, name api.LockName) (bool, error) {
	// The holders are read first. Otherwise a run that ends between the two reads would be in neither.
	var l api.LockState
	if _, err := c.Ask(ctx, client.Request{Lock: name}, &l); err != nil {
		return false, err
	}
	job, err := c.readJob(ctx, name)
	if err != nil {
		return false, err
	}
	if slices.ContainsFunc(l.Holders, func(h api.Holder) bool { return monitoringOf(h.Metadata).Monitors() }) {
		return true, nil
	}
	if job == nil {
		return false, fmt.Errorf(`no job %q is known; "lockd jobs" lists the names`, fullName(name))
	}
	return job.Monitored, nil
}

// readJob returns nil if the cluster knows no such job.
func (c *call) readJob(ctx context.Context, name api.LockName) (*api.Job, error) {
	found, err := c.readJobs(ctx, url.Values{"namespace": {name.Namespace}, "lock": {name.Lock}})
	if err != nil || len(found.Jobs) == 0 {
		return nil, err
	}
	return &found.Jobs[0], nil
}

// lockForRetirement retries instead of queueing. In the queue, it would keep new runs from a shared lock or a semaphore
// for the whole wait, and they would take the other holders for the cause.
func (c *jobsCall) lockForRetirement(ctx context.Context, name string) (*client.Lock, error) {
	options := client.Options{
		TTL: retireTTL, Owner: userAndHost() + scheduled.RetireActivity,
		Metadata: map[string]string{api.MetadataOverdueAfter: api.OverdueNever},
	}
	deadline := time.Now().Add(c.wait.Duration)
	for isFirst := true; ; isFirst = false {
		options.MaxOutage = max(time.Until(deadline), 0)
		l, err := c.Client.TryLockWith(ctx, options, client.Exclusive(name))
		refusal, isProblem := errors.AsType[*client.Error](err)
		if !isProblem || refusal.Code != api.LockHeld && refusal.Code != api.ModeConflict {
			return l, err
		}
		left := time.Until(deadline)
		if left <= 0 {
			err := fmt.Errorf("%s is not retired: %w; try again %s, or wait with -w", name, refusal, whenFree(refusal))
			return nil, cli.StatusError{Status: exitHeld, Err: err}
		}
		if isFirst {
			fmt.Fprintln(c.Stderr, cli.SanitizeText(fmt.Sprintf("lockd jobs retire: waiting for %s: %v", name, refusal)))
		}
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("stopped, so %s is not retired", name)
		case <-time.After(min(left, retirePause)):
		}
	}
}

func whenFree(refusal *client.Error) string {
	if len(refusal.Holders) > 0 || refusal.ClosedForMillis <= 0 {
		return "when that run and its hold are over"
	}
	closedFor := time.Duration(refusal.ClosedForMillis) * time.Millisecond
	return "after " + formatLocalTime(api.Time{Time: time.Now().Add(closedFor)})
}
