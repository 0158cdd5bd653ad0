package clientcmd

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"
	"unicode"

	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/internal/printable"
	"lockd/internal/redact"
)

// holdEvent is the first word of a line of lockd hold. All but holdHeld end the output.
type holdEvent string

const (
	holdHeld       holdEvent = "held"
	holdReleased   holdEvent = "released"
	holdRefused    holdEvent = "refused"
	holdSuperseded holdEvent = "superseded"
	holdLost       holdEvent = "lost"
	holdFailed     holdEvent = "failed"
)

// heldLine is the first line after a grant, and the response to each question. No list is null in its JSON.
type heldLine struct {
	Event           holdEvent `json:"event"`
	Tokens          []uint64  `json:"tokens"`
	RemainingMillis int64     `json:"remaining_ms"`
	Names           []string  `json:"names"`
	Slots           []int     `json:"slots"`
	Resources       []string  `json:"resources"`
}

func newHeldLine(l *client.Lock, names []string) heldLine {
	line := heldLine{
		Event: holdHeld, Tokens: l.Tokens(),
		Slots: append([]int{}, l.Slots()...), Resources: append([]string{}, l.Resources()...),
	}
	for _, name := range distinctLocks(names) {
		line.Names = append(line.Names, fullName(name))
	}
	return line
}

func (l heldLine) String() string {
	var tokens, names []string
	for i, token := range l.Tokens {
		tokens, names = append(tokens, cli.FormatNumber(token)), append(names, percentEncode(l.Names[i]))
	}
	return fmt.Sprintf("%s %s %d %s", l.Event, strings.Join(tokens, ","), l.RemainingMillis, strings.Join(names, ","))
}

// percentEncode returns a name as one word of ASCII without commas, so that a line splits in the same way in every
// language and locale. It encodes "+" because many URL decoders turn that into a space.
func percentEncode(name string) string {
	var encoded strings.Builder
	for _, b := range []byte(name) {
		if b <= ' ' || b >= unicode.MaxASCII || strings.IndexByte("%,+", b) >= 0 {
			fmt.Fprintf(&encoded, "%%%02X", b)
		} else {
			encoded.WriteByte(b)
		}
	}
	return encoded.String()
}

// lastLine ends the output.
type lastLine struct {
	Event  holdEvent `json:"event"`
	Reason string    `json:"reason"`
}

func (l lastLine) String() string { return string(l.Event) + " " + l.Reason }

// holdFlushTimeout is for how long lockd hold delays its exit for a program that has let the output fill up.
const holdFlushTimeout = time.Second

// holdOutput writes the lines of lockd hold on its own goroutine, so that a program which does not read blocks neither
// the input nor the release. It is safe for concurrent use.
//
// It needs no queue. The newest response was computed after all questions so far were read, so it is valid for each of
// them, however late it is written.
type holdOutput struct {
	out     io.Writer
	isJSON  bool
	written chan struct{} // closed when writeLoop returns

	mu       sync.Mutex
	changed  *sync.Cond
	response heldLine
	owed     int // how often response has yet to be written
	last     *lastLine
}

// newHoldOutput starts the goroutine that writes to out. The caller must call finish, and then flush.
func newHoldOutput(out io.Writer, isJSON bool) *holdOutput {
	o := &holdOutput{out: out, isJSON: isJSON, written: make(chan struct{})}
	o.changed = sync.NewCond(&o.mu)
	go o.writeLoop()
	return o
}

// respond writes a line for one more question. After finish, it does nothing.
func (o *holdOutput) respond(response heldLine) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.last == nil {
		o.response, o.owed = response, o.owed+1
		o.changed.Signal()
	}
}

// finish writes the last line and closes the output. A loss overtakes the responses that are not yet written. It
// returns event.
func (o *holdOutput) finish(event holdEvent, reason error) holdEvent {
	text := cli.SanitizeText(redact.Secrets(strings.ReplaceAll(reason.Error(), "lockd: ", "")))
	text = strings.TrimPrefix(text, "the lock is lost: ") // the event says so
	o.mu.Lock()
	defer o.mu.Unlock()
	if event == holdLost {
		o.owed = 0
	}
	o.last = &lastLine{event, text}
	o.changed.Signal()
	return event
}

// flush waits until the last line is written. After holdFlushTimeout, the goroutine is left to end with the process.
func (o *holdOutput) flush() {
	select {
	case <-o.written:
	case <-time.After(holdFlushTimeout):
	}
}

func (o *holdOutput) writeLoop() {
	defer close(o.written)
	for {
		line, isLast := o.next()
		// A program that has closed the output may still be working, so a failed write releases no locks.
		// Nobody is left to read of an error, in a write or in closing.
		if err := o.write(line); err != nil || isLast {
			_ = closeHoldOutput(o.out)
			return
		}
	}
}

func (o *holdOutput) next() (line fmt.Stringer, isLast bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for o.owed == 0 && o.last == nil {
		o.changed.Wait()
	}
	if o.owed == 0 {
		return o.last, true
	}
	o.owed--
	return o.response, false
}

func (o *holdOutput) write(line fmt.Stringer) error {
	if o.isJSON {
		return json.NewEncoder(printable.Writer(o.out)).Encode(line)
	}
	_, err := fmt.Fprintln(o.out, line)
	return err
}

// closeHoldOutput makes a reader of the output see its end, although this process continues.
func closeHoldOutput(out io.Writer) error {
	if out != io.Writer(os.Stdout) || pipeInfo(out) == nil {
		return nil
	}
	return closeOutputPipe()
}
