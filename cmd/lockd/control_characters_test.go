//go:build slow

package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/rs/zerolog"

	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/datadir"
	"lockd/internal/audit"
	"lockd/internal/testing/clitest"
	"lockd/internal/testing/testenv"
)

// controlText has C0, C1 and bidirectional controls, and a line that must not appear as one.
const (
	controlMark = "MARK"
	controlText = "\x1b[2J\r\x7f\u009b2J\u0085\u202e\u2066\u200f\u2028" + controlMark
	forgedLine  = "\nFORGED"
)

var rawControl = regexp.MustCompile(`[\x00-\x08\x0b-\x1f\x7f-\x{9f}\x{200f}\x{2028}\x{202e}\x{2066}]|(?m)^FORGED`)

func wantOnlyText(t *testing.T, what any, output string) {
	t.Helper()
	if found := rawControl.FindString(output); found != "" || !utf8.ValidString(output) {
		t.Errorf("%v prints %q in %q", what, found, output)
	}
}

var jsonString = regexp.MustCompile(`"(?:[^"\\]|\\.)*":?`)

// addControls appends controlText to the strings in a line of JSON, except those that commands parse or send back.
func addControls(line string) string {
	var member string
	return jsonString.ReplaceAllStringFunc(line, func(quoted string) string {
		if strings.HasSuffix(quoted, ":") {
			member = strings.Trim(quoted, `":`)
			return quoted
		}
		isTime := member == "at" || strings.HasSuffix(member, "_at") || strings.HasSuffix(member, "_since")
		if isTime || slices.Contains([]string{"code", "state", "id", "lease", "lease_id", "namespaces"}, member) {
			return quoted
		}
		text := controlText
		if slices.Contains([]string{"owner", "lock", "reason", "detail", "name", "rule", "rules"}, member) {
			text += forgedLine
		}
		// Raw where JSON allows it, as nodes send them.
		escaped := strings.NewReplacer("\x1b", `\u001b`, "\r", `\r`, "\n", `\n`).Replace(text)
		return quoted[:len(quoted)-1] + escaped + `"`
	})
}

// startControlProxy serves the API of a node as if users had put controlText wherever a response has text.
func startControlProxy(t *testing.T, dataDir string) string {
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", filepath.Join(dataDir, datadir.AdminSocket))
	}}
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		forwarded := r.Clone(r.Context())
		forwarded.URL.Scheme, forwarded.URL.Host, forwarded.RequestURI = "http", "localhost", ""
		resp, err := transport.RoundTrip(forwarded)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		defer resp.Body.Close()
		w.Header().Set("Content-Type", resp.Header.Get("Content-Type"))
		w.WriteHeader(resp.StatusCode)
		for lines := bufio.NewReader(resp.Body); err == nil; w.(http.Flusher).Flush() {
			var line string
			line, err = lines.ReadString('\n')
			io.WriteString(w, addControls(line))
		}
	}))
	t.Cleanup(proxy.Close)
	t.Cleanup(transport.CloseIdleConnections)
	return proxy.URL
}

// runUntilOutput stops a command when it prints, because some never exit by themselves.
func runUntilOutput(t *testing.T, args []string) string {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var out, errs bytes.Buffer
	cli.Run(ctx, program(), args, clitest.CancelOnWrite(&out, cancel), clitest.CancelOnWrite(&errs, cancel))
	return out.String() + errs.String()
}

