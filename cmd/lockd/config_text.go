package main

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// keyPrefix matches a line up to its value. Text that was copied from a web page can have no-break spaces there.
var keyPrefix = regexp.MustCompile(`^[ \x{a0}]*([\w.-]+[ \x{a0}]*:|-)[ \x{a0}]+`)

var plainSpaces = strings.NewReplacer("\u00a0", " ")

// decodeConfigText returns a file as UTF-8 with "\n" at the end of each line, whichever editor has saved it.
func decodeConfigText(raw []byte) (string, error) {
	text := string(raw)
	if order := utf16Order(raw); order != nil {
		units := make([]uint16, len(raw)/2)
		for i := range units {
			units[i] = order.Uint16(raw[2*i:])
		}
		text = string(utf16.Decode(units))
	}
	lines := strings.Split(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(text), "\n")
	for i, line := range lines {
		line = strings.TrimPrefix(line, "\ufeff") // each of several concatenated files may have a byte order mark
		if content := strings.TrimSpace(line); content == "" || content[0] == '#' {
			line = "" // YAML would refuse a tab here, or a comment in Latin-1
		}
		if strings.HasPrefix(strings.TrimSpace(line), "```") {
			return "", fmt.Errorf("line %d: is a Markdown code fence; remove the lines that begin with ```", i+1)
		}
		isControl := func(r rune) bool { return r != '\t' && unicode.IsControl(r) }
		if !utf8.ValidString(line) || strings.ContainsFunc(line, isControl) {
			return "", fmt.Errorf("line %d: has bytes that are not text; save the file as UTF-8", i+1)
		}
		lines[i] = keyPrefix.ReplaceAllStringFunc(line, plainSpaces.Replace)
	}
	return strings.Join(lines, "\n"), nil
}

// utf16Order returns nil unless a file is UTF-16. Without a byte order mark, its first character is ASCII.
func utf16Order(raw []byte) binary.ByteOrder {
	switch {
	case len(raw) < 2 || len(raw)%2 != 0:
		return nil
	case bytes.HasPrefix(raw, []byte{0xff, 0xfe}), raw[0] != 0 && raw[1] == 0:
		return binary.LittleEndian
	case bytes.HasPrefix(raw, []byte{0xfe, 0xff}), raw[0] == 0 && raw[1] != 0:
		return binary.BigEndian
	}
	return nil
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

// locateSyntaxError adds the line to an error of parseDocuments. The parser names no line for some errors, and the
// start of the enclosing block for others. So this looks for the line from which on the text has that error.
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
