// Command lockd runs a node of the lock service, and has the tools for operators. It
// reads the configuration and connects the other packages; the service itself is in those
// packages. Package clientcmd has the subcommands that are clients of the REST API, and
// package cli has what all subcommands share.
package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
	"github.com/spf13/pflag"

	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/clientcmd"
	"lockd/cmd/lockd/cmdline"
	"lockd/internal/platform"
)

func main() { os.Exit(cli.Main(program(), withCommand(os.Args[1:]))) }

// withCommand returns a command line that begins with its command. The default is serve.
func withCommand(args []string) []string {
	switch {
	case len(args) == 0:
		return []string{"serve"}
	case !strings.HasPrefix(args[0], "-"), slices.Contains([]string{"-h", "--help", "--version"}, args[0]):
		return args
	case len(args) == 1 && args[0] == "-v": // "lockd -v run ..." must not succeed without running its command
		return args
	}
	if i := commandAfterFlags(args); i >= 0 {
		return slices.Concat(args[i:i+1], args[:i], args[i+1:])
	}
	return append([]string{"serve"}, args...)
}

// commandAfterFlags returns the index of the command in a line such as "--addr n1:8080 status", or -1. A flag's value
// is no command: "--name status" starts a node.
func commandAfterFlags(args []string) int {
	commands := make(map[string]*cobra.Command)
	for _, cmd := range program().Commands() {
		commands[cmd.Name()] = cmd
	}
	for i, word := range args {
		if word == "--" {
			break
		}
		if cmd := commands[word]; cmd != nil {
			earlier, err := cmdline.Operands(args[:i], cmd.Flags(), cmd.PersistentFlags(), commands["serve"].Flags())
			if len(earlier) == 0 && !errors.As(err, new(*pflag.ValueRequiredError)) {
				return i
			}
		}
	}
	return -1
}

func program() *cobra.Command {
	root := &cobra.Command{
		Use: "lockd", Short: "lockd is a distributed lock service with a REST API.", Version: versionText(),
		Args: cli.NoArgs, SilenceErrors: true, SilenceUsage: true, DisableAutoGenTag: true,
	}
	root.Run = func(*cobra.Command, []string) {}
	root.SetVersionTemplate("{{.Version}}\n")
	serve := cli.NewCommand("serve [flags]", "run a node (the default command)", cli.NoArgs, withConfig(serveNode))
	serve.Long = serveHelp
	applyConfigExit(serve)
	root.AddCommand(serve)
	root.AddCommand(setupCommands()...)
	root.AddCommand(clientcmd.Commands()...)
	root.AddCommand(
		cli.NewCommand("restore [flags] [FILE]", "create a new cluster from a backup or from surviving data directories",
			cobra.MaximumNArgs(1), restoreCommand),
		cli.NewCommand("health [flags]", "exit 0 if the node with this configuration is ready",
			cli.NoArgs, healthCommand),
		&cobra.Command{
			Use: "version", Short: "print the version", Args: cli.NoArgs,
			Run: func(c *cobra.Command, _ []string) { fmt.Fprintln(c.OutOrStdout(), root.Version) },
		},
		&cobra.Command{
			Use: "man DIRECTORY", Short: "write the man pages to a directory", Args: cobra.ExactArgs(1),
			RunE: func(_ *cobra.Command, args []string) error {
				platform.SetUmask(0o022) // others may read them
				addExamples(root)
				header := &doc.GenManHeader{Source: "lockd " + version, Manual: "lockd manual"}
				return doc.GenManTree(root, header, args[0])
			},
		})
	help := &cobra.Command{Use: "help [COMMAND]...", Short: "show the help for a command"}
	help.RunE = func(_ *cobra.Command, args []string) error {
		cmd, unknown, _ := root.Find(args)
		if err := cli.NoArgs(cmd, unknown); err != nil {
			return cli.UsageError{Err: err}
		}
		return cmd.Help()
	}
	root.SetHelpCommand(help)
	setUpHelp(root)
	return root
}
