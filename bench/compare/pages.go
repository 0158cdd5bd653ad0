package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// pageOfPart has the page that shows each part of the report, relative to the root of the repository.
var pageOfPart = map[string]string{summaryPart: "docs/performance.md", detailsPart: "bench/README.md"}

// updatePages replaces the tables of the pages under root with the tables in a report.
func updatePages(root, report string) error {
	for part, name := range pageOfPart {
		_, tables, _, err := cutPart(report, part)
		if err != nil {
			return fmt.Errorf("the report: %w", err)
		}
		path := filepath.Join(root, name)
		page, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		before, _, after, err := cutPart(string(page), part)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		begin, end := markersOf(part)
		if err := os.WriteFile(path, []byte(before+begin+tables+end+after), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// cutPart splits a text at the two markers of a part, and drops them.
func cutPart(text, part string) (before, between, after string, err error) {
	begin, end := markersOf(part)
	before, rest, _ := strings.Cut(text, begin)
	between, after, found := strings.Cut(rest, end)
	if !found {
		return "", "", "", fmt.Errorf("a marker of the part %q is missing", part)
	}
	return before, between, after, nil
}
