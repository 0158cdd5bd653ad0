package clientcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/pflag"

	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/internal/supervisor"
)

// The exit statuses of lockd run besides that of the command, as in timeout(1).
const (
	exitHeld       = 75  // others have the lock; EX_TEMPFAIL of sysexits.h
	exitRunFailed  = 125 // lockd itself failed
	exitNotStarted = 126 // the command cannot be executed
	exitNotFound   = 127
	exitBySignal   = 128 // plus the number of the signal
)

// maxHold is the greatest TTL of a lease.
const maxHold = 24 * time.Hour

// runOptions are the flags of lockd run.
type runOptions struct {
	lockOptions
	grace time.Duration
	hold  time.Duration
}

// runCommand is lockd run: it holds locks while a command runs.
func runCommand(f *pflag.FlagSet) cli.RunFunc {
	o := new(runOptions)
	o.lockOptions.bindFlags(f)
	f.DurationVar(&o.grace, "grace", 5*time.Second,
		"`time` between SIGTERM and SIGKILL, when the lock is lost or the command leaves processes behind; the "+
			"default is capped at a quarter of --ttl")
	f.DurationVar(&o.hold, "hold", 0,
		"keep the lock for at least this `time` after the start, even if the command exits sooner; implies "+
			"--no-wait")
	return o.run
}

// run runs a command line. The process that the user starts is the watchdog, which executes the
// same command line as the supervisor.
func (o *runOptions) run(_ context.Context, line *cli.Call) error {
	dash := line.Flags.ArgsLenAtDash()
	if dash < 1 || dash == len(line.Args) {
		return cli.Usagef("name a lock, and a command after --")
	}
	names, command := line.Args[:dash], line.Args[dash:]
	if err := o.check(names, line.Flags.Changed("grace")); err != nil {
		return err
	}
	// A message must neither block this process nor end it: it has to end the command.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	messages := cli.NewLogWriter(line.Stderr, nil, nil)
	defer messages.Close()
	report := func(text string) { fmt.Fprintf(messages, "lockd run: %s\n", text) }
	s, err := supervisor.FromWatchdog()
	if err != nil {
		return cli.StatusError{Status: exitRunFailed, Err: err}
	}
	if s != nil {
		return o.supervise(s, names, command, report)
	}
	if _, err := exec.LookPath(command[0]); err != nil { // before the lock is taken
		return startError(err)
	}
	status, err := supervisor.Watch(report)
	if err != nil {
		status = exitRunFailed
	}
	return cli.StatusError{Status: status, Err: err}
}

// check checks the options, and completes them.
func (o *runOptions) check(names []string, hasGrace bool) error {
	if !hasGrace {
		o.grace = min(o.grace, o.ttl/4)
	}
	switch {
	case o.grace < 0 || o.grace > o.ttl/2:
		return cli.Usagef("grace %v is not from 0 to half of the ttl, which is %v", o.grace, o.ttl)
	case o.hold < 0 || o.hold > maxHold:
		return cli.Usagef("--hold %v is not from 0 to %v", o.hold, maxHold)
	case o.hold > 0 && o.maxWait > 0:
		return cli.Usagef("--hold and --wait exclude each other")
	}
	o.noWait = o.noWait || o.hold > 0
	return o.lockOptions.check(names)
}

// supervise takes the locks, runs the command and releases the locks when nothing is left
// of it.
func (o *runOptions) supervise(s *supervisor.Supervisor, names, command []string, report func(string)) (err error) {
	c, lastFailure := o.newClient(fmt.Sprintf(": %s, process %d", filepath.Base(command[0]), os.Getppid()), report)
	defer c.Close()
	c.Hold = o.hold
	var l *client.Lock
	err = s.Prepare(func(ctx context.Context) (err error) {
		l, err = o.lock(ctx, c, names, report)
		return err
	})
	if stopped, ok := errors.AsType[supervisor.SignalError](err); ok {
		return cli.StatusError{Status: exitBySignal + int(stopped.Signal)}
	}
	if err != nil {
		return o.lockError(err, exitRunFailed)
	}
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.Env = append(os.Environ(), o.environment(l, names)...)
	status, err := s.Run(cmd, supervisor.Limits{
		Remaining: func() time.Duration { return o.remaining(l) },
		Grace:     o.grace,
		Report:    report,
		OnExpiry: func(left time.Duration) {
			report(fmt.Sprintf("%s: the command has %v to end: %s", strings.Join(names, ", "), left.Round(time.Millisecond), lastFailure()))
		},
	})
	if err != nil {
		return startError(err)
	}
	if err := l.Unlock(); err != nil {
		report(err.Error())
		if errors.Is(err, client.ErrLost) {
			status = supervisor.StatusExpired
		}
	}
	return cli.StatusError{Status: status}
}

// closedForTimeout bounds the time for which a command without a lock runs on because no node answers.
const closedForTimeout = time.Second

// remaining returns for how long the command may run on. If the lock was taken away, and others
// cannot have it yet, the command has the grace period to end.
func (o *runOptions) remaining(l *client.Lock) time.Duration {
	if remaining := l.Remaining(); remaining > 0 {
		return remaining
	}
	ctx, cancel := context.WithTimeout(context.Background(), closedForTimeout)
	defer cancel()
	return min(l.ClosedFor(ctx), o.grace)
}

// startError tells why the command cannot be started.
func startError(err error) error {
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, os.ErrNotExist) {
		return cli.StatusError{Status: exitNotFound, Err: err}
	}
	return cli.StatusError{Status: exitNotStarted, Err: err}
}

// environment returns the variables with which the command can use the locks. Those of
// several locks are separated by commas.
func (o *runOptions) environment(l *client.Lock, names []string) []string {
	var fullNames, tokens []string
	for i, token := range l.Tokens() {
		name, _ := client.ParseName(names[i]) // it was checked
		fullNames = append(fullNames, name.Namespace+"/"+name.Lock)
		tokens = append(tokens, strconv.FormatUint(token, 10))
	}
	variables := append(o.nodes.environment(),
		"LOCKD_LOCK="+strings.Join(fullNames, ","),
		"LOCKD_FENCING_TOKEN="+strings.Join(tokens, ","),
		"LOCKD_LEASE="+l.Lease(),
	)
	if o.nodes.credentials.AccessToken == "" { // else the command needs that one
		variables = append(variables, "LOCKD_TOKEN="+strings.Join(tokens, ","))
	}
	return variables
}
