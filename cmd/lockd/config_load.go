package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"lockd/cmd/lockd/cli"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"
)

// configFlag names the file, and is not a key in it.
const configFlag = "config"

// load completes and validates the configuration, of which flags has what the command line says. A
// flag takes precedence over the environment, the environment over the file, and the file over the
// default. An unknown flag or key is an error, because a misspelled setting would otherwise silently
// keep its default. The environment is shared with other programs: see readEnvironment.
func (c *Config) load(flags *pflag.FlagSet, environ []string) error {
	settings, ignored, err := readEnvironment(flags, environ)
	c.ignoredVariables = ignored
	if err == nil {
		settings, err = withFileSettings(flags, settings)
	}
	if err == nil {
		err = settings.applyToFlags(flags)
	}
	if err == nil {
		err = c.Validate()
	}
	if err != nil {
		return cli.UsageError{Err: err}
	}
	return nil
}

// configSetting is a value and its source, which error messages name.
type configSetting struct{ value, source string }

// configSettings maps flag names to settings from the environment or the file.
type configSettings map[string]configSetting

// applyToFlags sets all flags that are not on the command line.
func (s configSettings) applyToFlags(flags *pflag.FlagSet) error {
	var problems []error
	for _, name := range slices.Sorted(maps.Keys(s)) {
		if flags.Changed(name) {
			continue
		}
		if err := flags.Lookup(name).Value.Set(s[name].value); err != nil {
			problems = append(problems, fmt.Errorf("%s: %q: %w", s[name].source, s[name].value, err))
		}
	}
	return errors.Join(problems...)
}

// withFileSettings returns the settings in env and, for other names, those in the file that --config
// or LOCKD_CONFIG names. LOCKD_CONFIG itself is not a setting of the node.
func withFileSettings(flags *pflag.FlagSet, env configSettings) (configSettings, error) {
	path := cmp.Or(flags.Lookup(configFlag).Value.String(), env[configFlag].value)
	delete(env, configFlag)
	if path == "" {
		return env, nil
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("--config: %w", err)
	}
	found, err := parseFile(flags, path, text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	maps.Copy(found, env)
	return found, nil
}

// parseFile parses a YAML mapping from flag names to values. A list of values may be a
// YAML list, and cluster a YAML mapping.
func parseFile(flags *pflag.FlagSet, path string, text []byte) (configSettings, error) {
	var keys map[string]yaml.Node
	if err := yaml.Unmarshal(text, &keys); err != nil {
		return nil, err
	}
	found := configSettings{}
	var problems []error
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		node := keys[key]
		if key == configFlag || flags.Lookup(key) == nil {
			names := slices.DeleteFunc(cli.FlagNames(flags), func(name string) bool { return name == configFlag })
			problems = append(problems, fmt.Errorf("line %d: unknown key %s%s", node.Line, key, cli.DidYouMean(key, "", names)))
			continue
		}
		value, err := yamlToFlagValue(&node)
		if err != nil {
			problems = append(problems, fmt.Errorf("line %d: %s: %w", node.Line, key, err))
			continue
		}
		found[key] = configSetting{value, path + ": " + key}
	}
	return found, errors.Join(problems...)
}

func yamlToFlagValue(node *yaml.Node) (string, error) {
	switch node.Kind {
	case yaml.ScalarNode:
		return node.Value, nil
	case yaml.SequenceNode:
		var items []string
		err := node.Decode(&items)
		return strings.Join(items, ","), err
	case yaml.MappingNode:
		var peers PeerAddrs
		err := node.Decode((*map[string]string)(&peers))
		return peers.String(), err
	default:
		return "", errors.New("is neither a value, a list nor a mapping")
	}
}
