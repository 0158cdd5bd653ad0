package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func fillDir(t *testing.T, dir string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Join(dir, "wal"), 0o700); err != nil {
		t.Fatal(err)
	}
}

func TestDataUnderALiteralNameStaysInUse(t *testing.T) {
	for _, dir := range []string{"~", "~/x", "null", "$HOME/x", `"data"`, `""`, "data\r", "--secure"} {
		t.Chdir(t.TempDir())
		t.Setenv("HOME", t.TempDir())
		sources := map[string]func() (Config, error){
			"flag":     func() (Config, error) { return loadConfig([]string{"--data-dir", dir}, nil) },
			"variable": func() (Config, error) { return loadConfig(nil, []string{"LOCKD_DATA_DIR=" + dir}) },
		}
		if !strings.ContainsAny(dir, "\"\r") { // these are syntax in a file
			file := writeFile(t, "data-dir: "+dir+"\n")
			sources["file"] = func() (Config, error) { return loadConfig([]string{"--config", file}, nil) }
		}
		for source, load := range sources {
			if c, err := load(); err == nil && c.DataDir == dir {
				t.Errorf("%s: a new node would create %q", source, dir)
			}
		}
		fillDir(t, dir)
		for source, load := range sources {
			if c, err := load(); err != nil || c.DataDir != dir || len(c.warnings) != 1 {
				t.Errorf("%s: data in %q: got %q, warnings %q, %v", source, dir, c.DataDir, c.warnings, err)
			}
		}
	}
}

func TestDataUnderBothNamesIsAnError(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("HOME", t.TempDir())
	fillDir(t, "~/x")
	fillDir(t, filepath.Join(os.Getenv("HOME"), "x"))
	if _, err := loadConfig([]string{"--data-dir=~/x"}, nil); err == nil || !strings.Contains(err.Error(), "both") {
		t.Errorf("got %v", err)
	}
}

func TestHomeInAllPaths(t *testing.T) {
	home := filepath.Dir(writeFile(t, "tls-cert: ~/c\ntls-key: ~/k\n"))
	t.Setenv("HOME", home)
	c, err := loadConfig([]string{"--config=~/lockd.yaml", "--client-ca=~/ca"}, []string{"LOCKD_AUDIT_LOG=~/log"})
	got := strings.Join([]string{c.TLS.Cert, c.TLS.Key, c.TLS.ClientCA, c.AuditLog}, " ")
	if want := strings.ReplaceAll("~/c ~/k ~/ca ~/log", "~", home); err != nil || got != want {
		t.Errorf("got %s, %v, want %s", got, err, want)
	}
	t.Setenv("HOME", "")
	if _, err := loadConfig([]string{"--data-dir=~/x"}, nil); err == nil || !strings.Contains(err.Error(), "$HOME") {
		t.Errorf("without a home: %v", err)
	}
}
