// Package clitest runs lockd's command lines for the tests in and below cmd/lockd.
//
// The commands that a package tests run in its test binary, where the race detector sees them: either in the test's
// process, or in a child that RunMainVariable turns into lockd. The tests of the clients' commands cannot import the
// rest of the program, so for any other command, such as serve, they start the real binary.
package clitest

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/clientcmd"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testenv"
)

// RunMainVariable makes the test binary behave as lockd if it is set, because lockd run needs processes of its own.
const RunMainVariable = "_LOCKD_TEST_RUN_MAIN"

// HangTimeout bounds waits for conditions that come about in any case.
const HangTimeout = time.Minute

// A Program returns the root command for a command line, and the words that cli.Run takes. It returns no command if it
// lacks the one that the line names.
type Program func(args []string) (root *cobra.Command, words []string)

// Clients is the Program with the commands of package clientcmd.
func Clients(args []string) (*cobra.Command, []string) {
	commands := clientcmd.Commands()
	isNamed := func(cmd *cobra.Command) bool { return len(args) > 0 && cmd.Name() == args[0] }
	if !slices.ContainsFunc(commands, isNamed) {
		return nil, args
	}
	root := &cobra.Command{Use: "lockd", SilenceErrors: true, SilenceUsage: true}
	root.AddCommand(commands...)
	return root, args
}

var program Program // set by Main

// Main is TestMain for a package that tests the commands of p.
func Main(m *testing.M, p Program) {
	program = p
	if os.Getenv(RunMainVariable) != "" {
		root, words := p(os.Args[1:])
		if root == nil {
			panic("the test binary lacks the command of: " + strings.Join(os.Args, " "))
		}
		os.Exit(cli.Main(root, words))
	}
	testenv.UnsetLockdVariables()
	err := errors.Join(
		// Most parallel tests wait for timers, so the number of cores is too low a default.
		flag.Set("test.parallel", "8"),
		// By default, the race detector keeps each process of lockd for a second before it exits.
		os.Setenv("GORACE", "atexit_sleep_ms=0 "+os.Getenv("GORACE")),
		// lockd run behaves differently in a CI job, which the tests may be part of.
		os.Unsetenv("CI"), os.Unsetenv("GITHUB_ACTIONS"))
	if err != nil {
		panic(err)
	}
	m.Run()
	if err := proc.RemoveBinary(); err != nil {
		panic(err)
	}
}

// Prepare returns a function that runs a command line, and returns its exit status. Cancelling the context stops the
// command as SIGTERM does. Unlike Prepare, the function may be called in any goroutine.
func Prepare(t *testing.T, args ...string) func(ctx context.Context, stdout, stderr io.Writer) int {
	t.Helper()
	if root, words := program(args); root != nil {
		return func(ctx context.Context, stdout, stderr io.Writer) int {
			return cli.Run(ctx, root, words, stdout, stderr)
		}
	}
	binary := proc.BuildBinary(t)
	return func(ctx context.Context, stdout, stderr io.Writer) int {
		cmd := exec.CommandContext(ctx, binary, args...)
		cmd.Stdout, cmd.Stderr = stdout, stderr
		cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
		if err := cmd.Run(); cmd.ProcessState == nil {
			t.Errorf("lockd %v: %v", args, err)
		}
		return cmd.ProcessState.ExitCode()
	}
}

// Run runs a command line, and returns its exit status and its output.
func Run(t *testing.T, args ...string) (status int, stdout, stderr string) {
	t.Helper()
	var out, errs bytes.Buffer
	status = Prepare(t, args...)(t.Context(), &out, &errs)
	return status, out.String(), errs.String()
}

// CancelOnWrite returns a writer that stops a command at its first message, because some commands retry for ever.
func CancelOnWrite(w io.Writer, cancel func()) io.Writer { return cancellingWriter{w, cancel} }

type cancellingWriter struct {
	io.Writer
	cancel func()
}

func (w cancellingWriter) Write(b []byte) (int, error) {
	defer w.cancel()
	return w.Writer.Write(b)
}
