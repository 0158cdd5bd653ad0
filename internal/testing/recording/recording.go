// Package recording stores what a state machine did with a sequence of log entries, so that two versions of lockd can
// be compared after every entry. docs/design/testing-releases.md describes its use.
//
// The package is also compiled into the source of releases, so it imports only the standard library.
package recording

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
)

// A Log is the history of one state machine.
type Log struct {
	Snapshot     []byte `json:",omitempty"` // the state before the first entry, unless the group is new
	RecordBudget int    `json:",omitempty"` // for the entries that name none
	Entries      []Entry
}

// An Entry is a command and its effect. A budget of 0 is the default.
type Entry struct {
	Index, Term  uint64
	Command      []byte
	RecordBudget int    `json:",omitempty"`
	LaneBudget   int64  `json:",omitempty"`
	StateHash    string `json:",omitempty"` // of the snapshot after the entry
	OutcomeHash  string `json:",omitempty"` // of the result, the events and the timers
}

// Hash returns the short hash by which an Entry identifies a state or an outcome.
func Hash(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:4])
}

// Read returns the logs in a file. A file without logs is an error, because it would pass every comparison.
func Read(path string) ([]Log, error) {
	raw, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	text, err := gzip.NewReader(bytes.NewReader(raw))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	var logs []Log
	if err := json.NewDecoder(text).Decode(&logs); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if len(logs) == 0 {
		return nil, fmt.Errorf("%s has no logs", path)
	}
	return logs, nil
}

// Write stores logs as compressed JSON.
func Write(path string, logs []Log) error {
	var raw bytes.Buffer
	text := gzip.NewWriter(&raw)
	if err := errors.Join(json.NewEncoder(text).Encode(logs), text.Close()); err != nil {
		return err
	}
	return os.WriteFile(path, raw.Bytes(), 0o600)
}
