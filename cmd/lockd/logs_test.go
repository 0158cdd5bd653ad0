package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"os"
	"strings"
	"sync/atomic"
	"testing"
)

func TestLogLinesAreJSON(t *testing.T) {
	var out bytes.Buffer
	c := defaultConfig() // "auto" means json here, because a buffer is not a terminal
	logger, w := newLogger(c, &out, func() { t.Error("a line was dropped") })
	logger.Debug().Msg("too little to log")
	logger.Info().Str("rest", "127.0.0.1:8080").Msg("serving")
	w.Close()
	var line struct{ Level, Node, Rest, Message, Time string }
	if err := json.Unmarshal(out.Bytes(), &line); err != nil {
		t.Fatalf("%v: %s", err, out.String())
	}
	if line.Level != "info" || line.Node != "n1" || line.Rest != "127.0.0.1:8080" || line.Message != "serving" || line.Time == "" {
		t.Errorf("%+v", line)
	}
}

func TestConsoleLogLinesAreReadable(t *testing.T) {
	var out bytes.Buffer
	c := defaultConfig()
	c.LogFormat = "console"
	logger, w := newLogger(c, &out, func() {})
	logger.Warn().Msg("leader lost")
	w.Close()
	if text := out.String(); !strings.Contains(text, "leader lost") || strings.Contains(text, "{") {
		t.Errorf("%q", text)
	}
}

func TestConsoleShowsALevelForAuditLines(t *testing.T) {
	var out bytes.Buffer
	c := defaultConfig()
	c.LogFormat, c.LogLevel = "console", "error"
	logger, w := newLogger(c, &out, func() {})
	logger.Log().Msg("audit")
	w.Close()
	if text := out.String(); !strings.Contains(text, "INF") || !strings.Contains(text, "audit") {
		t.Errorf("%q", text)
	}
}

// A blocked pipe must not block the goroutines that write log lines. Dropped lines are
// counted, and reported when the pipe is read again.
func TestBlockedLogPipeDoesNotBlockLogging(t *testing.T) {
	read, write, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer read.Close()
	defer write.Close()
	var dropped atomic.Int64
	logger, w := newLogger(defaultConfig(), write, func() { dropped.Add(1) })

	const lines = 40_000 // more than the pipe and the queue can hold
	for range lines {
		logger.Info().Str("text", strings.Repeat("x", 100)).Msg("a line")
	}
	if dropped.Load() == 0 {
		t.Fatal("nothing was dropped")
	}

	written, reported := int64(0), int64(0)
	in := bufio.NewScanner(read)
	for reported < dropped.Load() && in.Scan() { // in one part, or in several
		var line struct {
			Message string
			Lines   int64
		}
		if err := json.Unmarshal(in.Bytes(), &line); err != nil {
			t.Fatalf("%v: %s", err, in.Bytes())
		}
		if reported += line.Lines; line.Lines == 0 {
			written++
		}
	}
	if reported != dropped.Load() || written != lines-reported {
		t.Errorf("%d lines: %d written, %d reported as dropped, %d counted", lines, written, reported, dropped.Load())
	}
	w.Close()
}