func TestNoCommandPrintsControlCharacters(t *testing.T) {
	dir := filepath.Join(testenv.ShortTempDir(t), "data")
	node := start(t, io.Discard, "--data-dir", dir)
	t.Cleanup(func() { node.Stop() })
	t.Setenv("LOCKD_DATA_DIR", t.TempDir())
	t.Setenv("LOCKD_LEASE", markedLease)
	t.Setenv("LOCKD_IGNORE_LEADER_HINTS", "true")
	t.Setenv("LOCKD_ADDR", startControlProxy(t, dir))
	const lock = "jobs/nightly"
	hold := func() {
		status, body := node.Acquire(t, `{"ttl":"1h","owner":"o","metadata":{"k":"v"}}`)
		if status != http.StatusOK && status != http.StatusConflict {
			t.Fatalf("acquire: %d %v", status, body)
		}
	}

	// These succeed or wait, and must show the text. The walk adds all other commands, and most errors.
	showing := [][]string{
		{"locks"}, {"leases"}, {"status", lock}, {"watch", "jobs/", "--past"}, {"acquire", "--ttl=30s", lock},
		{"take", lock, "--reason", "test", "--now"}, {"history", lock}, {"cluster", "status"}, {"cluster", "groups"},
		{"access", "token", "ci", "read"}, {"access", "allow", "ci", "read"}, {"access", "can", "ci", "read", lock},
		{"access", "list"},
	}
	for i, line := range append(showing, clientCommandLines(t)...) {
		switch {
		case line[0] == "bench":
			line = append(line, "--duration=100ms")
		case slices.Equal(line, []string{"watch", "2"}):
			continue // that namespace has no events
		case slices.Equal(line, []string{"acquire", "--ttl=30s", "jobs/a"}):
			line = append(line, "--no-wait")
		}
		for _, format := range []string{"table", "json"} {
			hold()
			args := append(slices.Clone(line), "--output", format)
			output := runUntilOutput(t, args)
			wantOnlyText(t, args, output)
			if i < len(showing) && !strings.Contains(output, controlMark) {
				t.Errorf("%q does not show the text: %q", args, output)
			}
		}
	}

	hold()
	run := exec.Command(os.Args[0], "run", "--no-wait", lock, "--", "true")
	run.Env = append(os.Environ(), runMainVariable+"=1")
	output, err := run.CombinedOutput()
	if wantOnlyText(t, "run", string(output)); !bytes.Contains(output, []byte(controlMark)) {
		t.Errorf("run does not show the text: %v, %q", err, output)
	}
}

func TestNoCommandPrintsControlCharactersOfAnErrorPage(t *testing.T) {
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "\x9b"+controlText+forgedLine, http.StatusForbidden)
	}))
	defer proxy.Close()
	t.Setenv("LOCKD_ADDR", proxy.URL)
	t.Setenv("LOCKD_LEASE", markedLease)
	for _, line := range clientCommandLines(t) {
		wantOnlyText(t, line, runUntilOutput(t, line))
		wantOnlyText(t, line, runUntilOutput(t, append(line, "--"+controlText+forgedLine)))
	}
}

func TestLogsHaveNoControlCharacters(t *testing.T) {
	t.Parallel()
	const text = controlText + forgedLine
	request, err := json.Marshal(map[string]any{"reason": text, "rules": []string{text}})
	if err != nil {
		t.Fatal(err)
	}
	entry := &audit.Entry{Caller: text, Target: text, Request: request, Reason: text}
	colors := regexp.MustCompile(`\x1b\[\d+m`)
	for _, format := range []string{"json", "console"} {
		var out bytes.Buffer
		c := defaultConfig()
		c.LogFormat = format
		logger, w := newLogger(c, &out, func() { t.Error("a line was dropped") })
		logger.Error().Err(errors.New(text)).Str("path", text).Strs("names", []string{text}).Msg(text)
		audit.New(logger).End(entry)
		w.Close()
		wantOnlyText(t, fmt.Sprintf("the %s log", format), colors.ReplaceAllString(out.String(), ""))
		if got := strings.Count(out.String(), controlMark); got != 9 {
			t.Errorf("the %s log has the text %d times: %q", format, got, &out)
		}
	}

	path := filepath.Join(t.TempDir(), "audit.json")
	file, err := audit.Open(path, "n1", zerolog.Nop())
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(file.Begin(entry), file.Close()); err != nil {
		t.Fatal(err)
	}
	written, err := os.ReadFile(path)
	var line struct{ Request struct{ Reason string } }
	if err := errors.Join(err, json.Unmarshal(written, &line)); err != nil || line.Request.Reason != text {
		t.Errorf("the audit log has changed the text: %v, %q", err, written)
	}
	wantOnlyText(t, "the audit log", string(written))
}
