package main

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"lockd/api"
	"lockd/cmd/lockd/cli"
)

// yamlEntry is a key of the access file with its value. The file is read node by node, and not into a struct, so that
// each error can name its line.
type yamlEntry struct {
	key   string
	label string // the keys from the top down to this one, for errors
	line  int
	value *yaml.Node
}

func (e *yamlEntry) errorf(format string, args ...any) error {
	if e.label == "" {
		return fmt.Errorf("line %d: %w", e.line, fmt.Errorf(format, args...))
	}
	return fmt.Errorf("line %d: %s: %w", e.line, e.label, fmt.Errorf(format, args...))
}

// locate adds a line to an error of the API's checks: that of the field at fault, or else that of the entry.
func (e *yamlEntry) locate(err error, fields map[string]*yamlEntry) error {
	if invalid, ok := errors.AsType[*api.InvalidError](err); ok && fields[invalid.Field] != nil {
		return fields[invalid.Field].errorf("%s", invalid.Reason)
	}
	return e.errorf("%w", err)
}

func withoutAlias(node *yaml.Node) *yaml.Node { return cmp.Or(node.Alias, node) }

// entries returns the entries of a mapping in the order of their lines. There are none if e is nil or has no value.
func (e *yamlEntry) entries() (entries []*yamlEntry, err error) {
	if e == nil || isNull(e.value) {
		return nil, nil
	}
	if e.value.Kind != yaml.MappingNode {
		return nil, e.errorf(`must have entries of the form "key: value"`)
	}
	firstLines := make(map[string]int)
	for pair := range slices.Chunk(e.value.Content, 2) {
		key := withoutAlias(pair[0])
		child := &yamlEntry{key: key.Value, line: pair[0].Line, value: withoutAlias(pair[1])}
		child.label = strings.TrimPrefix(e.label+": "+child.key, ": ")
		if !isText(key) {
			return nil, fmt.Errorf("line %d: a key must be a text; put it in quotes", child.line)
		}
		if first, isRepeated := firstLines[child.key]; isRepeated {
			return nil, child.errorf("is already in line %d", first)
		}
		firstLines[child.key] = child.line
		entries = append(entries, child)
	}
	return entries, nil
}

// fields returns the entries of a mapping by their keys, which must be among known.
func (e *yamlEntry) fields(known ...string) (map[string]*yamlEntry, error) {
	entries, err := e.entries()
	fields := make(map[string]*yamlEntry)
	for _, field := range entries {
		if !slices.Contains(known, field.key) {
			hint := cmp.Or(cli.DidYouMean(field.key, "", known), "; the keys here are "+strings.Join(known, ", "))
			return nil, field.errorf("unknown key%s", hint)
		}
		fields[field.key] = field
	}
	return fields, err
}

// isText is also true for a number or a date, which counts as it is written. A tag such as !vault would be ignored.
func isText(node *yaml.Node) bool {
	return node.Kind == yaml.ScalarNode && !isNull(node) && strings.HasPrefix(node.ShortTag(), "!!")
}

// readText leaves to alone if e is nil. A blank value is an error: a template with a missing variable writes one, and
// the default may trust more.
func (e *yamlEntry) readText(to *string) error {
	switch {
	case e == nil:
	case isNull(e.value), isText(e.value) && e.value.Value == "":
		return e.errorf("has no value; write one, or remove the key")
	case !isText(e.value):
		return e.errorf("must be one text")
	default:
		*to = e.value.Value
	}
	return nil
}

// readTexts leaves to alone if e is nil.
func (e *yamlEntry) readTexts(to *[]string, example string) error {
	if e == nil {
		return nil
	}
	if e.value.Kind != yaml.SequenceNode {
		return e.errorf("must be a list, such as %s", example)
	}
	for _, item := range e.value.Content {
		if item = withoutAlias(item); !isText(item) || item.Value == "" {
			return e.errorf("must be a list of texts, such as %s; a space after a colon needs quotes", example)
		}
		*to = append(*to, item.Value)
	}
	return nil
}

// readBool leaves to alone if e is nil.
func (e *yamlEntry) readBool(to *bool) error {
	if e != nil && (isNull(e.value) || e.value.Decode(to) != nil) {
		return e.errorf("must be true or false")
	}
	return nil
}
