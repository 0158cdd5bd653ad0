package clientcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/pflag"

	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/internal/cmdline"
	"lockd/internal/supervisor"
)

// The exit statuses of lockd run besides that of the command, as in timeout(1).
const (
	exitAfterFailure = 1   // with --quiet, for a failure that would pass for a refusal
	exitHeld         = 75  // others have the lock; EX_TEMPFAIL of sysexits.h
	exitRunFailed    = 125 // lockd itself failed
	exitNotStarted   = 126 // the command cannot be executed
	exitNotFound     = 127
	exitBySignal     = supervisor.StatusSignaled // plus the number of the signal
)

// runOptions are the flags of lockd run.
type runOptions struct {
	lockOptions
	grace     time.Duration
	hold      time.Duration
	retryable bool
	maxTime   timeValue
	exclusive bool
	close     bool
	script    string // of -c
}

// runCommand is lockd run: it holds locks while a command runs.
func runCommand(f *pflag.FlagSet) cli.RunFunc {
	o := new(runOptions)
	o.lockOptions.bindFlags(f)
	f.DurationVar(&o.grace, "grace", 5*time.Second,
		"`time` between SIGTERM and SIGKILL, and for processes that the command leaves behind to finish before "+
			"SIGTERM; the default is capped at a quarter of --ttl")
	f.DurationVar(&o.hold, "hold", 0,
		"keep the lock for at least this `time` after the start, even if the command exits sooner; "+holdWaitHelp+
			"; also spelled --min-hold")
	f.BoolVar(&o.retryable, "retryable", false,
		"give up the rest of --hold if the command exits with an error by itself, so that any host may repeat it")
	f.BoolVarP(&o.isQuiet, "quiet", "q", false,
		"print nothing if the lock is held; if a run that failed keeps it closed, say so and exit with 1")
	f.Var(&o.maxTime, "max-time",
		"stop the command after this `time`, such as 2h, or in seconds; the wait for the lock does not count; "+
			"default: no limit")
	cli.RefuseZero(f, "max-time", "the command could not run; leave the flag out for no limit")
	o.bindFlockFlags(f)
	cmdline.RecordUses(f, "exclusive", "hold", "command")
	return o.run
}

// run runs a command line. The process that the user starts is the watchdog, which executes the
// same command line as the supervisor. On Windows, it is the supervisor itself.
func (o *runOptions) run(_ context.Context, line *cli.Call) error {
	names, command, err := o.splitArgs(line)
	if err != nil {
		return err
	}
	if err := cmp.Or(checkLimits(line, names), o.check(names, line.Flags)); err != nil {
		return err
	}
	var exit supervisor.Exit
	defer func() { exit.Raise() }() // after the last message
	// A message must neither block this process nor end it: it has to end the command.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	messages := cli.NewLogWriter(line.Stderr, nil, nil)
	defer messages.Close()
	report := func(text string) { fmt.Fprintf(messages, "lockd run: %s\n", cli.SanitizeText(text)) }
	s, err := supervisor.FromWatchdog()
	if err != nil {
		return cli.StatusError{Status: exitRunFailed, Err: err}
	}
	if s != nil {
		return o.supervise(s, names, command, report)
	}
	line.Stderr = messages
	warnOfSlips(line, names)                           // only here, or the supervisor would print the warnings again
	if _, err := resolveCommand(command); err != nil { // before the lock is taken
		return startError(err)
	}
	if s := supervisor.InProcess(); s != nil {
		return o.supervise(s, names, command, report)
	}
	separator := ", "
	if o.anyOne {
		separator = " or " // only the supervisor learns which one is granted
	}
	if exit, err = supervisor.Watch(strings.Join(names, separator), report); err != nil {
		return cli.StatusError{Status: exitRunFailed, Err: err}
	}
	return cli.StatusError{Status: exit.Status}
}

// resolveCommand returns the command for the user's words, without its environment and files.
func resolveCommand(words []string) (*exec.Cmd, error) {
	path, err := findCommand(words[0])
	if runtime.GOOS == "windows" && errors.Is(err, exec.ErrNotFound) {
		return nil, fmt.Errorf("%w; a command of the shell needs the shell, as in: -- cmd /c echo hello", err)
	}
	if err != nil {
		return nil, err
	}
	return supervisor.Command(path, words)
}

// defaultPath is searched if there is no PATH, as after "env -i".
var defaultPath = []string{"/bin", "/usr/bin"}

// findCommand finds a program as execvp(3) does.
func findCommand(name string) (path string, err error) {
	path, err = exec.LookPath(name)
	if errors.Is(err, exec.ErrDot) { // the user has put a relative directory into PATH; cmd.exe always looks there
		return path, nil
	}
	if _, hasPath := os.LookupEnv("PATH"); !hasPath && errors.Is(err, exec.ErrNotFound) {
		for _, directory := range defaultPath {
			if path, err := exec.LookPath(filepath.Join(directory, name)); err == nil {
				return path, nil
			}
		}
	}
	return path, err
}

