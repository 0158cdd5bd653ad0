package manual

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// hangLimit only ends a command that hangs.
const hangLimit = 3 * time.Minute

// Shell is one bash with "set -e -o pipefail", like a reader's terminal: variables, the working directory and
// background jobs last from one block to the next. The end of the test kills its process group.
type Shell struct {
	// Dir is the first working directory, which starts empty.
	Dir string
	// Rewrite, if set, adapts the text of each block to the test, such as by replacing addresses.
	Rewrite func(string) string

	t        testing.TB
	input    io.Writer
	finished *os.File // the shell writes a line to it after each script
	lines    *bufio.Reader
	files    string // the directory of the scripts and their output
	count    int
}

// NewShell starts a shell. It has the environment of the test without LOCKD_ variables, and then env. The program at
// lockd is both "lockd" and "./lockd".
func NewShell(t testing.TB, lockd string, env ...string) *Shell {
	t.Helper()
	s := &Shell{Dir: t.TempDir(), t: t, files: t.TempDir()}
	s.require(os.Symlink(lockd, filepath.Join(s.Dir, "lockd")))
	s.require(os.Symlink(lockd, filepath.Join(s.files, "lockd")))

	cmd := exec.Command("bash", "-e", "-o", "pipefail", "-s")
	cmd.Dir = s.Dir
	for _, variable := range os.Environ() {
		if !strings.HasPrefix(variable, "LOCKD_") {
			cmd.Env = append(cmd.Env, variable)
		}
	}
	cmd.Env = append(append(cmd.Env, "PATH="+s.files+":"+os.Getenv("PATH")), env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	finished, report, err := os.Pipe()
	s.require(err)
	defer report.Close()
	s.finished, s.lines, cmd.Stdout = finished, bufio.NewReader(finished), report
	s.input, err = cmd.StdinPipe()
	s.require(err)
	s.require(cmd.Start())
	t.Cleanup(func() { s.stop(cmd) })
	return s
}

func (s *Shell) require(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// stop kills the shell and its jobs. It returns when they are gone, so that none writes to a directory that the test
// is removing.
func (s *Shell) stop(cmd *exec.Cmd) {
	defer s.finished.Close()
	if err := syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL); err != nil && !errors.Is(err, syscall.ESRCH) {
		s.t.Error(err)
	}
	var exit *exec.ExitError
	if err := cmd.Wait(); err != nil && !errors.As(err, &exit) {
		s.t.Error(err)
	}
	// A job that nobody reaps stays in the group, but writes no more. So the limit is no failure.
	for range 200 {
		if syscall.Kill(-cmd.Process.Pid, 0) != nil {
			break
		}
		time.Sleep(10 * time.Millisecond)
	}
	if s.t.Failed() {
		for i := 1; i <= s.count; i++ { // background jobs have written more since Script returned
			s.t.Logf("$ %s\n%s%s", s.read(i, "sh"), s.read(i, "out"), s.read(i, "err"))
		}
	}
}

func (s *Shell) path(number int, suffix string) string {
	return filepath.Join(s.files, fmt.Sprintf("%d.%s", number, suffix))
}

func (s *Shell) read(number int, suffix string) string {
	text, err := os.ReadFile(s.path(number, suffix))
	if err != nil {
		s.t.Error(err)
	}
	return string(text)
}

// Script runs commands as they are, and returns their standard output and standard error. The test ends if one fails.
func (s *Shell) Script(commands string) (stdout, stderr string) {
	s.t.Helper()
	s.count++
	script, out, errs := s.path(s.count, "sh"), s.path(s.count, "out"), s.path(s.count, "err")
	s.require(os.WriteFile(script, []byte(commands), 0o600))
	_, err := fmt.Fprintf(s.input, "source '%s' </dev/null >'%s' 2>'%s'; echo\n", script, out, errs)
	s.require(err)
	s.require(s.finished.SetReadDeadline(time.Now().Add(hangLimit)))
	if _, err := s.lines.ReadString('\n'); errors.Is(err, io.EOF) {
		s.t.Fatalf("a command failed:\n%s", commands)
	} else if err != nil {
		s.t.Fatalf("the commands did not finish: %v\n%s", err, commands)
	}
	return s.read(s.count, "out"), s.read(s.count, "err")
}

// Run runs shell blocks in order, and returns their standard output. In a console block, each command must print what
// the page shows below it, apart from values that differ in each run.
func (s *Shell) Run(blocks ...*Block) string {
	s.t.Helper()
	var all strings.Builder
	for _, b := range blocks {
		if !b.IsShell() {
			s.t.Fatalf("%s:%d is a %q block, not commands", b.Page, b.Line, b.Language)
		}
		text := b.Text()
		if s.Rewrite != nil {
			text = s.Rewrite(text)
		}
		if b.Language != "console" {
			stdout, _ := s.Script(text)
			all.WriteString(stdout)
			continue
		}
		steps := ConsoleSteps(text)
		if len(steps) == 0 {
			s.t.Fatalf("%s:%d has no line that begins with \"$ \"", b.Page, b.Line)
		}
		for _, step := range steps {
			stdout, stderr := s.Script(step.Command)
			all.WriteString(stdout)
			for _, difference := range Differences(step.Output, stderr+stdout) {
				s.t.Errorf("%s:%d: %s%s", b.Page, b.Line, step.Command, difference)
			}
		}
	}
	return all.String()
}
