package main

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"

	"lockd/cmd/lockd/cli"
	"lockd/internal/access"
)

var sampleInvitation = "lockdj_" + strings.Repeat("0", 52) + "_" + secretMark + strings.Repeat("0", 25)

func TestJoinRefusesAnInvitationInItsArguments(t *testing.T) {
	revoke := "lockd access revoke " + string(access.IDOfInvitation(access.HashInvitation(sampleInvitation)))
	for name, tt := range map[string]struct {
		args []string
		want string
	}{
		"after the address":  {[]string{"10.0.0.1", sampleInvitation}, revoke},
		"without an address": {[]string{sampleInvitation}, revoke},
		"with a line's end":  {[]string{"10.0.0.1", sampleInvitation + "\r"}, revoke},
		"cut short":          {[]string{"10.0.0.1", sampleInvitation[:80]}, "lockd access list"},
	} {
		status, _, stderr := lockd(t, append([]string{"join"}, tt.args...)...)
		hasAdvice := strings.Contains(stderr, tt.want) && strings.Contains(stderr, joinForm)
		if status != cli.ExitUsage || !hasAdvice || strings.Contains(stderr, secretMark) {
			t.Errorf("%s: status %d, want %q and the right form, without the secret:\n%s", name, status, tt.want, stderr)
		}
	}
}

func TestReadInvitation(t *testing.T) {
	for name, tt := range map[string]struct {
		input      io.Reader
		isTerminal bool
		wantErr    string
	}{
		"here-document": {input: strings.NewReader(sampleInvitation + "\n")},
		"no line's end": {input: strings.NewReader(sampleInvitation)},
		"spaces":        {input: strings.NewReader("  " + sampleInvitation + " \r\n")},
		"terminal":      {input: strings.NewReader(sampleInvitation + "\n"), isTerminal: true},
		"empty":         {input: strings.NewReader(""), wantErr: joinForm},
		"cut short":     {input: strings.NewReader(sampleInvitation[:80]), wantErr: "not a whole invitation"},
		"unreadable":    {input: iotest.ErrReader(errors.New("is a directory")), wantErr: "is a directory"},
	} {
		var prompt strings.Builder
		got, err := readInvitation(t.Context(), tt.input, tt.isTerminal, &prompt)
		if tt.wantErr == "" && (err != nil || got != sampleInvitation) {
			t.Errorf("%s: %q, %v", name, got, err)
		}
		if tt.wantErr != "" && (err == nil || !strings.Contains(err.Error(), tt.wantErr)) {
			t.Errorf("%s: %v, want %q", name, err, tt.wantErr)
		}
		if err != nil && strings.Contains(err.Error(), secretMark) {
			t.Errorf("%s: the error shows the secret: %v", name, err)
		}
		if hasAsked := prompt.Len() > 0; hasAsked != tt.isTerminal {
			t.Errorf("%s: the prompt is %q", name, prompt.String())
		}
	}
}

func TestInterruptEndsTheWaitForAnInvitation(t *testing.T) {
	silent, keyboard := io.Pipe()
	defer keyboard.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := readInvitation(ctx, silent, true, io.Discard)
	if err == nil || !strings.Contains(err.Error(), "interrupted") {
		t.Errorf("%v, want an interruption", err)
	}
}

// pasteToRecorder runs a script in which program only records its call.
func pasteToRecorder(t *testing.T, script, program string) (args, input, environment string) {
	t.Helper()
	dir := t.TempDir()
	const recorder = "#!/bin/sh\nprintf '%s\\n' \"$@\" >args; cat >input; env >environment\n"
	if err := os.WriteFile(filepath.Join(dir, program), []byte(recorder), 0o700); err != nil {
		t.Fatal(err)
	}
	shell := exec.Command("sh", "-ec", "PATH=$PWD:$PATH\n"+script)
	shell.Dir = dir
	if output, err := shell.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", script, err, output)
	}
	return readSaved(t, dir, "args"), readSaved(t, dir, "input"), readSaved(t, dir, "environment")
}

func TestInviteKeepsTheInvitationOutOfArguments(t *testing.T) {
	startLocalSecuredNode(t)
	for _, node := range []string{"n2", "db-*"} {
		serve, advice := mustRunAccess(t, "invite", node)
		_, join, _ := strings.Cut(advice, "instead:\n")
		joinArgs, input, _ := pasteToRecorder(t, join, "lockd")
		invitation, err := readInvitation(t.Context(), strings.NewReader(input), false, io.Discard)
		if err != nil {
			t.Fatalf("%s: %v", join, err)
		}
		serveArgs, _, environment := pasteToRecorder(t, serve, "lockd")
		if !strings.Contains(environment, "LOCKD_INVITATION="+invitation) {
			t.Errorf("the node gets no invitation from %s", serve)
		}
		if args := joinArgs + serveArgs; strings.Contains(args, invitation) {
			t.Errorf("the invitation is among the arguments:\n%s", args)
		}
	}
}