// check checks the options, and completes them.
func (o *runOptions) check(names []string, flags *pflag.FlagSet) error {
	if !flags.Changed("grace") {
		o.grace = min(o.grace, o.ttl/4)
	}
	switch {
	case o.grace < 0 || o.grace > o.ttl/2:
		return cli.Usagef("grace %v is not from 0 to half of the ttl, which is %v", o.grace, o.ttl)
	case o.maxTime.Duration < 0:
		return cli.Usagef("--max-time %v is less than 0", o.maxTime.Duration)
	case o.exclusive && o.mode() != client.ModeExclusive:
		return cli.Usagef("--exclusive excludes --shared, --limit and --pool")
	case o.retryable && !flags.Changed("hold"):
		return cli.Usagef("--retryable needs --hold; without it, any host may repeat the command anyway")
	case o.retryable && o.close:
		return cli.Usagef("--retryable excludes --close, which could leave a failed run working beside the next one")
	}
	if err := o.checkMinHold(flags, "hold", o.hold); err != nil {
		return err
	}
	return o.lockOptions.check(names)
}

// supervise takes the locks, runs the command and releases the locks when nothing is left
// of it.
func (o *runOptions) supervise(s *supervisor.Supervisor, names, command []string, report func(string)) (err error) {
	c, lastFailure := o.newClient(fmt.Sprintf(": %s, process %d", filepath.Base(command[0]), s.UserProcess()), report)
	defer o.nodes.github.close()
	defer c.Close()
	c.Hold = o.hold
	outerRuns, err := inheritedRuns()
	if err != nil {
		return cli.StatusError{Status: exitRunFailed, Err: err}
	}
	var held *heldLocks
	err = s.Prepare(func(ctx context.Context) (err error) {
		held, err = acquireUnlessCancelled(ctx, report, func(ctx context.Context) (*heldLocks, error) {
			return o.takeLocks(ctx, c, outerRuns, names, report)
		})
		err = o.explainClosedLock(ctx, c, names, err)
		return err
	})
	status, ended := 0, notStarted(exitRunFailed)
	switch stopped, isStopped := errors.AsType[supervisor.SignalError](err); {
	case isStopped:
		status, ended, err = exitBySignal+int(stopped.Signal), stopped.Outcome(), nil
	case errors.Is(err, errStepCancelled):
		report(err.Error())
		status, err = exitRunFailed, nil
	case errors.Is(err, client.ErrLost):
		return cli.StatusError{Status: supervisor.StatusExpired, Err: err}
	case o.rank != 0 && isSupersededByRank(err):
		report(fmt.Sprintf("rank %d does not run: %s", o.rank, strings.TrimPrefix(err.Error(), "lockd: ")))
		report("if the newer run was cancelled, start it again; if the numbers have restarted, use lockd clear-rank")
		return nil
	case err != nil:
		return o.refusalError(err, report)
	default:
		names = held.names
		limits := supervisor.Limits{
			Remaining: held.remaining, Grace: o.grace, MaxTime: o.maxTime.Duration, IsNested: held.isBorrowed,
			LeavesDaemons: o.close, Report: report,
			OnExpiry: func(left time.Duration) {
				why := held.whyEnding()
				if failure := lastFailure(); failure != "" {
					why += ": " + failure
				}
				report(fmt.Sprintf("%s: the command has %v to end: %s",
					strings.Join(names, ", "), left.Round(time.Millisecond), why))
			},
		}
		var cmd *exec.Cmd
		if cmd, err = o.newCommand(s, command, names, held, outerRuns); err == nil {
			status, ended, err = s.Run(cmd, limits)
		}
		if err != nil {
			ended = notStarted(startStatus(err))
			ended.IsOwnFailure = true
		}
	}
	if held != nil { // also if a signal came together with the locks
		if err := s.Finish(func(ctx context.Context) error { return held.release(ctx, ended) }); err != nil {
			report(strings.TrimPrefix(err.Error(), "lockd: "))
			if errors.Is(err, client.ErrLost) {
				status = supervisor.StatusExpired
			}
		}
	}
	if err != nil {
		return startError(err)
	}
	if o.isQuiet && ended.IsOwnFailure && status == o.heldExit {
		report(fmt.Sprintf("the command has failed with status %d, which would pass for a refusal", status))
		status = exitAfterFailure
	}
	return cli.StatusError{Status: status}
}

// heldLocks are the locks under which the command runs.
type heldLocks struct {
	names      []string // with --any, only the granted one
	lease      string
	tokens     []uint64
	slots      []int
	resources  []string
	isBorrowed bool // from an outer lockd run
	remaining  func() time.Duration
	whyEnding  func() string // explains an expiry
	// release stops waiting for the cluster when its context is cancelled. Borrowed locks ignore the outcome, which the
	// outer run reports.
	release func(context.Context, outcome) error
}

