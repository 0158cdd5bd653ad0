package clientcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/pflag"

	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/clientcmd/connect"
	"lockd/cmd/lockd/cmdline"
	"lockd/cmd/lockd/supervisor"
)

// runOptions are the flags of lockd run.
type runOptions struct {
	lockOptions
	grace     time.Duration
	every     time.Duration
	retryable bool
	maxTime   timeValue
	exclusive bool
	close     bool
	script    string // of -c

	overdueAfter string
	maxTimeSetBy string // see supervisor.Limits

	hasReachedCommand bool // a run that ends before that leaves the rest of its hold to other hosts
}

// runCommand is lockd run: it holds locks while a command runs.
func runCommand(f *pflag.FlagSet) cli.RunFunc {
	o := new(runOptions)
	o.bindFlags(f)
	return o.run
}

func (o *runOptions) bindFlags(f *pflag.FlagSet) {
	o.lockOptions.bindFlags(f)
	f.DurationVar(&o.grace, "grace", 5*time.Second,
		"`time` that the command gets between SIGTERM and SIGKILL when it has to be stopped. The children of "+
			"a program other than a shell get SIGTERM when it has exited, or after half of this time. Processes "+
			"that the command leaves behind get this long to finish before SIGTERM. The default is capped at a "+
			"quarter of --ttl")
	f.DurationVar(&o.every, "every", 0,
		"for a job that several hosts start by the clock, at least this `time` apart: run it on one host, "+
			"and monitor it. 1d is short for --hold 2h --overdue-after 26h --max-time 22h, and for -q unless "+
			"standard error is a terminal. Flags that you give win. From 1d on, a job runs once in any time zone "+
			"even with a short --hold")
	f.DurationVar(&o.hold, "hold", 0,
		"for a job that several hosts start: keep the lock for at least this `time` after the start, even "+
			"if the command exits sooner, so that the other hosts skip the job. From 2h on, a host also skips it "+
			"if a run for the same local date and minute has succeeded, as in another time zone. "+holdWaitHelp+
			". Also spelled --min-hold")
	f.BoolVar(&o.retryable, "retryable", false,
		"if the command fails by itself, free the lock without waiting for the end of --hold, so that any "+
			"host may run the job again")
	f.BoolVar(&o.again, "again", false,
		"repeat a job now, even within its hold, if its last run has exited with a failure; otherwise say why "+
			"not, and exit with 1. Add it to the job's own line")
	f.BoolVarP(&o.isQuiet, "quiet", "q", false,
		"print nothing if another run has the lock or has succeeded; but if the job may stay undone, say "+
			"why and exit with 1")
	f.Var(&o.maxTime, "max-time",
		"stop the command if it runs longer than this `time`, such as 2h, or a number of seconds; the wait "+
			"for the lock does not count; default: no limit, unless --every sets one")
	f.StringVar(&o.overdueAfter, "overdue-after", "",
		"monitor the job: lockd jobs and the alerts report it if it fails, or has not succeeded for this "+
			"`time`, such as 26h or 8d. To stop monitoring it, give \"never\"")
	cli.RefuseZero(f, "max-time", "the command could not run; leave the flag out for no limit")
	o.bindFlockFlags(f)
	cmdline.RecordUses(f, "hold", "command")
}

