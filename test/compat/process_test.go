//go:build upgrade

package compat

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

// patience guards against hanging.
const patience = time.Minute

// process is a run of lockd. Its output goes to files, so that it can be read at any time.
type process struct {
	t      *testing.T
	cmd    *exec.Cmd
	output string // the path of the files without .out and .err
	exited chan struct{}
}

// startLockd starts a binary in a directory, where it writes NAME.out and NAME.err. Of the LOCKD_ variables it gets
// only those in env. It is killed at the end of the test.
func startLockd(t *testing.T, binary, dir, name string, env []string, args ...string) *process {
	t.Helper()
	p := &process{t: t, cmd: exec.Command(binary, args...), output: filepath.Join(dir, name)}
	p.exited = make(chan struct{})
	inherited := slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "LOCKD_") })
	p.cmd.Dir, p.cmd.Env = dir, append(inherited, env...)
	stdout, outErr := os.Create(p.output + ".out")
	stderr, errErr := os.Create(p.output + ".err")
	if err := errors.Join(outErr, errErr); err != nil {
		t.Fatal(err)
	}
	p.cmd.Stdout, p.cmd.Stderr = stdout, stderr
	if err := errors.Join(p.cmd.Start(), stdout.Close(), stderr.Close()); err != nil {
		t.Fatal(err)
	}
	go func() {
		_ = p.cmd.Wait() // cmd.ProcessState has the result
		close(p.exited)
	}()
	t.Cleanup(func() {
		p.signal(syscall.SIGKILL)
		<-p.exited
	})
	return p
}

func runLockd(t *testing.T, binary, dir string, env []string, args ...string) result {
	t.Helper()
	return startLockd(t, binary, dir, "command", env, args...).wait()
}

func (p *process) signal(s syscall.Signal) {
	if err := p.cmd.Process.Signal(s); err != nil && !errors.Is(err, os.ErrProcessDone) {
		p.t.Error(err)
	}
}

func (p *process) wait() result {
	select {
	case <-p.exited:
	case <-time.After(patience):
		p.t.Fatalf("%s does not exit:\n%s", p.cmd, readFile(p.t, p.output+".err"))
	}
	r := textResult(readFile(p.t, p.output+".out"))
	r.status, r.stderr = p.cmd.ProcessState.ExitCode(), readFile(p.t, p.output+".err")
	return r
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
