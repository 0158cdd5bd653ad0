//go:build root

package audit

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// A full disk fails the line before an action, and the line after it goes to the log of the
// process. The file continues when there is space again.
func TestFullDisk(t *testing.T) {
	dir := t.TempDir()
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=8k"); err != nil {
		t.Fatal("mount a small disk: ", err)
	}
	defer syscall.Unmount(dir, 0)
	path, ballast := filepath.Join(dir, "audit.json"), filepath.Join(dir, "ballast")
	l := openTestLog(t, path)
	if err := os.WriteFile(ballast, make([]byte, 4096), 0o600); err != nil {
		t.Fatal(err)
	}
	entry := &Entry{Action: "a", Target: strings.Repeat("x", 3000)}
	if err := l.Begin(entry); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := l.Begin(entry); err == nil || !strings.Contains(err.Error(), "no space left") {
			t.Errorf("the disk is full, and the error is %v", err)
		}
	}
	l.End(&Entry{Action: "b", Outcome: "done"})
	if !strings.Contains(l.process.String(), `"action":"b"`) {
		t.Errorf("the log of the process has %s", &l.process)
	}
	l.close()
	if l = openTestLog(t, path); l.Begin(entry) == nil { // a node can start
		t.Error("a full disk accepts a line")
	}
	if err := os.Remove(ballast); err != nil {
		t.Fatal(err)
	}
	l.mustBegin("c")
	l.close()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if lines := strings.Split(strings.TrimSpace(string(text)), "\n"); len(lines) != 3 || !json.Valid([]byte(lines[0])) || !json.Valid([]byte(lines[2])) {
		t.Errorf("the file has %s", text)
	}
}
