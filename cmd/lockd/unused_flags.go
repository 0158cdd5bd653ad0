package main

import (
	"slices"

	"github.com/spf13/pflag"

	"lockd/cmd/lockd/cli"
)

// lockd health and lockd restore accept all settings of a node, so that they can share its configuration. These are the
// ones that they use, or that Validate requires beside those.
var (
	healthSettings = []string{
		configFlag, "listen", "secure", "tls-cert", "tls-key", "peer-cert", "peer-key", "peer-ca", "peer-ca-key",
	}
	restoreSettings = append([]string{
		"name", "data-dir", "peer-listen", "advertise-peer", "cluster", "join", "groups", "replicas",
		"log-level", "log-format", "access-file",
	}, healthSettings...)
)

// otherSettings returns the names of the node settings that are not among used.
func otherSettings(used []string) []string {
	settings := pflag.NewFlagSet("", pflag.ContinueOnError)
	new(Config).bindFlags(settings)
	isUsed := func(name string) bool { return slices.Contains(used, name) }
	return slices.DeleteFunc(cli.FlagNames(settings), isUsed)
}

// hideOtherSettings leaves the node settings that are not among used out of a command's help. It still accepts them.
func hideOtherSettings(flags *pflag.FlagSet, used []string) {
	for _, name := range otherSettings(used) {
		flags.Lookup(name).Hidden = true
	}
}

// warnOfOtherSettings warns of the node settings on a command line that are not among used.
func warnOfOtherSettings(line *cli.Call, used []string) {
	line.WarnUnused("only lockd serve uses it", otherSettings(used)...)
}

// noteUnusedSettings adds warnings about the flags that depend on how the node gets its cluster.
func (c *Config) noteUnusedSettings(flags *pflag.FlagSet) {
	names, reason := []string{"groups", "replicas"}, "a node that joins takes it from the cluster"
	if len(c.Cluster.JoinAddrs) == 0 {
		names, reason = []string{"invitation"}, "only a node that joins with --join needs it"
	}
	if flags.Changed("await-all-nodes") && c.Cluster.AwaitAllNodes && len(c.Cluster.Nodes) == 0 {
		c.warnings = append(c.warnings, "--await-all-nodes has no effect: it waits for the nodes of --cluster")
	}
	for _, name := range names {
		if flags.Changed(name) {
			c.warnings = append(c.warnings, "--"+name+" has no effect: "+reason)
		}
	}
}
