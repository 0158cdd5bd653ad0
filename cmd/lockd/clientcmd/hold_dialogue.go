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
)

var errAbandoned = errors.New("the program has exited")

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
type holdDialogue struct {
	ttl       time.Duration
	hasExited func() bool
	// respond sends a response if the locks are still held, and returns the time that it promises.
	respond func() time.Duration

	promisedUntil time.Time
	silentSince   time.Time // the latest question, or the latest check that found the program alive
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
			d.promise()
		case reason := <-ended:
			if !errors.Is(reason, errReleaseRequested) {
				d.keepPromiseIfExited()
			}
			return reason
		case <-poll.C:
			if !d.hasExited() {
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

func (d *holdDialogue) keepPromiseIfExited() {
	time.Sleep(min(parentExitDelay, time.Until(d.promisedUntil)))
	if d.hasExited() {
		time.Sleep(time.Until(d.promisedUntil))
	}
}
