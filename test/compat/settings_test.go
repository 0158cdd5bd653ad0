//go:build upgrade

package compat

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// testSettings checks that each flag of serve is still a variable and a key of the configuration file, by setting
// each to its default. The script startup.txt checks that variables and keys have an effect.
func testSettings(t *testing.T, b binaries) {
	t.Parallel()
	_, options := parseHelp(runLockd(t, b.released, t.TempDir(), nil, "serve", "--help").text)
	settings := make(map[string]string)
	for flag, o := range options {
		settings[strings.TrimPrefix(flag, "--")] = exampleValue(flag, o)
	}
	delete(settings, "help")
	delete(settings, "config")
	released := observeSettings(t, b.released, settings)
	for name, value := range released {
		if value != accepted {
			t.Fatalf("%s refuses its own setting %s: %s", releaseName, name, value)
		}
	}
	report(t, "settings", differences(released, observeSettings(t, b.current, settings)))
}

const accepted = "accepted"

// exampleValue returns a valid value of a flag.
func exampleValue(flag string, o option) string {
	switch {
	case o.defaultValue != "":
		return strings.Trim(o.defaultValue, `"`)
	case o.kind == isSwitch:
		return "false"
	case strings.HasPrefix(flag, "--max-") || flag == "--remove-after": // the help omits a default of 0
		return "0"
	}
	return ""
}

// observeSettings passes the settings to lockd restore, which reads the configuration of a node but opens no port.
// It must get as far as the missing backup, and must not warn about a variable.
func observeSettings(t *testing.T, binary string, settings map[string]string) facts {
	dir := t.TempDir()
	var env []string
	var file strings.Builder
	for name, value := range settings {
		env = append(env, "LOCKD_"+strings.ToUpper(strings.ReplaceAll(name, "-", "_"))+"="+value)
		fmt.Fprintf(&file, "%s: %q\n", name, value)
	}
	if err := os.WriteFile(filepath.Join(dir, "lockd.yaml"), []byte(file.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	outcome := func(env []string, args ...string) string {
		r := runLockd(t, binary, dir, env, append([]string{"restore", "--from", "missing.zip"}, args...)...)
		if strings.Contains(r.stderr, "missing.zip") && !strings.Contains(r.stderr, "LOCKD_") {
			return accepted
		}
		return r.stderr
	}
	return facts{"variables": outcome(env), "keys": outcome(nil, "--config", "lockd.yaml")}
}
