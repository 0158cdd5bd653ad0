package main

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"lockd/cmd/lockd/cli"
)

// helpWidth is the number of columns of the help.
const helpWidth = 100

const rootHelp = `lockd is a distributed lock service with a REST API: it makes programs on different machines take
turns. "lockd serve" runs a node. Most other commands are clients of running nodes.

Commands connect to the nodes in LOCKD_ADDR, or to 127.0.0.1:8080 if that is not set. They try the
addresses in order. To spread many clients over the nodes, set LOCKD_SHUFFLE_ADDRS=1.

For a secured cluster, set LOCKD_CLIENT_DIR to a directory from "lockd access token --save". It
stands for LOCKD_ADDR, LOCKD_CACERT and LOCKD_TOKEN_FILE, each of which wins if you set it too.

Root on a node needs none of these: commands use admin.token and ca.pem from the node's data
directory (LOCKD_DATA_DIR), and administrative commands use its admin socket if that token is
missing or refused. A job in GitHub Actions needs no access token either: set LOCKD_GITHUB_AUDIENCE,
and it logs in with the JWT that GitHub issues for that audience.

If you set both a flag and its variable, the flag wins. Write a time with a unit, as in 30s, 1h30m
or 90d. To turn off a switch that is on by default, add =false, as in --wait=false.`

const serveHelp = `Run a node. Without flags, it forms a cluster of its own, and listens on 127.0.0.1:8080.

You can also set each flag as an environment variable (--data-dir is LOCKD_DATA_DIR), or as a key in
the --config file. A flag overrides the variable, and the variable overrides the file. The manual's
page Configuration (docs/configuration.md) explains when you need which setting.`

// commandGroups are the sections of lockd --help, each with its everyday commands first. Cobra lists all other commands
// as "Additional Commands".
var commandGroups = []struct {
	title    string
	commands []string
}{
	{"Lock Commands:", []string{
		"run", "status", "locks", "take", "jobs", "history", "leases", "watch", "acquire", "keepalive", "release",
		"hold", "clear-rank",
	}},
	{"Cluster Commands:", []string{"cluster", "access", "ui", "bench"}},
	{"Server Commands:", []string{"init", "join", "serve", "health", "restore"}},
}

func init() {
	cobra.AddTemplateFunc("flagUsages", flagUsages)
	cobra.AddTemplateFunc("inHelpOrder", inHelpOrder)
}

// inHelpOrder returns commands in the order of commandGroups. Those without a group keep their order.
func inHelpOrder(commands []*cobra.Command) []*cobra.Command {
	position := func(cmd *cobra.Command) int {
		for _, group := range commandGroups {
			if group.title == cmd.GroupID {
				return slices.Index(group.commands, cmd.Name())
			}
		}
		return -1
	}
	return slices.SortedStableFunc(slices.Values(commands), func(a, b *cobra.Command) int {
		return position(a) - position(b)
	})
}

// setUpHelp groups the commands of root, and makes the help of all commands show examples.
func setUpHelp(root *cobra.Command) {
	for _, group := range commandGroups {
		root.AddGroup(&cobra.Group{ID: group.title, Title: group.title})
		for _, cmd := range root.Commands() {
			if slices.Contains(group.commands, cmd.Name()) {
				cmd.GroupID = group.title
			}
		}
	}
	root.Long = rootHelp
	edits := strings.NewReplacer(".FlagUsages", " | flagUsages", ":= .Commands", ":= inHelpOrder .Commands")
	root.SetUsageTemplate(edits.Replace(root.UsageTemplate()))
	// Cobra adds the completion commands only when it executes root, so the examples cannot be added before that.
	printHelp := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		addExamples(root)
		if words := cmd.Flags().Args(); len(words) > 1 && words[0] == "help" { // as in "cluster help remove"
			if verb, _, err := cmd.Find(words[1:]); err == nil {
				cmd = verb
			}
		}
		printHelp(cmd, args)
	})
}

// addExamples sets the examples of cmd and all its subcommands.
func addExamples(cmd *cobra.Command) {
	cmd.Example = "  " + strings.ReplaceAll(strings.TrimSpace(examples[cmd.CommandPath()]), "\n", "\n  ")
	for _, sub := range cmd.Commands() {
		addExamples(sub)
	}
}

// flagUsages formats flags for the help. pflag appends "[=true|false]" to each flag whose value has the method
// IsBoolFlag, so it gets copies whose values lack that method. Parsing uses the originals.
func flagUsages(flags *pflag.FlagSet) string {
	copies := pflag.NewFlagSet("", pflag.ContinueOnError)
	copies.SortFlags = false
	flags.VisitAll(func(f *pflag.Flag) {
		shown := *f
		shown.Value = cli.PlainValue(f.Value)
		if f.Value.Type() == "bool" {
			shown.Value = struct{ pflag.Value }{f.Value}
		}
		copies.AddFlag(&shown)
	})
	return copies.FlagUsagesWrapped(helpWidth)
}
