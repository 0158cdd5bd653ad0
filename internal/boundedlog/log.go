// Package boundedlog writes warnings whose number depends on clients, so that a flood cannot fill the log.
package boundedlog

import (
	"sync"
	"time"

	"github.com/rs/zerolog"
)

// period is the time for which a Log's limit holds.
const period = time.Minute

// Log writes a limited number of lines a minute. After a minute with more, it writes how many it has left out. Unlike
// zerolog's samplers, it thus never hides the size of a flood. It is safe for concurrent use.
type Log struct {
	logger  zerolog.Logger
	subject string
	limit   int

	mu    sync.Mutex
	count int // of the lines in the current period, with those left out; 0 between periods
}

// New returns a Log for lines about a subject, such as "expired holds".
func New(logger zerolog.Logger, subject string, linesPerMinute int) *Log {
	return &Log{logger: logger, subject: subject, limit: linesPerMinute}
}

// Warn starts a line. Beyond the limit it returns nil, on which the methods of an event do nothing.
func (l *Log) Warn() *zerolog.Event {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.count++; l.count == 1 {
		time.AfterFunc(period, l.endPeriod)
	}
	if l.count > l.limit {
		return nil
	}
	return l.logger.Warn()
}

func (l *Log) endPeriod() {
	l.mu.Lock()
	omitted := l.count - l.limit
	l.count = 0
	l.mu.Unlock()
	if omitted > 0 {
		l.logger.Warn().Int("count", omitted).Msg("left out further " + l.subject + " of the last minute")
	}
}
