package clientcmd

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/manual"
)

const referencePage = "docs/commands.md"

func TestGeneratedExitCodes(t *testing.T) {
	header := []string{"code", "meaning"}
	manual.Generated(t, referencePage, "exit codes", manual.Table(header,
		[]string{strconv.Itoa(cli.ExitOK), "success"},
		[]string{strconv.Itoa(cli.ExitFailed), "the command failed, or its token, certificates or cluster id are " +
			"malformed or unreadable; for `lockd access can`, permission is denied"},
		[]string{strconv.Itoa(cli.ExitUsage), "invalid arguments, addresses or node settings"},
		[]string{strconv.Itoa(exitHeld), "`lockd acquire`: the lock is held or still closed, or the wait was superseded"}))
	manual.Generated(t, referencePage, "run exit codes",
		manual.Table(append([][]string{header}, runExitStatuses...)...))
}

func TestGeneratedClientVariables(t *testing.T) {
	rows := [][]string{{"variable", "meaning"}}
	for _, flag := range nodeFlags {
		rows = append(rows, []string{"`" + cli.EnvVariable(flag) + "`", "the default for `--" + flag + "`"})
	}
	rows = append(rows,
		[]string{"`LOCKD_TOKEN`", "an access token; ignored if it is the fencing token of an outer `lockd run`"},
		[]string{"`" + githubAudienceVariable + "`",
			"without a token, log in with the [JWT of the GitHub job](security-jwt.md#github-actions) for this audience"},
		[]string{"`" + leaseVariable + "`", "the lease for `lockd keepalive` and `lockd release`"},
		[]string{"`LOCKD_SHUFFLE_ADDRS`", "`1` uses the addresses in a random order"},
		[]string{"`" + cli.EnvVariable("data-dir") + "`", "the local node's data directory"})
	manual.Generated(t, referencePage, "variables", manual.Table(rows...))
}

func TestGeneratedRunVariables(t *testing.T) {
	meanings := map[string]string{
		"LOCKD_LOCK":          "the lock's full name, such as `default/nightly`",
		"LOCKD_FENCING_TOKEN": "the fencing token",
		"LOCKD_LEASE":         "the lease, a secret that proves who holds the lock",
		"LOCKD_TOKEN":         "also the fencing token, unless the variable already holds an access token",
		slotVariable:          "with `--limit` or `--pool`: the slot of each permit, from 0",
		resourceVariable: "with `--any`: the lock's name without the namespace; " +
			"with `--pool`: the resource of each permit",
	}
	held := &heldLocks{tokens: []uint64{1}, slots: []int{0}, resources: []string{"a"}}
	var o runOptions
	rows := [][]string{{"variable", "value"}}
	for _, variable := range o.environment(held, []string{"nightly"}) {
		if slices.Contains(o.nodes.environment(), variable) {
			continue
		}
		name, _, _ := strings.Cut(variable, "=")
		if meanings[name] == "" {
			t.Errorf("%s has no description", name)
		}
		rows = append(rows, []string{"`" + name + "`", meanings[name]})
	}
	manual.Generated(t, referencePage, "run variables", manual.Table(rows...))
}
