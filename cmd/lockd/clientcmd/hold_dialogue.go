package clientcmd

import (
	"errors"
	"fmt"
	"io"
	"time"
)

const (
	// parentPollInterval is how often lockd hold checks that its program is alive.
	parentPollInterval = 200 * time.Millisecond
	// parentExitDelay is how long after the end of the input a program must still be alive to have closed it on
	// purpose. Interpreters and kernels close the files of an exiting process before its exit can be observed.
	parentExitDelay = 100 * time.Millisecond
	// minParentCheckGap limits the checks in a flood of questions, since one costs far more than a response.
	minParentCheckGap = time.Millisecond
)

var errAbandoned = errors.New("the program has exited")

// endByExit is the end of an input that nobody has closed on purpose.
type endByExit struct{ error }

func (e endByExit) Unwrap() error { return e.error }

// holdDialogue responds to a program's questions, and decides when its locks may be released:
//
//	event               the program lives    the program has exited
//	release line        immediately          immediately
//	end of the input    immediately          when the promised time is over
//	silence             never                when the promised time is over, and a TTL has passed in silence
//
// A dead program's step may continue in a child, so its promise must be kept. Its input may never end, because forked
// workers have copies of the pipe. But a daemon's parent exits too, so only silence shows that nobody needs the locks.
// That silence lasts a whole TTL from the exit or the latest question, since the promise may have been short or old.
//
// Without a release line, the work of a program that has exited counts as failed, unless a daemon has continued it and
// then closed the input.
type holdDialogue struct {
	ttl       time.Duration
	hasExited func() bool
	// respond sends a response if the locks are still held, and returns the time that it promises.
	respond func() time.Duration

	promisedUntil time.Time
	silentSince   time.Time // the latest question, or the latest check that found the program alive
	aliveAt       time.Time // the latest such check
	exitSeenAt    time.Time // zero while the program lives
	lateQuestions int       // read after its exit
}

// run responds to the input. It returns, with the reason, when the locks may be released. One goroutine
// promises and decides, so no promise can follow the decision.
func (d *holdDialogue) run(in io.Reader) error {
	questions, ended := make(chan struct{}), make(chan error, 1)
	// A read cannot be interrupted, so this goroutine may end only with the process.
	go func() { ended <- readQuestions(in, func() { questions <- struct{}{} }) }()
	poll := time.NewTicker(parentPollInterval)
	defer poll.Stop()
	for {
		select {
		case <-questions:
			if d.checkExit() { // before the response, after which the program may exit
				d.lateQuestions++
			}
			d.promise()
		case reason := <-ended:
			if errors.Is(reason, errReleaseRequested) {
				return reason
			}
			return d.handleEndOfInput(reason)
		case <-poll.C:
			if !d.checkExit() {
				d.silentSince = time.Now()
			} else if time.Since(d.silentSince) > d.ttl+parentPollInterval && time.Now().After(d.promisedUntil) {
				return fmt.Errorf("%w, and nobody has asked for %v", errAbandoned, d.ttl)
			}
		}
	}
}

// promise sends a line, and records the time that it promises.
func (d *holdDialogue) promise() {
	promised := d.respond()
	d.silentSince = time.Now()
	if until := d.silentSince.Add(promised); until.After(d.promisedUntil) {
		d.promisedUntil = until
	}
}

// checkExit reports whether the program has exited, and records when that was first seen.
func (d *holdDialogue) checkExit() bool {
	if d.exitSeenAt.IsZero() && time.Since(d.aliveAt) >= minParentCheckGap {
		if d.hasExited() {
			d.exitSeenAt = time.Now()
		} else {
			d.aliveAt = time.Now()
		}
	}
	return !d.exitSeenAt.IsZero()
}

// handleEndOfInput keeps the promise to a program that has exited, and returns the reason for the release.
func (d *holdDialogue) handleEndOfInput(reason error) error {
	// A program can die with one question still in the pipe. The input then ends together with the program.
	hasDaemon := d.lateQuestions > 1 || d.lateQuestions == 1 && time.Since(d.exitSeenAt) > parentExitDelay
	time.Sleep(parentExitDelay)
	if !d.checkExit() {
		return reason
	}
	time.Sleep(time.Until(d.promisedUntil))
	if hasDaemon {
		return reason
	}
	return endByExit{reason}
}

// isExitWithoutRelease reports whether a dialogue has ended only because the program was gone.
func isExitWithoutRelease(reason error) bool {
	return errors.Is(reason, errAbandoned) || errors.As(reason, new(endByExit))
}
