package main

import (
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// Deliberate mutants are written as diffs without line numbers:
//
//	== name
//	S3, R6: the broken promises and rules, and how
//	killed by lease: TestScripts/exclusive
//	@@ lease/acquire.go
//	 an unchanged line
//	-a removed line
//	+an added line
//
// The line "killed by" is optional. It names a suite and the test or script in it that fails with
// the mutant.
//
// A mutant may have several @@ parts. The old lines of a part must occur exactly once in
// the file. So a change of these lines also requires a new version of the mutant.
//
//go:embed deliberate/*.diff
var deliberateFiles embed.FS

// diffHunk is one @@ part of a deliberate mutant.
type diffHunk struct {
	file             string
	oldText, newText strings.Builder
}

var brokenRulePattern = regexp.MustCompile(`^((S[1-6]|R[0-9]+|R-time)(, |: ))+\S`)

// deliberateMutants returns all deliberate mutants. The error names each one that no longer applies.
func deliberateMutants(root string) ([]*mutant, error) {
	all, err := readDeliberateMutants()
	for _, m := range all {
		err = errors.Join(err, m.applyHunks(root))
	}
	return all, err
}

// readDeliberateMutants returns all deliberate mutants without applying them to the source.
func readDeliberateMutants() (all []*mutant, err error) {
	files, _ := fs.Glob(deliberateFiles, "deliberate/*") // fails only for a malformed pattern
	for _, file := range files {
		text, _ := deliberateFiles.ReadFile(file) // an embedded file can always be read
		mutants, err := parseDeliberateMutants(string(text))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		all = append(all, mutants...)
	}
	return all, nil
}

func parseDeliberateMutants(text string) ([]*mutant, error) {
	var mutants []*mutant
	var s *mutant
	var h *diffHunk
	for line := range strings.Lines(text) {
		mark, rest := line[:1], line[1:]
		switch {
		case strings.HasPrefix(line, "== "):
			s, h = &mutant{name: strings.TrimSpace(line[3:])}, nil
			mutants = append(mutants, s)
		case strings.TrimSpace(line) == "" || mark == "#":
			h = nil
		case s == nil:
			return nil, fmt.Errorf("%q is before the first ==", line)
		case strings.HasPrefix(line, "@@ "):
			s.hunks = append(s.hunks, diffHunk{file: strings.TrimSpace(line[3:])})
			h = &s.hunks[len(s.hunks)-1]
		case h == nil && s.brokenRule == "" && brokenRulePattern.MatchString(line):
			s.brokenRule = strings.TrimSpace(line)
		case h == nil && strings.HasPrefix(line, "killed by "):
			s.killer.suite, s.killer.name, _ = strings.Cut(strings.TrimSpace(line[len("killed by "):]), ": ")
		case h != nil && mark == " ":
			h.oldText.WriteString(rest)
			h.newText.WriteString(rest)
		case h != nil && mark == "-":
			h.oldText.WriteString(rest)
		case h != nil && mark == "+":
			h.newText.WriteString(rest)
		default:
			return nil, fmt.Errorf("mutant %s: cannot read %q", s.name, line)
		}
	}
	return mutants, nil
}

// applyHunks sets changedFiles, or returns an error if the mutant no longer applies.
func (m *mutant) applyHunks(root string) error {
	m.changedFiles = make(map[string]string)
	for i := range m.hunks {
		h := &m.hunks[i]
		text, ok := m.changedFiles[h.file]
		if !ok {
			raw, err := os.ReadFile(filepath.Join(root, h.file))
			if err != nil {
				return fmt.Errorf("mutant %s no longer applies: %w", m.name, err)
			}
			text = string(raw)
		}
		// The old lines must begin at the start of a line.
		old := "\n" + h.oldText.String()
		before, after, _ := strings.Cut("\n"+text, old)
		if n := strings.Count("\n"+text, old); n != 1 || old == "\n" {
			return fmt.Errorf("mutant %s no longer applies: its old lines occur %d times in %s:%s", m.name, n, h.file, old)
		}
		if i == 0 {
			m.file, m.line = h.file, 1+strings.Count(before, "\n")
		}
		m.changedFiles[h.file] = strings.TrimPrefix(before+"\n"+h.newText.String()+after, "\n")
	}
	if len(m.hunks) == 0 || m.brokenRule == "" {
		return fmt.Errorf("mutant %s breaks no rule, or changes nothing", m.name)
	}
	return nil
}
