// Package audit records who changed a cluster or was refused.
//
// Rules that it keeps:
//  1. When Begin has returned without an error, its line is on disk.
//  2. CountRefusal never waits for a disk, and however many requests are refused, each caller
//     gets at most one line per minute for each of a bounded number of tokens.
//  3. Every text of an Entry passes through redact.Secrets, whichever field it is in.
//
// The package decides neither which requests are recorded nor who may send them.
package audit

import (
	"bytes"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"lockd/internal/platform"
	"lockd/internal/printable"
	"lockd/internal/redact"
)

// Entry is one line of an audit log. Empty fields are left out.
type Entry struct {
	Caller    string // who has sent the request
	TokenID   string // the public part of the access token that it has sent
	JWTID     string // the claim "jti" of the JWT that it has sent
	Address   string // from where
	RequestID string
	Action    string // such as "remove_node"
	Target    string // what the action concerns, such as the name of a node
	Request   []byte // the parameters of the request, in JSON
	Outcome   string // "done" or the code of an error; empty in the line before the action
	Result    []byte // what the action has made or ended, in JSON
	Reason    string // why a request was refused
	Count     int    // of the refused requests for which the line stands
}

// MarshalZerologObject implements zerolog.LogObjectMarshaler.
func (e *Entry) MarshalZerologObject(line *zerolog.Event) {
	text := func(name, value string) {
		if value != "" {
			line.Str(name, redact.Secrets(value))
		}
	}
	encoded := func(name string, value []byte) {
		if len(value) > 0 {
			line.RawJSON(name, redactJSON(value))
		}
	}
	text("caller", e.Caller)
	text("token_id", e.TokenID)
	text("jti", e.JWTID)
	text("address", e.Address)
	text("request_id", e.RequestID)
	text("action", e.Action)
	text("target", e.Target)
	encoded("request", e.Request)
	text("outcome", e.Outcome)
	text("reason", e.Reason)
	encoded("result", e.Result)
	if e.Count > 0 {
		line.Int("count", e.Count)
	}
}

// Log is an audit log, in a file of its own or within the log of the process. A nil *Log records
// nothing. Its methods may be called from any goroutine.
type Log struct {
	logger   zerolog.Logger
	node     string
	path     string        // of the file; "": all lines go to logger
	maxDelay time.Duration // of a line
	writing  chan struct{} // has a value while a line is written to the file
	refusals refusalCounter
	stop     chan struct{}
	reporter sync.WaitGroup
}

// maxLineDelay is how long a line may take. After a longer time, the client may have given up,
// and a late force-release could hit the next holder of the lock.
const maxLineDelay = 5 * time.Second

// New returns a Log that writes the outcomes to a logger, and nothing else.
func New(logger zerolog.Logger) *Log { return &Log{logger: logger} }

// Open returns a Log that appends to a file. The caller must close it. A full disk is no
// error, so that a node can start: Begin then fails until the disk has space again. Outcomes
// that cannot be written to the file go to the logger.
func Open(path, node string, logger zerolog.Logger) (*Log, error) {
	l := &Log{logger: logger, node: node, path: path, maxDelay: maxLineDelay, writing: make(chan struct{}, 1), stop: make(chan struct{})}
	if err := appendLine(path, nil); err != nil && !errors.Is(err, platform.ErrDiskFull) {
		return nil, err
	}
	l.reporter.Go(l.reportRefusals)
	return l, nil
}

// Begin records that a request is about to be carried out. After an error, it must not be.
func (l *Log) Begin(e *Entry) error {
	if l == nil || l.path == "" {
		return nil
	}
	return l.writeToFile(e)
}

// End records the outcome of a request.
func (l *Log) End(e *Entry) {
	if l == nil {
		return
	}
	if l.path != "" {
		err := l.writeToFile(e)
		if err == nil {
			return
		}
		l.logger.Error().Err(err).Msg("the audit log cannot be written; its next line is here")
	}
	l.logger.Log().EmbedObject(e).Msg("audit")
}