// run runs a command line. The process that the user starts is the watchdog, which executes the
// same command line as the supervisor. On Windows, it is the supervisor itself.
func (o *runOptions) run(_ context.Context, line *cli.Call) error {
	names, command, err := o.splitArgs(line)
	if err != nil {
		return err
	}
	o.isAtTerminal = cli.IsTerminal(line.Stderr)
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
	reserveThreads()
	s, err := supervisor.FromWatchdog()
	if err != nil {
		return cli.StatusError{Status: exitRunFailed, Err: err}
	}
	if s != nil {
		return o.supervise(s, names, command, report)
	}
	line.Stderr = messages
	o.warnOfSlips(line, names) // only here, or the supervisor would print the warnings again
	o.warnOfMissingHold(line)
	if _, err := resolveCommand(command); err != nil { // before the lock is taken
		return o.exitError(failedStart(err))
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

// check checks the options, and completes them.
func (o *runOptions) check(names []string, flags *pflag.FlagSet) error {
	if err := o.applyEvery(flags); err != nil {
		return err
	}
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
		return cli.Usagef("--retryable needs --hold or --every; without a hold, any host may repeat the command")
	case o.again && (o.hold == 0 || !o.isOneExclusiveLock(names)):
		return cli.Usagef("--again needs the job's own line, with --every or --hold, and one exclusive lock")
	case o.retryable && o.close:
		return cli.Usagef("--retryable excludes --close, which could leave a failed run working beside the next one")
	}
	if err := o.checkMinHold(flags, "hold", o.hold); err != nil {
		return err
	}
	if err := o.addDueTime(names, time.Now()); err != nil {
		return err
	}
	if flags.Changed("overdue-after") {
		if err := o.addOverdueAfter(); err != nil {
			return err
		}
	}
	mayBeRefused := o.noWait || o.maxWait.isSet
	o.isJob = o.hold > 0 || mayBeRefused && o.explainsRefusals()
	return o.lockOptions.check(names)
}

// supervise takes the locks, runs the command and releases the locks when nothing is left
// of it.
func (o *runOptions) supervise(s *supervisor.Supervisor, names, command []string, report func(string)) error {
	c, lastFailure := o.newClient(fmt.Sprintf(": %s, process %d", filepath.Base(command[0]), s.UserProcess()), report)
	c.IgnoreLeaderHints = o.nodes.HolderIgnoresHints()
	defer o.nodes.Close()
	defer c.Close()
	defer o.nodes.FollowNodes(c, connect.RefreshInterval, report)()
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
		return err
	})
	var end runEnd
	if err != nil {
		end = failedAcquire(err)
	} else {
		o.hasReachedCommand = true
		o.warnOfUnsentOverdueAfter(held, report)
		if o.again && o.close {
			report("with --close, processes that the failed run has left behind may still be working")
		}
		end = o.execute(s, command, held, outerRuns, o.limits(held, lastFailure, report))
	}
	if held != nil { // also if a signal came together with the locks
		err := s.Finish(func(ctx context.Context) error { return held.release(ctx, end.outcome) })
		if err != nil {
			report(strings.TrimPrefix(err.Error(), "lockd: "))
		}
		end.isLost = errors.Is(err, client.ErrLost)
	}
	if o.isOutranked(err) {
		o.reportOutranked(err, report)
	}
	return o.exitError(end)
}

// execute runs the command until nothing is left of it.
func (o *runOptions) execute(
	s *supervisor.Supervisor, command []string, held *heldLocks, runs []outerRun, limits supervisor.Limits,
) runEnd {
	cmd, err := o.newCommand(s, command, held.names, held, runs)
	if err != nil {
		return failedStart(err)
	}
	status, ended, err := s.Run(cmd, limits)
	if err != nil {
		return failedStart(err)
	}
	return runEnd{status: status, outcome: ended}
}

func (o *runOptions) limits(held *heldLocks, lastFailure func() string, report func(string)) supervisor.Limits {
	return supervisor.Limits{
		Remaining: held.remaining, Borrowed: held.borrowedRemaining, Grace: o.grace, MaxTime: o.maxTime.Duration,
		MaxTimeSetBy: o.maxTimeSetBy, LeavesDaemons: o.close, Report: report,
		OnExpiry: func(left time.Duration) {
			why := held.whyEnding()
			if failure := lastFailure(); failure != "" {
				why += ": " + failure
			}
			report(fmt.Sprintf("%s: the command has %v to end: %s",
				strings.Join(held.names, ", "), left.Round(time.Millisecond), why))
		},
	}
}
