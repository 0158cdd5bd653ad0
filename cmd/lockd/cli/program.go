// Package cli runs the commands of lockd and prints their errors.
package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"lockd/internal/platform"
	"lockd/internal/redact"
)

// RunFunc runs a command.
type RunFunc func(context.Context, *Call) error

// Call is the command line of a command.
type Call struct {
	Flags          *pflag.FlagSet
	Args           []string // without the flags
	Words          []string // the whole line as it was typed, without the program
	Stdout, Stderr io.Writer
}

// wordsKey carries Call.Words in a context, because cobra does not pass them on.
type wordsKey struct{}

// NewCommand returns a command. bind defines its flags, and returns the function that runs it when
// they are set.
func NewCommand(use, summary string, args cobra.PositionalArgs, bind func(*pflag.FlagSet) RunFunc) *cobra.Command {
	c := &cobra.Command{Use: use, Short: summary, Args: args, DisableFlagsInUseLine: true}
	c.Flags().SortFlags, c.PersistentFlags().SortFlags = false, false
	run := bind(c.Flags())
	c.RunE = func(_ *cobra.Command, args []string) error {
		if err := checkZeros(c.Flags()); err != nil {
			return err
		}
		words, _ := c.Context().Value(wordsKey{}).([]string)
		return run(c.Context(), &Call{c.Flags(), args, words, c.OutOrStdout(), c.ErrOrStderr()})
	}
	return c
}

// The exit statuses of the process.
const (
	ExitOK = iota
	ExitFailed
	ExitUsage // an error in the arguments, the environment or the configuration file
)

// UsageError is an error in the command line or the configuration. Its text says how to
// correct it.
type UsageError struct{ Err error }

func (e UsageError) Error() string { return e.Err.Error() }

func (e UsageError) Unwrap() error { return e.Err }

// Usagef returns a UsageError.
func Usagef(format string, args ...any) error { return UsageError{fmt.Errorf(format, args...)} }

// StatusError ends the process with a status of its own, and without a message if Err is nil.
type StatusError struct {
	Status int
	Err    error
}

func (e StatusError) Error() string { return e.Err.Error() }

func (e StatusError) Unwrap() error { return e.Err }

// UsageStatus is the annotation with the exit status of a command after a UsageError, if that is not ExitUsage.
const UsageStatus = "usage-status"

// privateUmask makes all files of the process private to its user. The stored data
// contains the key that proves the ownership of leases.
const privateUmask = 0o077

// repeatedSignalWindow is the time after a signal to stop in which further ones are ignored. GNU timeout sends each
// signal twice, to its child and to its process group, and the second must not cut the cleanup short.
const repeatedSignalWindow = time.Second

// KeepsProcess is the annotation of a command whose child inherits the umask and the signals, so that Main must leave
// both alone.
const KeepsProcess = "keeps-process"

// Main is Run for the whole process. The line must begin with its command.
func Main(root *cobra.Command, args []string) int {
	keepsProcess := slices.ContainsFunc(root.Commands(), func(cmd *cobra.Command) bool {
		return cmd.Name() == args[0] && cmd.Annotations[KeepsProcess] != ""
	})
	ctx := context.Background()
	if !keepsProcess {
		platform.SetUmask(privateUmask)
		var stop func()
		ctx, stop = signal.NotifyContext(ctx, syscall.SIGTERM, syscall.SIGINT)
		// After stop, another signal kills the process.
		context.AfterFunc(ctx, func() { time.AfterFunc(repeatedSignalWindow, stop) })
	}
	return Run(ctx, root, args, os.Stdout, os.Stderr)
}