// takeLocks borrows the locks from an outer run, or acquires them.
func (o *runOptions) takeLocks(
	ctx context.Context, c *client.Client, runs []outerRun, names []string, report func(string),
) (*heldLocks, error) {
	if err := o.logIn(ctx, c); err != nil { // borrowing needs the login too
		return nil, err
	}
	if o.anyOne {
		return o.takeAny(ctx, c, runs, names, report)
	}
	if held, err := o.borrowLocks(ctx, c, runs, names); held != nil || err != nil {
		return held, err
	}
	return o.acquireLocks(ctx, c, names, report)
}

func (o *runOptions) acquireLocks(ctx context.Context, c *client.Client, names []string, report func(string)) (
	*heldLocks, error,
) {
	l, err := o.lock(ctx, c, names, report)
	if err != nil {
		return nil, err
	}
	names = o.grantedNames(l, names)
	release := func(ctx context.Context, ended outcome) error {
		return l.UnlockWith(ctx, client.UnlockOptions{
			ExitStatus: &ended.Status, Reason: ended.Reason, EndHold: o.retryable && ended.IsOwnFailure,
			MaxOutage: o.maxOutage,
		})
	}
	if err := o.awaitRoomForGrace(l); err != nil {
		return nil, cmp.Or(release(ctx, notStarted(exitRunFailed)), err)
	}
	cause := new(lossCause)
	remaining := func() time.Duration { return o.remaining(l, cause) }
	return &heldLocks{
		names: names, lease: l.Lease(), tokens: l.Tokens(), slots: l.Slots(),
		resources: l.Resources(), remaining: remaining, whyEnding: cause.String, release: release,
	}, nil
}

// awaitRoomForGrace waits for the first renewal of a grant that has arrived with little more than the grace period
// left. The command would otherwise be terminated right after its start.
func (o *runOptions) awaitRoomForGrace(l *client.Lock) error {
	const interval = 10 * time.Millisecond
	left := l.Remaining()
	if left > o.grace+o.ttl/6 {
		return nil
	}
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		select {
		case <-l.Context().Done(): // also if the wait for the lock is cancelled
			return context.Cause(l.Context())
		case <-ticker.C:
		}
		before := left
		if left = l.Remaining(); left > before {
			return nil
		}
	}
}

func (o *runOptions) newCommand(s *supervisor.Supervisor, command, names []string, held *heldLocks, runs []outerRun) (
	*exec.Cmd, error,
) {
	cmd, err := resolveCommand(command)
	if err != nil {
		return nil, err
	}
	nesting, err := o.outerRunsEnvironment(runs, s, held.lease, names)
	if err != nil {
		return nil, err
	}
	env := os.Environ()
	if o.mode() == client.ModePermit { // if the cluster gives no slots, that of an outer run must not pass for one
		env = slices.DeleteFunc(env, func(v string) bool { return strings.HasPrefix(v, slotVariable+"=") })
	}
	cmd.Env = append(append(env, nesting), o.environment(held, names)...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	return cmd, nil
}

// closedForTimeout bounds the time for which a command without a lock runs on because no node answers.
const closedForTimeout = time.Second

// remaining returns for how long the command may run on. If the lock was taken away, and others
// cannot have it yet, the command has the grace period to end.
func (o *runOptions) remaining(l *client.Lock, cause *lossCause) time.Duration {
	remaining := l.Remaining()
	cause.observe(time.Now(), remaining)
	if remaining > 0 {
		return remaining
	}
	ctx, cancel := context.WithTimeout(context.Background(), closedForTimeout)
	defer cancel()
	return min(l.ClosedFor(ctx), o.grace)
}

// startError tells why the command cannot be started.
func startError(err error) error { return cli.StatusError{Status: startStatus(err), Err: err} }

func startStatus(err error) int {
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, os.ErrNotExist) {
		return exitNotFound
	}
	return exitNotStarted
}

func notStarted(status int) outcome {
	return outcome{Status: status, Reason: "the command did not start"}
}

// environment returns the variables with which the command can use the locks. Those of
// several locks are separated by commas.
func (o *runOptions) environment(held *heldLocks, names []string) []string {
	var fullNames, tokens []string
	for i, token := range held.tokens {
		name, _ := client.ParseName(names[i]) // it was checked
		fullNames = append(fullNames, name.Namespace+"/"+name.Lock)
		tokens = append(tokens, strconv.FormatUint(token, 10))
	}
	variables := append(o.nodes.environment(),
		"LOCKD_LOCK="+strings.Join(fullNames, ","),
		"LOCKD_FENCING_TOKEN="+strings.Join(tokens, ","),
		"LOCKD_LEASE="+held.lease,
	)
	if o.nodes.credentials.AccessToken == "" { // else the command needs that one
		variables = append(variables, "LOCKD_TOKEN="+strings.Join(tokens, ","))
	}
	if len(held.slots) > 0 {
		variables = append(variables, slotVariable+"="+joinSlots(held.slots))
	}
	if len(held.resources) > 0 {
		variables = append(variables, resourceVariable+"="+strings.Join(held.resources, ","))
	}
	return variables
}
