package clientcmd

import (
	"context"
	"io"

	"lockd/api"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/clientcmd/clustercmd"
	"lockd/cmd/lockd/cmdline"
)

// After a restore, a lock without a holder is not free: the cluster may lack its holder, and grants nothing until that
// must have stopped. The state of a lock does not show this pause, so the commands read it from the cluster's.

// readRestorePause returns nil if there is no pause. It warns if that is unknown.
func (c *call) readRestorePause(ctx context.Context) *api.Closure {
	ctx, cancel := context.WithTimeout(ctx, adviceTimeout)
	defer cancel()
	var cluster api.Cluster
	if err := c.Read(ctx, "/v1/cluster", &cluster); err != nil {
		cmdline.Warnf(c.Stderr, "cannot tell whether the cluster is closed after a restore: %v", err)
		return nil
	}
	for _, closure := range cluster.Closures {
		if closure.Group == 0 {
			return &closure
		}
	}
	return nil
}

// writeRestorePause writes nothing if pause is nil.
func writeRestorePause(out io.Writer, pause *api.Closure) {
	if pause != nil {
		clustercmd.WriteClosures(out, []api.Closure{*pause})
	}
}

// describePause completes a sentence such as "the lock is". pause must not be nil.
func describePause(pause *api.Closure) string {
	return "closed after a restore for " + cli.FormatMillis(pause.ClosedForMillis)
}

// lockSummaryDuring is lockSummary for a cluster that may be in the pause after a restore.
func lockSummaryDuring(pause *api.Closure, l *api.LockState) string {
	if pause != nil && !l.Held && pause.ClosedForMillis > l.ClosedForMillis {
		return describePause(pause)
	}
	return lockSummary(l)
}
