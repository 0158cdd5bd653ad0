package webui

import "testing"

// A node parses the pages only for their first visitor, so a broken one would not keep it from starting.
func TestAllTemplatesParse(t *testing.T) {
	files, err := pageFiles.ReadDir("pages")
	if err != nil {
		t.Fatal(err)
	}
	parsed := make(map[string]bool)
	for _, page := range parsePages() {
		for _, part := range page.Templates() {
			parsed[part.Name()] = true
		}
	}
	for _, file := range files {
		if !parsed[file.Name()] {
			t.Errorf("%s is part of no page", file.Name())
		}
	}
}
