package clientcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/clientcmd/connect"
	"lockd/cmd/lockd/supervisor"
)

const holdHelp = `Hold a lock for a program whose language has no lockd client. Your program starts lockd hold as a
child process, with pipes for its input and output. lockd hold waits for the lock, and keeps
renewing it. If you name several locks, you get all of them or none. Once it has them, it prints:

    held TOKENS MILLISECONDS NAMES

TOKENS are the fencing tokens, and NAMES are the locks, both separated by commas. Spaces, commas,
"%", "+" and bytes outside ASCII in a name are percent-encoded.

This first line only tells you that the wait is over. Writing anything before it is an error. From
then on, do this before each step of your work:

    1. Note the time, write a newline, and read the response.
    2. If the response is another "held" line, start the step only if it will end within
       MILLISECONDS of the time that you noted.
    3. If you get any other response, or none, stop working.

A program that is paused in the middle of a step can still write late, so send the fencing token
with each write.

When the work is done, write the line "lockd:release", and wait for lockd hold to exit. To record in
the locks' history how the work ended, write "lockd:release STATUS" instead. 0 is a success, and
anything but 0 to 255 counts as 255. Closing the input also releases the locks, or withdraws a wait,
but only if no forked worker has a copy of the pipe.

The last line of the output has one of these words and a reason, and then the output closes. The
number is the exit status:

    released      0  the locks were held until the release
    refused      75  others hold a lock; --held-exit changes this status
    superseded   75  a later --latest or a greater --rank has replaced this request in the queue;
                     --held-exit changes this status too
    lost        124  a lock was or might be lost, or an operator ended the wait
    failed      125  any other error, also if the input ends during the wait

If a lock is lost, "lost" is printed immediately, and your other locks are kept until you release
them. If the command line cannot be parsed, the error goes only to standard error. With --output
json, each line is an object:

    {"event":"held","tokens":[7],"remaining_ms":29300,"names":["a/b"],"slots":[],"resources":[]}
    {"event":"released","reason":"the input has ended"}

If your program exits without a release, one of its children may still be finishing a step. So the
locks stay held until the last MILLISECONDS that were promised are over. If a child has inherited
the pipe, as a daemon does, it can keep the locks by writing a newline at least once in each TTL.

An exit without a release is recorded as a failure with the status 255, unless such a daemon keeps
writing newlines and then releases the locks. So if you release by closing the input, wait for lockd
hold to exit before your program does.

lockd hold takes its parent process for your program. On Linux, it looks past a wrapper that only
passes the pipes on, such as sh -c. On other systems, start lockd hold without a shell.

Unlike lockd run, lockd hold stops no processes. While its input is a pipe or socket, it ignores
signals. At a terminal, Ctrl-C releases the locks. It refuses any other input, such as /dev/null or
a file. Each lock costs a process, which suits jobs and leader elections, but not each request of a
web server.`

func newHoldCommand() *cobra.Command {
	hold := cli.NewCommand("hold [flags] NAME [NAME...]", "hold a lock for a parent program",
		cobra.MinimumNArgs(1), holdCommand)
	hold.Annotations = map[string]string{cli.UsageStatus: strconv.Itoa(exitRunFailed)}
	hold.Long = holdHelp
	return hold
}

// holdOptions are the flags of lockd hold.
type holdOptions struct {
	lockOptions
	output string
}

// holdCommand is lockd hold: it keeps locks for the program at the other end of its input and output.
func holdCommand(f *pflag.FlagSet) cli.RunFunc {
	o := new(holdOptions)
	o.bindFlags(f)
	f.DurationVar(&o.hold, "min-hold", 0,
		"for a job that several hosts start: keep the lock for at least this `time` after it was acquired, "+
			"even if you release it sooner. "+holdWaitHelp)
	connect.BindOutputFlag(f, &o.output)
	return o.run
}

func (o *holdOptions) run(ctx context.Context, line *cli.Call) error {
	reserveThreads()
	out := newHoldOutput(line.Stdout, o.output == "json")
	defer out.flush()
	failToStart := func(err error) error {
		out.finish(holdFailed, err)
		if errors.As(err, new(cli.UsageError)) {
			return err
		}
		return cli.StatusError{Status: exitRunFailed, Err: err}
	}
	if err := o.check(line); err != nil {
		return failToStart(err)
	}
	parent, err := watchParent()
	if err != nil {
		return failToStart(err)
	}
	if isSamePipe(line.Stdout, line.Stderr) { // the program would take a message for a response
		line.Stderr = io.Discard
	}
	o.isAtTerminal = cli.IsTerminal(line.Stderr)
	messages := cli.NewLogWriter(line.Stderr, nil, nil) // many programs never read them
	defer messages.Close()
	line.Stderr = messages
	o.warnOfSlips(line, line.Args)
	report := func(text string) { fmt.Fprintf(messages, "lockd hold: %s\n", cli.SanitizeText(text)) }

	c, _ := o.newClient(fmt.Sprintf(": hold, process %d", os.Getppid()), report)
	c.IgnoreLeaderHints = o.nodes.HolderIgnoresHints()
	c.Hold = o.hold
	defer o.nodes.Close()
	if err := cmp.Or(o.nodes.CheckClient(c), checkHoldInput()); err != nil {
		return failToStart(err)
	}
	ctx, stop := handleHoldSignals(ctx)
	defer stop()
	h := &holder{options: o, client: c, parent: parent, out: out, report: report}
	event := h.hold(ctx, line.Args)
	if err := c.Close(); err != nil { // it completes the withdrawal of a wait
		report(err.Error())
	}
	return cli.StatusError{Status: o.exitStatus(event)}
}

