package main

import (
	"fmt"
	"strings"
)

// mutant is one change of the source.
type mutant struct {
	name         string // of the operator or the deliberate mutant
	brokenRule   string // "" for machine mutants
	file         string // in which the mutant is reported
	line         int
	functionName string // the function that contains the change
	// changedFiles has the new content of each changed file, by its path in the module with
	// slashes.
	changedFiles map[string]string
	// linesBefore and linesAfter are the changed lines, with single spaces.
	linesBefore, linesAfter string
	// survivalReason is the explanation in survivors.md, "" if there is none.
	survivalReason string
	// killer is the test that is tried first. It is zero if the mutant names none.
	killer namedTest
	// hunks are the changes of a deliberate mutant.
	hunks []diffHunk
	// sharedID selects the mutant in the shared build. It is "" if the mutant needs its own build.
	sharedID string
}

// namedTest is a test or subtest of a suite. An empty name stands for all tests of the suite.
type namedTest struct{ suite, name string }

// packageDir returns the directory of the mutated package.
func (m *mutant) packageDir() string { return m.file[:strings.LastIndexByte(m.file, '/')] }

// reportLine describes the mutant in the report.
func (m *mutant) reportLine() string {
	if m.brokenRule != "" {
		return fmt.Sprintf("%s:%d %s (%s)", m.file, m.line, m.name, m.brokenRule)
	}
	return fmt.Sprintf("%s:%d %s, %s: %s → %s", m.file, m.line, m.functionName, m.name, shortenText(m.linesBefore), shortenText(m.linesAfter))
}

// survivorKey identifies a machine mutant in survivors.md. It does not change as long as
// the mutated line stays the same.
func (m *mutant) survivorKey() string {
	if m.brokenRule != "" {
		return m.reportLine()
	}
	return fmt.Sprintf("%s %s: `%s` → `%s`", m.file, m.functionName, m.linesBefore, m.linesAfter)
}

func shortenText(text string) string {
	if text == "" {
		return "(nothing)"
	}
	if r := []rune(text); len(r) > 90 {
		return string(r[:90]) + "…"
	}
	return text
}

func collapseSpaces(text string) string { return strings.Join(strings.Fields(text), " ") }
