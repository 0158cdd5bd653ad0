package main

import (
	"encoding/json"
	"io"
	"time"

	"lockd/cmd/lockd/cli"
	"lockd/internal/printable"

	"github.com/rs/zerolog"
)

// newLogger returns the process's logger, which never blocks on out, and its cli.LogWriter,
// which the caller must close. dropped is called for each dropped line.
func newLogger(c Config, out io.Writer, dropped func()) (zerolog.Logger, *cli.LogWriter) {
	sink := printable.Writer(out)
	if c.LogFormat == "console" || (c.LogFormat == "auto" && cli.IsANSITerminal(out)) {
		sink = zerolog.ConsoleWriter{Out: out, TimeFormat: time.TimeOnly, FormatPrepare: prepareConsoleFields}
	}
	w := cli.NewLogWriter(sink, dropped, reportDropped)
	level, _ := zerolog.ParseLevel(c.LogLevel) // Validate has checked it
	logger := zerolog.New(w).Level(level).With().Timestamp().Str("node", c.Name).Logger()
	return logger, w
}

// prepareConsoleFields completes and escapes a line for a ConsoleWriter. Audit lines have no level, so that no
// --log-level hides them, and the writer would print "???" in its place.
func prepareConsoleFields(fields map[string]any) error {
	if fields[zerolog.LevelFieldName] == nil {
		fields[zerolog.LevelFieldName] = zerolog.LevelInfoValue
	}
	return escapeConsoleFields(fields)
}

// escapeConsoleFields escapes what a ConsoleWriter prints unquoted: the message, and objects and arrays. Its output
// cannot be escaped as a whole, because that has colors.
func escapeConsoleFields(fields map[string]any) error {
	for name, value := range fields {
		switch value := value.(type) {
		case string:
			// The audit log's "caller" has the name of zerolog's field for a source line, which is not quoted either.
			if name == zerolog.MessageFieldName || name == zerolog.CallerFieldName {
				fields[name] = printable.Line(value)
			}
		case map[string]any, []any:
			encoded, err := zerolog.InterfaceMarshalFunc(value)
			if err != nil {
				return err
			}
			fields[name] = json.RawMessage(printable.Escape(string(encoded)))
		}
	}
	return nil
}

func reportDropped(out io.Writer, lines int) {
	logger := zerolog.New(out).With().Timestamp().Logger()
	logger.Warn().Int("lines", lines).Msg("log lines dropped: the log was not read fast enough")
}
