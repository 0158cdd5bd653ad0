package main

import (
	_ "embed"
	"fmt"
	"regexp"
	"strings"
)

// survivorsText explains the machine mutants that no test can detect. They are counted
// separately. A test checks that each of them is still a mutant of the source.
//
//go:embed survivors.md
var survivorsText string

var survivorLine = regexp.MustCompile("^- (\\S+ \\S+: `.*` → `.*`): (.+)$")

// readSurvivors returns the explanations by survivorKey.
func readSurvivors() (map[string]string, error) {
	explained := make(map[string]string)
	for line := range strings.Lines(survivorsText) {
		line = strings.TrimSpace(line)
		if !strings.HasPrefix(line, "- ") {
			continue
		}
		parts := survivorLine.FindStringSubmatch(line)
		if parts == nil {
			return nil, fmt.Errorf("survivors.md: cannot read %q", line)
		}
		explained[parts[1]] = parts[2]
	}
	return explained, nil
}