// Run runs a command line, and returns the exit status.
func Run(ctx context.Context, root *cobra.Command, args []string, stdout, stderr io.Writer) int {
	started := false
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		started = true
		if err := checkLongDash(cmd.Flags()); err != nil {
			return UsageError{err}
		}
		return nil
	}
	root.SetFlagErrorFunc(ExplainFlagError)
	acceptLiteralsInTree(root)
	root.SetArgs(args)
	root.SetOut(stdout)
	root.SetErr(stderr)
	cmd, err := root.ExecuteContextC(context.WithValue(ctx, wordsKey{}, args))
	if err == nil {
		return ExitOK
	}
	if !started {
		err = UsageError{errors.Join(err, checkLongDash(cmd.Flags()))} // a long dash may be the cause
	}
	own, hasStatus := errors.AsType[StatusError](err)
	if !hasStatus || own.Err != nil {
		PrintError(stderr, cmd, err)
	}
	switch {
	case hasStatus:
		return own.Status
	case !errors.As(err, new(UsageError)):
		return ExitFailed
	case cmd.Annotations[UsageStatus] != "":
		status, _ := strconv.Atoi(cmd.Annotations[UsageStatus])
		return status
	}
	return ExitUsage
}

// PrintError prints the error of a command through a LogWriter, so that the process ends even if
// stderr is a blocked pipe.
func PrintError(stderr io.Writer, cmd *cobra.Command, err error) {
	w := NewLogWriter(stderr, nil, nil)
	defer w.Close()
	for line := range strings.Lines(err.Error()) {
		line = strings.TrimPrefix(line, "lockd: ") // of package client
		fmt.Fprintf(w, "%s: %s\n", cmd.CommandPath(), SanitizeText(redact.Secrets(line)))
	}
	if errors.As(err, new(UsageError)) {
		fmt.Fprintf(w, "usage: %s\n\"%s --help\" shows the commands and flags.\n", cmd.UseLine(), cmd.CommandPath())
	}
}

// ExplainFlagError returns the UsageError for an error of pflag.
func ExplainFlagError(cmd *cobra.Command, err error) error {
	unknown, ok := errors.AsType[*pflag.NotExistError](err)
	if !ok {
		return UsageError{err}
	}
	name, known := unknown.GetSpecifiedName(), FlagNames(cmd.Flags())
	if letters, _, _ := strings.Cut(unknown.GetSpecifiedShortnames(), "="); letters != "" {
		return Usagef("unknown flag -%s%s", name, DidYouMean(letters, "--", known))
	}
	hasOnlyMeta := slices.Contains(known, "meta") && !slices.Contains(known, "overdue-after")
	if (name == "overdue-after" || name == "overdue_after") && hasOnlyMeta {
		return Usagef("unknown flag --%s; for a run of a job, write --meta overdue_after=TIME; a freeze needs neither",
			name)
	}
	if name == "json" && cmd.Flags().Lookup("output") != nil {
		return Usagef("unknown flag --json; write --output json")
	}
	return Usagef("unknown flag --%s%s", name, DidYouMean(name, "--", known))
}

// NoArgs refuses arguments. If cmd has subcommands, an argument is a misspelt or misplaced one.
func NoArgs(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	if !cmd.HasSubCommands() {
		return fmt.Errorf("unexpected argument %q", args[0])
	}
	if paths := commandsNamed(cmd.Root(), args[0]); len(paths) > 0 {
		return fmt.Errorf("unknown command %s; there is %s", args[0], strings.Join(paths, ", and "))
	}
	var names []string
	for _, c := range cmd.Commands() {
		names = append(names, c.Name())
	}
	return fmt.Errorf("unknown command %s%s", args[0], DidYouMean(args[0], cmd.CommandPath()+" ", names))
}

// commandsNamed returns the paths of the commands with a name, at any depth below parent.
func commandsNamed(parent *cobra.Command, name string) (paths []string) {
	for _, c := range parent.Commands() {
		if c.Name() == name {
			paths = append(paths, c.CommandPath())
		}
		paths = append(paths, commandsNamed(c, name)...)
	}
	return paths
}

// NoArgsOrHelp checks the arguments of a command that has verbs. It takes "help" for --help. A verb of that name
// would not do: cobra lists it in the help even if it is hidden.
func NoArgsOrHelp(cmd *cobra.Command, args []string) error {
	if len(args) > 0 && args[0] == "help" {
		return pflag.ErrHelp
	}
	return NoArgs(cmd, args)
}

// OptionalArgOrHelp is NoArgsOrHelp for a command that may have one argument.
func OptionalArgOrHelp(cmd *cobra.Command, args []string) error {
	if len(args) > 0 && args[0] == "help" {
		return pflag.ErrHelp
	}
	return cobra.MaximumNArgs(1)(cmd, args)
}
