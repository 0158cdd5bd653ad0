package accesscmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/clientcmd/connect"
	"lockd/cmd/lockd/cmdline"
)

// sharedAccessFlags are the flags that all verbs of lockd access accept, although only some use them. refusedBy has the
// verbs at which a user would take the flag for a limit on access, with the reason why it is none.
var sharedAccessFlags = []struct {
	name      string
	usedBy    []string
	refusedBy map[string]string
}{
	{"ttl", []string{"token", "rotate", "invite", "recover", "enable"}, map[string]string{
		"allow":      "rules last until they are replaced; only tokens expire",
		"issuer add": "an issuer is trusted until it is removed",
	}},
	{"uses", []string{"invite"}, map[string]string{
		"token": unlimitedUses, "rotate": unlimitedUses, "recover": unlimitedUses, "enable": unlimitedUses,
		"allow": unlimitedUses, "issuer add": unlimitedUses,
	}},
	{"grace", []string{"rotate", "rotate-lease-key"}, map[string]string{
		"revoke":           `a revocation is immediate; "lockd access rotate" has a grace period`,
		"allow":            "the new rules apply immediately",
		"issuer remove":    "the issuer's JWTs are refused immediately",
		"rotate-authority": "the old CA is refused as soon as all nodes have new certificates",
	}},
	{"save", []string{"token", "rotate"}, nil},
	{"yes", []string{"enable"}, nil},
}

const unlimitedUses = "only an invitation has a limited number of uses"

// checkFlagsFirst makes cmd and the verbs below it call checkFlags before they run.
func (c *accessCall) checkFlagsFirst(cmd *cobra.Command) {
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		verb := strings.TrimPrefix(cmd.CommandPath(), "lockd access ")
		return c.checkFlags(verb, &cli.Call{Flags: cmd.Flags(), Args: args, Stderr: cmd.ErrOrStderr()})
	}
	for _, sub := range cmd.Commands() {
		c.checkFlagsFirst(sub)
	}
}

// checkFlags refuses the flags that a verb does not use, or warns of them.
func (c *accessCall) checkFlags(verb string, line *cli.Call) error {
	for _, f := range sharedAccessFlags {
		if reason, isRefused := f.refusedBy[verb]; isRefused {
			if err := line.RefuseUnused(reason, f.name); err != nil {
				return err
			}
		} else if !slices.Contains(f.usedBy, verb) {
			line.WarnUnused("it is for lockd access "+strings.Join(f.usedBy, ", "), f.name)
		}
	}
	if verb == "recover" || verb == "enable" {
		line.WarnUnused("this command prints only text", "output")
		return c.findLocalNode(line)
	}
	cmdline.WarnRepeated(line.Stderr, line.Flags, "save")
	if c.saveDir == "" && (verb == "token" || verb == "rotate") {
		if err := line.RefuseUnused("it is empty, so the token would be printed", "save"); err != nil {
			return err
		}
	}
	if c.DataDir == "" {
		return nil
	}
	const asAdmin = "--data-dir uses the admin socket, which allows everything; leave one of them out"
	if err := line.RefuseUnused(asAdmin, "token-file", "client-cert"); err != nil {
		return err
	}
	line.WarnUnused(usesAdminSocket, connect.FlagNames...)
	return nil
}

const usesAdminSocket = "the command uses the admin socket in the data directory"

// findLocalNode selects the data directory for the verbs that work only through the admin socket.
func (c *accessCall) findLocalNode(line *cli.Call) error {
	if c.DataDir == "" {
		if err := line.RefuseUnused("it is empty, and the default may be another cluster's", "data-dir"); err != nil {
			return err
		}
		// The user means another cluster, and the change to this one could not be undone.
		if c.Nodes.MayBeElsewhere() {
			if err := line.RefuseUnused("run this command on a node's machine, with --data-dir", "addr"); err != nil {
				return err
			}
		}
		var notice string
		if c.DataDir, notice = connect.FindDataDir(); notice != "" {
			fmt.Fprintf(line.Stderr, "lockd: %s\n", notice)
		}
	}
	line.WarnUnused(usesAdminSocket, connect.FlagNames...)
	return nil
}
