package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/datadir"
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
	if err != nil {
		return cli.UsageError{Err: err}
	}
	maps.DeleteFunc(settings, func(name string, _ configSetting) bool { return flags.Changed(name) })
	if _, isSet := settings["listen"]; !isSet && !flags.Changed("listen") && hasContainerNetwork(environ) {
		c.Addrs.Listen = containerListen
	}
	_, hasPeerSetting := settings["peer-listen"]
	c.isPeerListenSet = hasPeerSetting || flags.Changed("peer-listen")
	err = settings.applyToFlags(flags)
	if err == nil {
		err = c.normalize(flags)
	}
	if err == nil {
		err = c.Validate()
	}
	if err != nil {
		return cli.UsageError{Err: settings.addSources(err)}
	}
	c.noteUnusedSettings(flags)
	c.warnings = append(c.warnings, settings.blankWarnings(flags)...)
	return nil
}

// configSetting is a value and its source, which error messages name: a variable, or a line of the file.
type configSetting struct {
	value, source string
	isBlank       bool // the file has nothing or "" after the key, as opposed to an explicit null or []
}

// configSettings maps flag names to settings from the environment or the file.
type configSettings map[string]configSetting

func (s configSettings) applyToFlags(flags *pflag.FlagSet) error {
	cli.AcceptLiterals(flags) // lockd init and lockd join read the file into flags that belong to no command
	var problems []error
	for _, name := range slices.Sorted(maps.Keys(s)) {
		flag := flags.Lookup(name)
		if err := flag.Value.Set(flagText(flag, s[name].value)); err != nil {
			problems = append(problems, fmt.Errorf("%s: %q: %w", name, s[name].value, err))
		}
	}
	return errors.Join(problems...)
}

// blankWarnings names the blank settings that count as not given. A template with a missing variable writes such lines,
// and the node would silently run without its zone, its peers or its audit log.
func (s configSettings) blankWarnings(flags *pflag.FlagSet) (warnings []string) {
	for _, name := range slices.Sorted(maps.Keys(s)) {
		if flag := flags.Lookup(name); s[name].isBlank && flag.Value.String() == flag.DefValue {
			warnings = append(warnings, fmt.Sprintf(
				"%s: %s has no effect: its value is empty; write one, or remove the line", s[name].source, name))
		}
	}
	return warnings
}

// booleanWords are the booleans of YAML 1.1, which pflag does not know.
var booleanWords = map[string]string{"yes": "true", "on": "true", "no": "false", "off": "false"}

// flagText returns a value of the environment or the file in the form that its flag parses.
func flagText(flag *pflag.Flag, value string) string {
	if isPathFlag(flag) {
		return value // a directory with this very name may exist: see datadir.ResolvePath
	}
	value = datadir.Unquote(value)
	switch flag.Value.Type() {
	case "bool":
		return cmp.Or(booleanWords[strings.ToLower(value)], value)
	case "stringSlice", "nodes":
		return strings.ReplaceAll(value, "\n", ",") // pflag would drop all lines but the first
	}
	return value
}

// isPathFlag relies on the placeholder that the help shows for the flag's value.
func isPathFlag(flag *pflag.Flag) bool {
	placeholder, _ := pflag.UnquoteUsage(flag)
	return placeholder == "file" || placeholder == "directory"
}

// normalize resolves the paths and trims the lists of all flags, whichever source has set them.
func (c *Config) normalize(flags *pflag.FlagSet) error {
	var problems []error
	flags.VisitAll(func(flag *pflag.Flag) {
		var err error
		switch list, isList := flag.Value.(pflag.SliceValue); {
		case isPathFlag(flag):
			err = c.resolvePaths(flag)
		case isList && len(list.GetSlice()) > 0:
			items := list.GetSlice()
			for i, item := range items {
				items[i] = strings.TrimSpace(item)
			}
			err = list.Replace(slices.DeleteFunc(items, func(item string) bool { return item == "" }))
		}
		if err != nil {
			problems = append(problems, fmt.Errorf("%s: %w", flag.Name, err))
		}
	})
	return errors.Join(problems...)
}

func (c *Config) resolvePaths(flag *pflag.Flag) error {
	list, isList := flag.Value.(pflag.SliceValue)
	paths := []string{flag.Value.String()}
	if isList {
		paths = list.GetSlice()
	}
	for i, written := range paths {
		path, warning, err := datadir.ResolvePath(written)
		if err != nil {
			return err
		}
		if warning != "" {
			c.warnings = append(c.warnings, flag.Name+": "+warning)
		}
		paths[i] = path
	}
	if isList {
		return list.Replace(paths)
	}
	return flag.Value.Set(paths[0])
}

// addSources puts the variable or the line of a setting before each problem, which begins with the setting's name.
func (s configSettings) addSources(problems error) error {
	var located strings.Builder
	for problem := range strings.Lines(problems.Error()) {
		name, _, _ := strings.Cut(problem, ": ")
		if setting, found := s[name]; found {
			located.WriteString(setting.source + ": ")
		}
		located.WriteString(problem)
	}
	return errors.New(located.String())
}

// configPath returns the file that --config or else LOCKD_CONFIG names, or "".
func configPath(flags *pflag.FlagSet, variable string) (string, error) {
	path, _, err := datadir.ResolvePath(cmp.Or(flags.Lookup(configFlag).Value.String(), variable))
	return path, err
}

// withFileSettings returns the settings in env and, for other names, those in the file that --config
// or LOCKD_CONFIG names. LOCKD_CONFIG itself is not a setting of the node.
func withFileSettings(flags *pflag.FlagSet, env configSettings) (configSettings, error) {
	path, err := configPath(flags, env[configFlag].value)
	if err != nil {
		return nil, fmt.Errorf("--config: %w", err)
	}
	delete(env, configFlag)
	if path == "" {
		return env, nil
	}
	raw, err := readConfigFile(path)
	if err != nil {
		return nil, fmt.Errorf("--config: %w", err)
	}
	found, err := parseFile(flags, path, raw)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	maps.Copy(found, env)
	return found, nil
}
