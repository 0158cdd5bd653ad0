package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"lockd/internal/testing/manual"
)

func TestConfigurationPageFileLoads(t *testing.T) {
	path := filepath.Join(t.TempDir(), "lockd.yaml")
	if err := os.WriteFile(path, []byte(manual.Blocks(t, "docs/configuration.md", "")[0].Text()), 0o600); err != nil {
		t.Fatal(err)
	}
	c, flags := defaultConfig(), pflag.NewFlagSet("serve", pflag.ContinueOnError)
	c.bindFlags(flags)
	if err := c.load(flags, []string{"LOCKD_CONFIG=" + path}); err != nil || !c.Secure {
		t.Errorf("%v: %+v", err, c)
	}
}

func TestGeneratedSettings(t *testing.T) {
	c, flags := defaultConfig(), pflag.NewFlagSet("serve", pflag.ContinueOnError)
	c.bindFlags(flags)
	flags.SortFlags = false
	rows := [][]string{{"setting", "meaning"}}
	flags.VisitAll(func(f *pflag.Flag) {
		_, meaning := pflag.UnquoteUsage(f)
		if !slices.Contains([]string{"", "0", "0s", "false", "[]"}, f.DefValue) {
			meaning += "; default: `" + f.DefValue + "`"
		}
		rows = append(rows, []string{"`" + f.Name + "`", strings.NewReplacer(`\`, `\\`, "*", `\*`).Replace(meaning)})
	})
	manual.Generated(t, "docs/configuration.md", "settings", manual.Table(rows...))
}

func TestHelpListsEverySetting(t *testing.T) {
	serve, _, err := program().Find([]string{"serve"})
	if err != nil {
		t.Fatal(err)
	}
	help := helpOf(t, serve)
	c, flags := defaultConfig(), pflag.NewFlagSet("serve", pflag.ContinueOnError)
	c.bindFlags(flags)
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Usage == "" || !strings.Contains(help, "  --"+f.Name+" ") {
			t.Errorf("lockd serve --help does not describe --%s", f.Name)
		}
	})
}

// Package clientcmd checks the variables that have a flag, and those that lockd run sets.
func TestHelpNamesVariablesWithoutAFlag(t *testing.T) {
	root := program()
	keepalive, _, err := root.Find([]string{"keepalive"})
	if err != nil {
		t.Fatal(err)
	}
	help := helpOf(t, root) + helpOf(t, keepalive)
	for _, name := range []string{
		"LOCKD_TOKEN ", "LOCKD_GITHUB_AUDIENCE", "LOCKD_LEASE", "LOCKD_SHUFFLE_ADDRS", "LOCKD_DATA_DIR",
	} {
		if !strings.Contains(strings.ReplaceAll(help, "\n", " "), name) {
			t.Errorf("the help does not name %s", name)
		}
	}
}
