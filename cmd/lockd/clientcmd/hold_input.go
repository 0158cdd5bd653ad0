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
	"syscall"
	"unicode"
	"unicode/utf8"

	"lockd/client"
	"lockd/cmd/lockd/cli"
)

// releaseLine, which an exit status may follow, is the only line of input that is no question. Its prefix keeps it
// apart from any text that programs send as questions.
const releaseLine = "lockd:release"

var (
	errReleaseRequested = errors.New("the program has sent " + releaseLine)
	errInputEnded       = errors.New("the input has ended")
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
// next question, with a time that has already begun to pass. So nothing reads the input during the wait: whatever was
// written is still in the pipe for the last check, however the goroutines are scheduled.
func acquireUnlessInput(
	ctx context.Context, acquire func(context.Context) (*client.Lock, error),
) (*client.Lock, error) {
	if err := checkNoInput(); err != nil { // with --min-hold, a needless grant would keep others out
		return nil, err
	}
	interrupted, interrupt := context.WithCancelCause(ctx)
	go func() { interrupt(awaitInput()) }() // cannot be interrupted, so it may end with the process
	wait, cancelWait := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(interrupted, func() { cancelWait(nil) })
	l, err := acquire(wait)
	wasInterrupted := !stop()
	if err := checkNoInput(); err != nil {
		return nil, err
	}
	if wasInterrupted {
		return nil, fmt.Errorf("the wait was withdrawn: %w", context.Cause(interrupted))
	}
	return l, err
}

// checkNoInput returns an error if the input has data, or has ended. It does not block.
func checkNoInput() error {
	isReady, err := isInputReady()
	if err != nil || !isReady {
		return err
	}
	if _, err := os.Stdin.Read(make([]byte, 1)); err != nil {
		return fmt.Errorf("the wait was withdrawn: %w", explainEndOfInput(err))
	}
	return errEarlyInput
}

// readQuestions calls ask for each line before releaseLine or the end of the input, and returns which of these it was.
// A line can have any length, and may end in CRLF.
func readQuestions(in io.Reader, ask func()) error {
	lines := bufio.NewReader(in)
	for {
		line, err := lines.ReadSlice('\n')
		status, isRelease := cutReleaseLine(string(line))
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
