package cli

import (
	"bytes"
	"io"
	"os"
	"sync/atomic"
	"time"

	"github.com/mattn/go-isatty"

	"lockd/internal/platform"
	"lockd/internal/printable"
)

const (
	// maxQueuedLines is the maximum length of the queue.
	maxQueuedLines = 4096
	// logFlushTimeout is the maximum time that Close waits for a blocked output.
	logFlushTimeout = time.Second
)

// LogWriter is an io.Writer that never blocks. It queues each line for one goroutine that
// writes to the output, and drops lines while the queue is full. If another process stops
// reading the log from a pipe, a plain writer would block, and the node with it.
//
// Write is safe for concurrent use and does not mix the bytes of two calls.
type LogWriter struct {
	queue     chan []byte
	lostLines atomic.Int64 // since the last call of recovered
	onDropped func()       // is called for each dropped line
	closed    chan struct{}
	flushed   chan struct{} // closed when writeLoop returns
}

// NewLogWriter starts the goroutine that writes to out. Close ends it. dropped is called for each
// dropped line. recovered is called when the output accepts lines again, with the number of dropped
// lines, and may write to the output. Both may be nil.
func NewLogWriter(out io.Writer, dropped func(), recovered func(out io.Writer, lines int)) *LogWriter {
	if dropped == nil {
		dropped, recovered = func() {}, func(io.Writer, int) {}
	}
	w := &LogWriter{queue: make(chan []byte, maxQueuedLines), onDropped: dropped, closed: make(chan struct{}), flushed: make(chan struct{})}
	go w.writeLoop(out, recovered)
	return w
}

// Write queues a copy of line. It returns no errors, because a logger cannot handle them.
func (w *LogWriter) Write(line []byte) (int, error) {
	select {
	case <-w.closed:
	default:
		select {
		case w.queue <- bytes.Clone(line):
			return len(line), nil
		default:
		}
	}
	w.lostLines.Add(1)
	w.onDropped()
	return len(line), nil
}

// Close waits until the queue is written, for at most logFlushTimeout. After that, the
// goroutine may still be blocked in a write, and ends with the process.
func (w *LogWriter) Close() error {
	close(w.closed)
	select {
	case <-w.flushed:
	case <-time.After(logFlushTimeout):
	}
	return nil
}

// writeLoop writes queued lines until Close was called and the queue is empty.
func (w *LogWriter) writeLoop(out io.Writer, recovered func(io.Writer, int)) {
	defer close(w.flushed)
	for isClosed := false; !isClosed || len(w.queue) > 0; {
		select {
		case line := <-w.queue:
			_, _ = out.Write(line) // an error of the log itself cannot be logged
			if len(w.queue) == 0 && w.lostLines.Load() > 0 {
				recovered(out, int(w.lostLines.Swap(0)))
			}
		case <-w.closed:
			isClosed = true
		}
	}
}

// IsTerminal reports whether an output is a terminal.
func IsTerminal(out io.Writer) bool {
	f, ok := out.(*os.File)
	return ok && isatty.IsTerminal(f.Fd())
}

// IsANSITerminal reports whether an output is a terminal that interprets escape sequences. On Windows, it enables them.
func IsANSITerminal(out io.Writer) bool {
	return IsTerminal(out) && platform.EnableEscapeSequences(out.(*os.File))
}

// SanitizeText turns a text from the network into one line that cannot act on the terminal: see printable.Line.
func SanitizeText(text string) string { return printable.Line(text) }
