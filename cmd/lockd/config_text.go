package main

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"
)

// misplacedNoBreakSpace matches a line with a no-break space before its value or its comment, as in text from a web
// page. YAML would take it for a part of the key or the value, so a path could silently name another directory.
var misplacedNoBreakSpace = regexp.MustCompile(`^[ \t]*([\w.-]+[ \t]*:?[ \t]*)?\x{a0}|^[^#]*\x{a0}#`)

// prepareConfigText returns a file of UTF-8 with "\n" at the end of each line, and with nothing in its empty lines and
// comment lines.
func prepareConfigText(raw []byte) (string, error) {
	lines := strings.Split(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(raw)), "\n")
	for i, line := range lines {
		line = strings.TrimPrefix(line, "\ufeff") // each of several concatenated files may have a byte order mark
		if content := strings.TrimSpace(line); content == "" || content[0] == '#' {
			line = "" // YAML would refuse a tab here, or a comment in Latin-1
		}
		isControl := func(r rune) bool { return r != '\t' && unicode.IsControl(r) }
		if !utf8.ValidString(line) || strings.ContainsFunc(line, isControl) {
			return "", fmt.Errorf("line %d: has bytes that are not text; save the file as UTF-8", i+1)
		}
		if misplacedNoBreakSpace.MatchString(line) {
			return "", fmt.Errorf("line %d: has a no-break space; replace it with a plain one", i+1)
		}
		lines[i] = line
	}
	return strings.Join(lines, "\n"), nil
}

// parseDocuments returns the root of each YAML document in a text.
func parseDocuments(text string) (roots []*yaml.Node, err error) {
	for decoder := yaml.NewDecoder(strings.NewReader(text)); ; {
		var document yaml.Node
		if err := decoder.Decode(&document); errors.Is(err, io.EOF) {
			return roots, nil
		} else if err != nil {
			return nil, err
		}
		roots = append(roots, document.Content...)
	}
}

var yamlErrorPrefix = regexp.MustCompile(`^yaml: (line \d+: )?`)

// locateSyntaxError adds the line to an error of parseDocuments. The parser names the line where it gave up, which for
// an unclosed quote is the end of the file. So this looks for the line from which on the text has that error.
func locateSyntaxError(text string, err error) error {
	reasonOf := func(err error) string { return yamlErrorPrefix.ReplaceAllString(err.Error(), "") }
	reason, lines := reasonOf(err), slices.Collect(strings.Lines(text))
	n := len(lines)
	for ; n > 1; n-- {
		if _, err := parseDocuments(strings.Join(lines[:n-1], "")); err == nil || reasonOf(err) != reason {
			break
		}
	}
	if strings.HasPrefix(strings.TrimLeft(lines[n-1], " "), "\t") {
		reason = "is indented with a tab; YAML needs spaces"
	}
	return fmt.Errorf("line %d: %s", n, reason)
}