// writeToFile gives up after maxDelay. The line may still be written then.
func (l *Log) writeToFile(e *Entry) error {
	var line bytes.Buffer
	encoder := zerolog.New(printable.Writer(&line))
	encoder.Log().Str("time", time.Now().UTC().Format("2006-01-02T15:04:05.000Z")).Str("node", l.node).EmbedObject(e).Send()
	timeout := time.After(l.maxDelay)
	select {
	case l.writing <- struct{}{}:
	case <-timeout:
		return errSlowDisk
	}
	written := make(chan error, 1)
	go func() {
		written <- appendLine(l.path, line.Bytes())
		<-l.writing
	}()
	select {
	case err := <-written:
		if err != nil {
			return fmt.Errorf("audit log: %w", err)
		}
		return nil
	case <-timeout:
		return errSlowDisk
	}
}

var errSlowDisk = errors.New("audit log: its disk takes too long for a line")

// CountRefusal counts a refused request. The next line about its caller and token has the number of
// refusals, and the other fields of the last one. Without a file, refusals are not recorded.
func (l *Log) CountRefusal(e Entry) {
	if l.HasFile() {
		l.refusals.count(e)
	}
}

// HasFile reports whether the log has a file of its own.
func (l *Log) HasFile() bool { return l != nil && l.path != "" }

// reportRefusals writes the lines about refusals until Close.
func (l *Log) reportRefusals() {
	next := time.Tick(refusalInterval)
	for isOpen := true; isOpen; {
		select {
		case <-next:
		case <-l.stop:
			isOpen = false
		}
		for _, e := range l.refusals.take() {
			l.End(e)
		}
	}
}

// Close writes the last refusals and waits for a line that is being written. It may be called
// once. If the disk hangs, so does Close.
func (l *Log) Close() error {
	if l == nil || l.path == "" {
		return nil
	}
	close(l.stop)
	l.reporter.Wait()
	l.writing <- struct{}{}
	<-l.writing
	return nil
}

const (
	// refusalInterval is the time between two lines about the refused requests of one caller.
	refusalInterval = time.Minute
	// maxRefusedCallers limits the callers that are counted apart. All others are counted
	// together, without a name.
	maxRefusedCallers = 1000
	// maxRefusedTokens limits the tokens of one caller that are counted apart. Anybody can make up ids, and must not
	// be able to crowd out the lines of other callers with them.
	maxRefusedTokens = 100
)

// refusalCounter has the refusals that are not in the audit log yet.
type refusalCounter struct {
	mu      sync.Mutex
	refused map[refusedAction]*Entry
	lines   map[string]int // the number of entries in refused, by caller
}

type refusedAction struct{ caller, tokenID, action string }

func refusedActionOf(e *Entry) refusedAction { return refusedAction{e.Caller, e.TokenID, e.Action} }

func (c *refusalCounter) count(e Entry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.refused == nil {
		c.refused, c.lines = make(map[refusedAction]*Entry), make(map[string]int)
	}
	if c.refused[refusedActionOf(&e)] == nil && c.lines[e.Caller] >= maxRefusedTokens {
		e.TokenID = ""
	}
	if c.refused[refusedActionOf(&e)] == nil && len(c.refused) >= maxRefusedCallers {
		e.Caller, e.TokenID, e.JWTID = "", "", ""
	}
	key := refusedActionOf(&e)
	e.Count = 1
	if earlier := c.refused[key]; earlier != nil {
		e.Count += earlier.Count
	} else {
		c.lines[e.Caller]++
	}
	c.refused[key] = &e
}

// take returns the entries and forgets them.
func (c *refusalCounter) take() map[refusedAction]*Entry {
	c.mu.Lock()
	defer c.mu.Unlock()
	refused := c.refused
	c.refused = nil
	return refused
}
