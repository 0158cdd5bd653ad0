package clustercmd

import (
	"fmt"
	"io"
	"time"

	"lockd/api"
	"lockd/cmd/lockd/cli"
)

// changeProgress shows the progress of a change. On a terminal it redraws one line;
// otherwise it writes a line for each step.
type changeProgress struct {
	output        io.Writer
	isTerminal    bool
	lastLine      string
	lastState     api.ChangeState // the state in lastLine
	lastWrittenAt time.Time
}

const plainLineInterval = time.Second

func (p *changeProgress) showChange(c *api.Change) {
	line := progressLine(c)
	switch {
	case p.isTerminal:
		fmt.Fprintf(p.output, "\r%.79s\x1b[K", line) // a longer line would wrap, and could not be redrawn
	case line != p.lastLine && (c.State != p.lastState || time.Since(p.lastWrittenAt) >= plainLineInterval):
		p.lastLine, p.lastState, p.lastWrittenAt = line, c.State, time.Now()
		fmt.Fprintln(p.output, line)
	}
}

func (p *changeProgress) clearLine() {
	if p.isTerminal {
		fmt.Fprint(p.output, "\r\x1b[K")
	}
}

// progressLine returns a line such as "remove n3: running, 3 of 8 replicas: n4 catches up".
func progressLine(c *api.Change) string {
	line := changeTitle(c) + ": " + string(c.State)
	if text := progressText(c.Progress); text != "" {
		line += ", " + text
	}
	if c.Detail != "" {
		line += ": " + c.Detail
	}
	return cli.SanitizeText(line)
}
