package clitest

import (
	"strings"
	"testing"

	"lockd/cmd/lockd/cli"
)

// MustRun returns the output of a command that must succeed.
func MustRun(t *testing.T, args ...string) string {
	t.Helper()
	status, stdout, stderr := Run(t, args...)
	if status != cli.ExitOK {
		t.Fatalf("%v: %d, %s%s", args, status, stdout, stderr)
	}
	return stdout
}

// MustRunAccess returns the output of a verb of lockd access that must succeed.
func MustRunAccess(t *testing.T, args ...string) (stdout, stderr string) {
	t.Helper()
	status, stdout, stderr := Run(t, append([]string{"access"}, args...)...)
	if status != cli.ExitOK {
		t.Fatalf("lockd access %v: exit status %d: %s", args, status, stderr)
	}
	return strings.TrimSpace(stdout), stderr
}

// WantExit runs a command, and checks its exit status and a part of its output.
func WantExit(t *testing.T, want int, text string, args ...string) (stdout string) {
	t.Helper()
	status, stdout, stderr := Run(t, args...)
	if status != want || !strings.Contains(stdout+stderr, text) {
		t.Errorf("lockd %v: exit status %d, want %d and %q: %s%s", args, status, want, text, stdout, stderr)
	}
	return strings.TrimSpace(stdout)
}

// RequireTexts checks that an output has each of the texts.
func RequireTexts(t *testing.T, output string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(output, text) {
			t.Errorf("%q is not in\n%s", text, output)
		}
	}
}

// WantText is RequireTexts for a test with several outputs, which it names.
func WantText(t *testing.T, name, got string, want ...string) {
	t.Helper()
	for _, part := range want {
		if !strings.Contains(got, part) {
			t.Errorf("%s has no %q:\n%s", name, part, got)
		}
	}
}
