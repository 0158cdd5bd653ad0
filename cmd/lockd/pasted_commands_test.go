package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"lockd/cmd/lockd/datadir"
	"lockd/internal/access"
	"lockd/sharding"
)

// pastedWords returns the arguments that a program receives if its line in text is pasted into a shell.
func pastedWords(t *testing.T, text, program string) []string {
	t.Helper()
	_, line, _ := strings.Cut(text, program+" ")
	line, _, _ = strings.Cut(line, "\n")
	output, err := exec.Command("sh", "-c", `printf '%s\n' `+line).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", line, err, output)
	}
	return strings.Split(string(output), "\n")
}

func TestPrintedCommandsCanBePasted(t *testing.T) {
	c := defaultConfig()
	c.Secure, c.DataDir = true, filepath.Join(t.TempDir(), "José's $data; *")
	if err := os.Mkdir(c.DataDir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(c.DataDir, datadir.AdminToken), []byte("secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	var restore strings.Builder
	options := restoreOptions{config: c}
	summary := sharding.RestoreSummary{IsSecured: true, Grants: []access.Grant{{Name: access.Anyone}}}
	options.printRestoredAccess(&restore, summary)
	options.printNextSteps(&restore, summary)

	example := exampleCommand(c, "https://127.0.0.1:1")
	joined := c
	joined.Cluster.JoinAddrs = []string{"127.0.0.1:2"}
	for _, line := range []string{example, "LOCKD_TOKEN=secret\n" + exampleCommand(joined, "https://127.0.0.1:1")} {
		args, input, _ := pasteToRecorder(t, line, "curl")
		readsToken := strings.TrimSpace(input) == "Authorization: Bearer secret" && strings.Contains(args, "-H\n@-\n")
		if !readsToken || strings.Contains(args, "secret") {
			t.Errorf("curl reads %q, and has the arguments %q; want the token only in its input", input, args)
		}
	}
	for _, tt := range []struct{ text, program, word string }{
		{example, "curl", filepath.Join(c.DataDir, datadir.Authorities)},
		{restore.String(), "lockd access list", c.DataDir},
		{restore.String(), "lockd serve", c.DataDir},
	} {
		if words := pastedWords(t, tt.text, tt.program); !slices.Contains(words, tt.word) {
			t.Errorf("%s receives %q, want %q among them", tt.program, words, tt.word)
		}
	}
}
