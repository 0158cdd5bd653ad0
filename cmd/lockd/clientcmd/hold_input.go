package clientcmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"unicode"
	"unicode/utf8"

	"lockd/client"
	"lockd/cmd/lockd/cli"
)

// releaseLine, which an exit status may follow, is the only line of input that is no question. Its prefix keeps it
// apart from any text that programs send as questions.
const releaseLine = "lockd:release"

// byteOrderMark may begin the input. A StreamWriter of .NET sends it when it is created, or with its first line.
const byteOrderMark = "\ufeff"

var (
	errReleaseRequested = errors.New("the program has sent " + releaseLine)
	errInputEnded       = errors.New("the input has ended")
	errWaitIsOver       = errors.New("the wait is over")
	errEarlyInput       = errors.New(`input has arrived during the wait; read the first "held" line before you write`)
)

// checkHoldInput refuses an input whose end says nothing about a program's work.
func checkHoldInput() error {
	const advice = `start it with a pipe, or use "lockd run NAME -- COMMAND"`
	if cli.IsTerminal(os.Stdin) {
		if isBackgroundJob() { // the first read would stop it, and its renewals with it
			return errors.New("a background job cannot read its terminal, so it would lose the lock; " + advice)
		}
		return nil
	}
	if pipeInfo(os.Stdin) == nil {
		return errors.New("the input is no pipe, socket or terminal, so the lock would be released immediately; " +
			advice)
	}
	return nil
}

// pipeInfo describes a stream that is a pipe or socket. For any other, it returns nil.
func pipeInfo(stream any) fs.FileInfo {
	file, isFile := stream.(*os.File)
	if !isFile {
		return nil
	}
	info, err := file.Stat()
	if err != nil || info.Mode()&(fs.ModeNamedPipe|fs.ModeSocket) == 0 {
		return nil
	}
	return info
}

// handleHoldSignals returns a context that is cancelled by a signal at a terminal. Under a program, nothing cancels
// it: Ctrl-C and service managers signal a whole group of processes, and the program may still be finishing its step.
func handleHoldSignals(ctx context.Context) (context.Context, context.CancelFunc) {
	signal.Ignore(syscall.SIGPIPE)
	if cli.IsTerminal(os.Stdin) {
		return signal.NotifyContext(ctx, syscall.SIGHUP) // main has added SIGINT and SIGTERM
	}
	ignoreGroupSignals()
	return context.WithCancel(context.WithoutCancel(ctx))
}

// acquireUnlessInput calls acquire, and gives up if ctx is cancelled, or the input has data or ends. Afterwards none
// of these cancels the lock's context. A grant that it does not return is left to Client.Close.
//
// A program that writes early would take the first line for a response, and from then on each response for that to its
// next question, with a time that has already begun to pass. So the last check finds whatever was written during the
// wait, however the goroutines are scheduled.
func acquireUnlessInput(
	ctx context.Context, acquire func(context.Context) (*client.Lock, error),
) (*client.Lock, error) {
	var input earlyInput
	if err := input.check(); err != nil { // with --min-hold, a needless grant would keep others out
		return nil, err
	}
	interrupted, interrupt := context.WithCancelCause(ctx)
	go func() { interrupt(input.await()) }() // cannot be interrupted, so it may end with the process
	wait, cancelWait := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(interrupted, func() { cancelWait(nil) })
	l, err := acquire(wait)
	wasInterrupted := !stop()
	if err := input.finish(); err != nil {
		return nil, err
	}
	if wasInterrupted {
		return nil, fmt.Errorf("the wait was withdrawn: %w", context.Cause(interrupted))
	}
	return l, err
}

// earlyInput watches the input during the wait for the lock, when only a byte order mark may arrive.
type earlyInput struct {
	mu         sync.Mutex
	markBytes  int   // how much of the mark has been read
	err        error // of the first check that failed
	isFinished bool  // the rest of the input belongs to the dialogue
}

// await blocks until a check fails, or until input arrives after finish.
func (e *earlyInput) await() error {
	for {
		if err := awaitInput(); err != nil {
			return err
		}
		if err := e.check(); err != nil {
			return err
		}
	}
}

// check returns an error if the input has had data other than the mark, or has ended. It does not block.
func (e *earlyInput) check() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.isFinished {
		return errWaitIsOver
	}
	return e.checkLocked()
}

// finish is the last check, after which e reads no input.
func (e *earlyInput) finish() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.isFinished = true
	return e.checkLocked()
}

func (e *earlyInput) checkLocked() error {
	for e.err == nil {
		if isReady, err := isInputReady(); err != nil || !isReady {
			return err
		}
		var next [1]byte
		if _, err := os.Stdin.Read(next[:]); err != nil {
			e.err = fmt.Errorf("the wait was withdrawn: %w", explainEndOfInput(err))
		} else if e.markBytes < len(byteOrderMark) && next[0] == byteOrderMark[e.markBytes] {
			e.markBytes++
		} else {
			e.err = errEarlyInput
		}
	}
	return e.err
}

// readQuestions calls ask for each line before releaseLine or the end of the input, and returns which of these it was.
// A line can have any length, and may end in CRLF.
func readQuestions(in io.Reader, ask func()) error {
	lines := bufio.NewReader(in)
	for {
		line, err := lines.ReadSlice('\n')
		status, isRelease := cutReleaseLine(strings.TrimPrefix(string(line), byteOrderMark))
		if isRelease && errors.Is(err, bufio.ErrBufferFull) {
			status += "..." // what is missing may make it another number, or none
		}
		for errors.Is(err, bufio.ErrBufferFull) {
			_, err = lines.ReadSlice('\n')
		}
		switch {
		case err != nil:
			return withStatus(explainEndOfInput(err), status)
		case isRelease:
			return withStatus(errReleaseRequested, status)
		}
		ask()
	}
}

// cutReleaseLine returns what follows releaseLine, which need not be a valid status. A longer word, such as
// "lockd:released", is a question.
func cutReleaseLine(line string) (status string, isRelease bool) {
	rest, isRelease := strings.CutPrefix(line, releaseLine)
	if next, _ := utf8.DecodeRuneInString(rest); !isRelease || unicode.IsLetter(next) {
		return "", false
	}
	return strings.TrimSpace(rest), true
}

// endWithStatus is the end of an input whose last line has an exit status.
type endWithStatus struct {
	error
	status string
}

func (e endWithStatus) Unwrap() error { return e.error }

func withStatus(end error, status string) error {
	if status == "" {
		return end
	}
	return endWithStatus{end, status}
}

// explainEndOfInput accepts any error of a read: the socket of a dead program may be reset, and a closed terminal
// fails with EIO.
func explainEndOfInput(err error) error {
	if errors.Is(err, io.EOF) {
		return errInputEnded
	}
	return fmt.Errorf("%w: %w", errInputEnded, err)
}
