package main

// An invitation is as powerful as an admin token. Every user of a machine can read the arguments of a process, and sudo
// logs them, so lockd join takes its invitation only from standard input.

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"lockd/cmd/lockd/cli"
	"lockd/internal/access"
)

const joinForm = `write "lockd join ADDRESS <<END", then a line with the invitation, and a line with END`

// joinArgs accepts one address. An invitation among the arguments has leaked already, so the user must revoke it.
func joinArgs(cmd *cobra.Command, args []string) error {
	isInvitation := func(arg string) bool { return access.IsInvitation(strings.TrimSpace(arg)) }
	i := slices.IndexFunc(args, isInvitation)
	if i < 0 {
		return cobra.ExactArgs(1)(cmd, args)
	}
	leaked := strings.TrimSpace(args[i])
	revoke := `"lockd access revoke ` + string(access.IDOfInvitation(access.HashInvitation(leaked))) + `"`
	if _, err := access.ParseInvitation(leaked); err != nil { // the hash of a part is not the invitation's id
		revoke = `"lockd access revoke" and its id from "lockd access list"`
	}
	return cli.Usagef("the invitation is an argument, which other users of this machine can see\n"+
		"on a node, revoke it with %s, and make another with \"lockd access invite\"\n"+
		"give that one on standard input: %s", revoke, joinForm)
}

// readInvitation returns the invitation in the first line of input. If that is a terminal, it asks on stderr.
func readInvitation(ctx context.Context, input io.Reader, isTerminal bool, stderr io.Writer) (string, error) {
	if isTerminal {
		fmt.Fprint(stderr, `paste the invitation from "lockd init" or "lockd access invite": `)
	}
	// A read of the terminal cannot be cancelled. After Ctrl-C, the goroutine exits with the process.
	lines, done := bufio.NewScanner(input), make(chan struct{})
	go func() {
		defer close(done)
		lines.Scan()
	}()
	select {
	case <-done:
	case <-ctx.Done():
		return "", errors.New("interrupted; nothing was set up")
	}
	if err := lines.Err(); err != nil {
		return "", fmt.Errorf("read the invitation from standard input: %w", err)
	}
	invitation := strings.TrimSpace(lines.Text())
	if invitation == "" {
		return "", cli.Usagef("standard input has no invitation in its first line\n%s", joinForm)
	}
	if _, err := access.ParseInvitation(invitation); err != nil {
		return "", cli.Usagef("standard input: %w", err)
	}
	return invitation, nil
}