// check checks the options, and completes them.
func (o *holdOptions) check(line *cli.Call) error {
	err := cmp.Or(connect.CheckOutput(line), checkLimits(line, line.Args),
		o.checkMinHold(line.Flags, "min-hold", o.hold))
	if err != nil {
		return err
	}
	if line.Flags.Changed("min-hold") && o.noWait && o.supersedes() {
		return cli.Usagef("--min-hold does not wait, so it excludes --latest and --rank")
	}
	return o.lockOptions.check(line.Args)
}

func (o *holdOptions) exitStatus(last holdEvent) int {
	switch last {
	case holdReleased:
		return cli.ExitOK
	case holdRefused, holdSuperseded:
		return o.heldExit
	case holdLost:
		return supervisor.StatusExpired
	}
	return exitRunFailed
}

// holder acquires the locks of lockd hold, and responds to the program.
type holder struct {
	options *holdOptions
	client  *client.Client
	parent  *parentWatch
	out     *holdOutput
	report  func(string)
}

// hold returns the event of the last line, once it has no locks left. Cancelling ctx ends the wait or the hold.
func (h *holder) hold(ctx context.Context, names []string) holdEvent {
	l, err := acquireUnlessInput(ctx, func(ctx context.Context) (*client.Lock, error) {
		return h.options.lock(ctx, h.client, names, h.report)
	})
	switch {
	case errors.Is(err, client.ErrSuperseded):
		return h.out.finish(holdSuperseded, err)
	case errors.Is(err, client.ErrHeld):
		return h.out.finish(holdRefused, err)
	case errors.Is(err, client.ErrLost):
		return h.out.finish(holdLost, err)
	case err != nil:
		return h.out.finish(holdFailed, err)
	}
	return h.serve(ctx, l, h.options.grantedNames(l, names))
}

// serve responds to the input until the dialogue is over, and then releases the locks.
func (h *holder) serve(ctx context.Context, l *client.Lock, names []string) holdEvent {
	grant, holdUntil := newHeldLine(l, names), time.Now().Add(h.client.Hold)
	dialogue := &holdDialogue{ttl: h.options.ttl, hasExited: h.parent.hasExited, respond: func() time.Duration {
		// Without time left, the lock's context is about to be cancelled, and the response is the loss.
		left := l.Remaining()
		if left > 0 {
			grant.RemainingMillis = left.Milliseconds()
			h.out.respond(grant)
		}
		return left
	}}
	dialogue.promise() // the first line
	untilSignal := ctx
	ctx, end := context.WithCancelCause(ctx)
	go func() { end(dialogue.run(os.Stdin)) }() // after a signal at a terminal, it ends with the process
	select {
	case <-l.Context().Done():
		h.out.finish(holdLost, context.Cause(l.Context()))
		lease := h.keepRemainingLocks(ctx, l)
		ended := h.outcomeOf(context.Cause(ctx))
		if lease != "" {
			h.releaseRemainingLocks(lease, holdUntil, ended)
		}
		_ = h.unlock(untilSignal, l, ended) // its error is the loss
		return holdLost
	case <-ctx.Done():
	}
	err := h.unlock(untilSignal, l, h.outcomeOf(context.Cause(ctx)))
	if errors.Is(err, client.ErrLost) {
		return h.out.finish(holdLost, err)
	}
	if reason := context.Cause(ctx); errors.Is(reason, errAbandoned) { // a silent daemon must not read of a success
		return h.out.finish(holdLost, reason)
	}
	// Even if no node has confirmed the release, the work was done under the lock.
	return h.out.finish(holdReleased, cmp.Or(err, context.Cause(ctx)))
}

// outcomeOf returns the outcome of a dialogue that has ended for a reason, or nil for a plain release.
func (h *holder) outcomeOf(reason error) *outcome {
	if end, hasStatus := errors.AsType[endWithStatus](reason); hasStatus {
		ended, err := parseOutcome(end.status)
		if err != nil {
			h.report("warning: " + err.Error())
		}
		return &ended
	}
	if isExitWithoutRelease(reason) { // a child cannot learn its parent's exit status
		return &outcome{Status: math.MaxUint8, Reason: "the program exited without a release"}
	}
	return nil
}

func (h *holder) unlock(ctx context.Context, l *client.Lock, ended *outcome) error {
	o := client.UnlockOptions{MaxOutage: h.options.maxOutage}
	if ended != nil {
		o.ExitStatus, o.Reason = &ended.Status, ended.Reason
	}
	return l.UnlockWith(ctx, o)
}
