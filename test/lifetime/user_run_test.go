package lifetime

import (
	"context"
	"errors"
	"os/exec"
	"slices"
	"strings"
	"syscall"
)

// runUser takes locks with lockd run. Its command believes that it holds them for as long as it lives.
func (w *world) runUser(r route) user {
	flags := []string{
		"run", "--addr", strings.Join(r.addrs, ","), "--owner", "run/" + r.name, "--wait", lockWait.String(),
		"--ttl", ttl.String(),
		"--grace", (ttl / 2).String(), // the longest, which leaves most room for a late SIGTERM
	}
	command := []string{"--", "sh", "-c", `echo "$LOCKD_FENCING_TOKEN" && exec cat`}
	return user{runKind, r.name, func(ctx context.Context, locks []string) (grant, error) {
		cmd := exec.CommandContext(ctx, w.cluster.binary, slices.Concat(flags, locks, command)...)
		cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
		cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // it must not take the terminal of the test
		cmd.Stderr = w.log.Writer()
		stdin, err := cmd.StdinPipe()
		if err != nil {
			return grant{}, err
		}
		stdout, err := cmd.StdoutPipe()
		if err != nil {
			return grant{}, err
		}
		if err := cmd.Start(); err != nil {
			return grant{}, err
		}
		return echoGrant(stdin, stdout, func() error { return errors.Join(stdin.Close(), cmd.Wait()) })
	}}
}
