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

const rootHelp = `lockd is a distributed lock service with a REST API.

A flag overrides its variable. A time has a unit, as in 30s, 1h30m or 90d. To turn a switch off,
write --wait=false. LOCKD_SHUFFLE_ADDRS=1 tries the nodes in a random order. Without a token, a
GitHub job logs in with its JWT for LOCKD_GITHUB_AUDIENCE. If all addresses are on loopback,
commands default to admin.token and ca.pem in the local node's data directory (LOCKD_DATA_DIR).`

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
	{"Cluster Commands:", []string{"cluster", "access", "bench"}},
	{"Server Commands:", []string{"serve", "health", "restore"}},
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
