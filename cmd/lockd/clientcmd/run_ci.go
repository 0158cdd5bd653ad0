package clientcmd

import (
	"context"
	"errors"
	"os"
	"sync"
	"time"

	"lockd/cmd/lockd/supervisor"
)

// To cancel a job, GitHub's runner sends SIGINT to the step's shell, and SIGTERM 7.5 seconds later. The shell passes
// neither on, so a lockd run below it would stay in the queue, and start the deployment of a cancelled job. The second
// signal kills the shell, which lockd run can see. The first leaves no trace, so only exec in the step closes the gap.

var errStepCancelled = errors.New("the CI job's shell was killed during the wait, so the command is not started")

const (
	callerInterval = 100 * time.Millisecond
	// execWarningDelay spares the runs that do not have to wait.
	execWarningDelay = time.Second
)

// acquireUnlessCancelled calls acquire in the supervisor. In a CI job, it gives up if a shell that waits for the
// watchdog is killed. Elsewhere a run outlives its caller, as flock(1) does. The caller must release the locks even if
// there is an error.
func acquireUnlessCancelled(
	ctx context.Context, report func(string), acquire func(context.Context) (*heldLocks, error),
) (*heldLocks, error) {
	if os.Getenv("CI") != "true" {
		return acquire(ctx)
	}
	callers := supervisor.CallersOf(os.Getppid())
	callers.Update()
	ctx, cancel := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		defer cancel()
		watchCallers(ctx, callers, report)
	})
	held, err := acquire(ctx)
	cancel()
	watcher.Wait()
	if callers.WereKilled() {
		return held, errStepCancelled
	}
	return held, err
}

// watchCallers returns when a caller was killed, or ctx is done.
func watchCallers(ctx context.Context, callers *supervisor.Callers, report func(string)) {
	warning := time.After(execWarningDelay)
	for !callers.WereKilled() {
		select {
		case <-ctx.Done():
			return
		case <-time.After(callerInterval):
			callers.Update()
		case <-warning:
			if callers.MayHideSignals() && os.Getenv("GITHUB_ACTIONS") == "true" {
				report(`warning: if the job is cancelled, its shell hides that for some seconds, in which the ` +
					`command can still start; write "exec lockd run"`)
			}
		}
	}
}
