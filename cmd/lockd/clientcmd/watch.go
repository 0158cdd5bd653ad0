package clientcmd

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/clientcmd/connect"
	"lockd/internal/printable"
)

// eventWatch follows the events of a namespace over several connections.
type eventWatch struct {
	call
	path     string
	greeting string // for standard error once the first stream is open; "" for none
	lastID   string // after which the next stream resumes; "" until a stream has sent an id
	hasBegun bool   // a stream was open, so a gap before the next one can hide events
	printErr error  // after which there is nothing more to do
}

// watchCommand is lockd watch: it prints a line for each event of a namespace, until its context
// ends. When its JWT expires, it reconnects with the next one, and exits if there is none.
func watchCommand(f *pflag.FlagSet) cli.RunFunc {
	w := new(eventWatch)
	past := f.Bool("past", false, "start with the events of the last few minutes")
	w.BindFlags(f)
	w.MaxWait = connect.EndlessWait
	return w.Runnable(func(ctx context.Context) error {
		namespace, prefix, hasSlash := strings.Cut(w.Args[0], "/")
		if !hasSlash { // other commands take a single word for a lock, so silence would suggest that this lock is idle
			w.greeting = fmt.Sprintf("watching the namespace %q; a lock of that name is default/%[1]s", namespace)
		}
		w.path = "/v1/namespaces/" + url.PathEscape(namespace) + "/events?prefix=" + url.QueryEscape(prefix)
		if *past {
			w.lastID = "0"
		}
		for attempt := 0; ; attempt++ {
			nodes := w.Client.Nodes(ctx)
			node := nodes[attempt%len(nodes)]
			err := w.readStream(ctx, node)
			if ctx.Err() != nil {
				return nil
			}
			if w.printErr != nil || !connect.IsRetryable(err) {
				return err
			}
			fmt.Fprintf(w.Stderr, "lockd watch: %s: %s; trying again\n", node, cli.SanitizeText(err.Error()))
			select {
			case <-ctx.Done():
			case <-time.After(watchRetryPause):
			}
		}
	})
}

const (
	// watchRetryPause is the time before the command asks the next node for events.
	watchRetryPause = time.Second
	// maxStartSilence and maxStreamSilence are how long a node may send nothing at the start of a
	// stream, and later. It begins each stream with a comment, and sends one every 15 s.
	maxStartSilence  = 8 * time.Second
	maxStreamSilence = 40 * time.Second
)

var errSilentStream = errors.New("the node does not answer")

// lostEvent is the data with which a node says that events are missing.
const lostEvent = `{"type":"lost"}`

// readStream prints events from one node until the connection ends. If it cannot resume the previous stream, it says
// that events may be missing.
func (w *eventWatch) readStream(ctx context.Context, node string) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silence := time.AfterFunc(maxStartSilence, func() { cancel(errSilentStream) })
	defer silence.Stop()
	resp, err := w.Client.SendTo(ctx, node, client.Request{Path: w.path, Header: http.Header{"Last-Event-Id": {w.lastID}}})
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	defer resp.Body.Close()
	if w.hasBegun && w.lastID == "" {
		if w.printErr = w.printEvent(lostEvent); w.printErr != nil {
			return w.printErr
		}
	}
	if !w.hasBegun && w.greeting != "" {
		fmt.Fprintf(w.Stderr, "lockd watch: %s\n", cli.SanitizeText(w.greeting))
	}
	w.hasBegun = true
	lines := bufio.NewScanner(resp.Body)
	id, data := "", ""
	for lines.Scan() {
		silence.Reset(maxStreamSilence)
		field, value, _ := strings.Cut(lines.Text(), ": ")
		switch {
		case field == "id":
			id = value
		case field == "data":
			data = value
		case lines.Text() == "": // only now is the event complete: a stream can break within a line
			if data != "" {
				if w.printErr = w.printEvent(data); w.printErr != nil {
					return w.printErr
				}
			}
			w.lastID, data = cmp.Or(id, w.lastID), ""
		}
	}
	return cmp.Or(context.Cause(ctx), lines.Err(), io.ErrUnexpectedEOF)
}

func (w *eventWatch) printEvent(data string) error {
	if w.Output == "json" {
		_, err := fmt.Fprintln(w.Stdout, printable.Escape(data))
		return err
	}
	var e api.Event
	if err := json.Unmarshal([]byte(data), &e); err != nil {
		return err
	}
	if e.Type == "lost" {
		_, err := fmt.Fprintln(w.Stdout, "some events may be missing: the stream cannot continue where it stopped")
		return err
	}
	line := fmt.Sprintf("%s  %-9s  %s/%s", formatLocalTime(e.At), e.Type, e.Namespace, e.Lock)
	if e.Owner != "" {
		line += "  " + e.Owner
	}
	if e.Token != 0 {
		line += fmt.Sprintf("  token %d", e.Token)
	}
	if slots := e.Slots.Items(); len(slots) > 0 {
		line += "  slot " + slotsText(slots, e.Resources.Items())
	}
	if e.ExitStatus != nil {
		ended := api.Hold{End: e.Type, ExitStatus: e.ExitStatus, Reason: e.Reason}
		line += "  (" + ended.DescribeEnd() + ")"
	} else if e.Reason != "" {
		line += "  (" + e.Reason + ")"
	}
	_, err := fmt.Fprintln(w.Stdout, cli.SanitizeText(line))
	return err
}
