package cli

import (
	"fmt"
	"io"
	"sync"
	"time"
)

const redrawInterval = 200 * time.Millisecond

// Progress shows the current step of a long command in one line of a terminal, with the time that the step has taken.
// Elsewhere it writes nothing. Its methods may be called from any goroutine.
type Progress struct {
	terminal io.Writer // nil if the output is none
	stop     func()

	mu      sync.Mutex
	step    string
	amount  func(elapsed time.Duration) string
	beganAt time.Time
}

// StartProgress returns a Progress that writes to out. The caller must call Close before it prints anything else.
func StartProgress(out io.Writer) *Progress {
	if !IsANSITerminal(out) {
		return &Progress{stop: func() {}}
	}
	return startProgressOnTerminal(out)
}

func startProgressOnTerminal(terminal io.Writer) *Progress {
	p := &Progress{terminal: terminal}
	closed := make(chan struct{})
	var redrawing sync.WaitGroup
	redrawing.Go(func() {
		for {
			select {
			case <-closed:
				return
			case <-time.After(redrawInterval):
				p.mu.Lock()
				p.draw()
				p.mu.Unlock()
			}
		}
	})
	p.stop = sync.OnceFunc(func() {
		close(closed)
		redrawing.Wait()
		p.mu.Lock()
		defer p.mu.Unlock()
		fmt.Fprint(terminal, "\r\x1b[K")
		p.terminal = nil
	})
	return p
}

// Report shows a step with the share of its work that is done. total is 0 if it is unknown.
func (p *Progress) Report(step string, done, total int64) {
	p.show(step, func(elapsed time.Duration) string {
		if total == 0 {
			return elapsed.String()
		}
		return fmt.Sprintf("%d%%, %v", 100*done/total, elapsed)
	})
}

// reportBytes shows a step that has transferred some bytes of an unknown number.
func (p *Progress) reportBytes(step string, done int64) {
	p.show(step, func(elapsed time.Duration) string {
		return fmt.Sprintf("%.1f MiB, %v", float64(done)/(1<<20), elapsed)
	})
}

// ReportTimed shows a step that lasts for a duration, or an unknown time if that is 0.
func (p *Progress) ReportTimed(step string, duration time.Duration) {
	p.show(step, func(elapsed time.Duration) string {
		if duration == 0 {
			return elapsed.String()
		}
		return fmt.Sprintf("%v of %v", min(elapsed, duration), duration)
	})
}

// CountBytes returns a writer that discards its input, and reports its size as the progress of a step.
func (p *Progress) CountBytes(step string) io.Writer { return &byteCounter{progress: p, step: step} }

// Close erases the line. Later reports have no effect.
func (p *Progress) Close() { p.stop() }

func (p *Progress) show(step string, amount func(time.Duration) string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.amount = amount
	if step != p.step {
		p.step, p.beganAt = step, time.Now()
		p.draw()
	}
}

// draw needs p.mu. It cuts the line, because one that wraps cannot be redrawn.
func (p *Progress) draw() {
	if p.terminal != nil && p.step != "" {
		line := p.step + ": " + p.amount(time.Since(p.beganAt).Truncate(time.Second))
		fmt.Fprintf(p.terminal, "\r%.79s\x1b[K", SanitizeText(line))
	}
}

type byteCounter struct {
	progress *Progress
	step     string
	count    int64
}

// Write implements io.Writer.
func (c *byteCounter) Write(b []byte) (int, error) {
	c.count += int64(len(b))
	c.progress.reportBytes(c.step, c.count)
	return len(b), nil
}
