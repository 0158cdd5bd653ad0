package main

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v4"

	"lockd/cmd/lockd/cli"
)

// maxConfigBytes keeps a node from reading a wrong file, such as a backup, into memory.
const maxConfigBytes = 1 << 20

func readConfigFile(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	raw, err := io.ReadAll(io.LimitReader(file, maxConfigBytes+1))
	if len(raw) > maxConfigBytes {
		return nil, fmt.Errorf("%s is larger than %v", path, ByteSize(maxConfigBytes))
	}
	return raw, err
}

// parseFile parses a YAML mapping from flag names to values. A list of values may be a YAML list, and cluster a YAML
// mapping. Each error names its line.
func parseFile(flags *pflag.FlagSet, path string, raw []byte) (configSettings, error) {
	root, err := parseMapping(raw)
	if err != nil || root == nil {
		return configSettings{}, err
	}
	var values map[string]yaml.Node
	if err := root.Decode(&values); err != nil { // such as a repeated key
		return nil, withoutYAMLHeading(err)
	}
	keyLines := map[string]int{}
	for pair := range slices.Chunk(root.Content, 2) {
		keyLines[pair[0].Value] = pair[0].Line
	}
	found := configSettings{}
	var problems []error
	for _, key := range slices.Sorted(maps.Keys(values)) {
		node, flag := values[key], flags.Lookup(key)
		line, isOwn := keyLines[key]
		if !isOwn { // merged in by "<<"
			line = node.Line
		}
		if key == configFlag || flag == nil {
			names := slices.DeleteFunc(cli.FlagNames(flags), func(name string) bool { return name == configFlag })
			nearest := cli.DidYouMean(key, "", names)
			problems = append(problems, fmt.Errorf("line %d: unknown key %s%s", line, key, nearest))
			continue
		}
		value, err := yamlToFlagValue(flag, &node)
		if err != nil {
			problems = append(problems, fmt.Errorf("line %d: %s: %w", line, key, withoutYAMLHeading(err)))
			continue
		}
		isBlank := node.Kind == yaml.ScalarNode && node.Value == ""
		found[key] = configSetting{value: value, source: fmt.Sprintf("%s: line %d", path, line), isBlank: isBlank}
	}
	return found, errors.Join(problems...)
}

// parseMapping returns the one mapping of a file, or nil if the file has no settings.
func parseMapping(raw []byte) (*yaml.Node, error) {
	text, err := prepareConfigText(raw)
	if err != nil {
		return nil, err
	}
	roots, err := parseDocuments(text)
	if err != nil {
		return nil, locateSyntaxError(text, err)
	}
	var mapping *yaml.Node
	for i, root := range roots {
		switch {
		case isNull(root):
		case i > 0:
			// Merging is not safe: a node that has run with the first document alone could get another data-dir.
			return nil, fmt.Errorf(`line %d: a second YAML document begins; remove the "---" above it`, root.Line)
		case root.Kind != yaml.MappingNode:
			return nil, fmt.Errorf(`line %d: is not of the form "key: value"`, root.Line)
		default:
			mapping = root
		}
	}
	return mapping, nil
}

func isNull(node *yaml.Node) bool { return node.ShortTag() == "!!null" }

func yamlToFlagValue(flag *pflag.Flag, node *yaml.Node) (string, error) {
	if node.Kind == yaml.AliasNode {
		node = node.Alias
	}
	_, isList := flag.Value.(pflag.SliceValue)
	isPeers := flag.Value.Type() == new(PeerAddrs).Type() // the command may have wrapped the value
	isLocks := flag.Value.Type() == new(lockList).Type()
	switch {
	case !strings.HasPrefix(node.ShortTag(), "!!"):
		return "", fmt.Errorf("lockd does not know the tag %s", node.Tag)
	case isNull(node) && (flag.DefValue == "" || isList):
		return "", nil
	case isNull(node) && isPathFlag(flag) && node.Value != "":
		return node.Value, nil // resolvePaths refuses it, unless the data is in a directory of that name
	case isNull(node):
		return "", errors.New("has no value; write one, or remove the line")
	case node.Kind == yaml.ScalarNode:
		return node.Value, nil
	case node.Kind == yaml.SequenceNode && isLocks:
		var locks lockList
		err := node.Decode(&locks)
		return locks.String(), err
	case node.Kind == yaml.SequenceNode && (isList || isPeers || len(node.Content) <= 1):
		var items []string
		err := node.Decode(&items)
		return strings.Join(items, ","), err
	case node.Kind == yaml.MappingNode && (isPeers || len(node.Content) == 0):
		var peers PeerAddrs
		err := node.Decode((*map[string]string)(&peers))
		return peers.String(), err
	case isList || isLocks:
		return "", errors.New("takes a list, not a mapping")
	}
	return "", errors.New("takes one value, not a list or a mapping")
}

// withoutYAMLHeading returns the problems in a yaml.LoadErrors, each of which begins with its line.
func withoutYAMLHeading(err error) error {
	loadErrors, ok := errors.AsType[*yaml.LoadErrors](err)
	if !ok {
		return err
	}
	var problems []error
	for _, e := range loadErrors.Errors {
		problems = append(problems, fmt.Errorf("line %d: %s", e.Mark.Line, e.Message))
	}
	return errors.Join(problems...)
}
