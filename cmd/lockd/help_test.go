package main

import (
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/proc"
)

// completeProgram returns the root command with the commands that cobra adds when it executes.
func completeProgram() *cobra.Command {
	root := program()
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	return root
}

// withSubcommands returns cmd and all commands below it.
func withSubcommands(cmd *cobra.Command) []*cobra.Command {
	all := []*cobra.Command{cmd}
	for _, sub := range cmd.Commands() {
		all = append(all, withSubcommands(sub)...)
	}
	return all
}

func helpOf(t *testing.T, cmd *cobra.Command) string {
	t.Helper()
	status, help, stderr := lockd(t, append(strings.Fields(cmd.CommandPath())[1:], "--help")...)
	if status != cli.ExitOK {
		t.Fatalf("%s --help: %s", cmd.CommandPath(), stderr)
	}
	return help
}

// lockdCalls returns the arguments of each call of lockd in a script. A shell function records them.
func lockdCalls(t *testing.T, script string) (calls [][]string) {
	t.Helper()
	const recorder = `lockd() { printf '%s\t' "$@" >> calls; echo >> calls; }; ID=7; `
	shell := exec.Command("/bin/sh", "-euc", recorder+script)
	shell.Dir = t.TempDir()
	shell.Env = append(os.Environ(), "INVITATION=lockdj_"+strings.Repeat("0", 52)+"_"+strings.Repeat("0", 32))
	if output, err := shell.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s\n%s", err, output, script)
	}
	recorded, err := os.ReadFile(filepath.Join(shell.Dir, "calls"))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(recorded)) {
		calls = append(calls, strings.Split(strings.TrimSuffix(line, "\t\n"), "\t"))
	}
	return calls
}

// usageProblem returns the message with which lockd rejects a command line, or "". Most checks are inside the
// commands, so it runs them, but with a cancelled context: they fail before they send a request.
func usageProblem(t *testing.T, args []string) string {
	root := program()
	if args[0] == "serve" { // a node would start in spite of the context
		serve, _, err := root.Find(args)
		if err != nil {
			t.Fatal(err)
		}
		root.RemoveCommand(serve)
		root.AddCommand(cli.NewCommand(serve.Use, "", serve.Args, func(flags *pflag.FlagSet) cli.RunFunc {
			c := defaultConfig()
			c.bindFlags(flags)
			return func(context.Context, *cli.Call) error { return c.load(flags, nil) }
		}))
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	var stderr strings.Builder
	cli.Run(ctx, root, args, io.Discard, &stderr)
	if strings.Contains(stderr.String(), "\nusage: ") {
		return stderr.String()
	}
	return ""
}

var (
	examplesSection = regexp.MustCompile(`\nExamples:\n((?:  .+\n)+)`)
	// The status of "export X=$(command)" is always 0.
	hiddenFailure = regexp.MustCompile(`(export|local|readonly) \w+="?\$\(`)
)

func TestEveryCommandHasValidExamples(t *testing.T) {
	// The programs in the examples of lockd run do not exist here, so it stops after it has checked its arguments.
	t.Chdir(t.TempDir())
	t.Setenv("PATH", "")
	t.Setenv("LOCKD_ADDR", proc.RefusingAddress(t))
	t.Setenv("LOCKD_LEASE", "lease.secret")
	t.Setenv("GITHUB_RUN_NUMBER", "7")
	if err := os.WriteFile("lockd.yaml", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, bad := range []string{
		"locks --wating", "cluster drain", "cluster weight n4 two", "take a", "run a ./report", "run -n -w 1s a -- ./b",
		"serve --groups 0", "restore", "bench --workload none",
	} {
		if usageProblem(t, strings.Fields(bad)) == "" {
			t.Errorf("the test would accept the example %q", bad)
		}
	}
	commands := withSubcommands(completeProgram())
	if len(examples) != len(commands) {
		t.Errorf("there are examples for %d commands, and %d commands", len(examples), len(commands))
	}
	for _, cmd := range commands {
		help := helpOf(t, cmd)
		section := examplesSection.FindStringSubmatch(help)
		if section == nil || !strings.Contains(section[1], cmd.CommandPath()) {
			t.Errorf("%s has no example of itself", cmd.CommandPath())
			continue
		}
		if hiddenFailure.MatchString(help) {
			t.Errorf("the help of %s hides a failure: assign first, then export", cmd.CommandPath())
		}
		for _, args := range lockdCalls(t, section[1]) {
			if problem := usageProblem(t, args); problem != "" {
				t.Errorf("the example %q of %s is invalid: %s", args, cmd.CommandPath(), problem)
			}
		}
	}
}

// Without a hold, every host runs the job in its turn.
func TestExamplesOfScheduledJobsHaveAHold(t *testing.T) {
	t.Setenv("GITHUB_RUN_NUMBER", "7")
	isJobLock := func(arg string) bool { return strings.HasPrefix(arg, "jobs/") }
	setsHold := func(arg string) bool { return arg == "--hold" || arg == "--min-hold" || arg == "--every" }
	jobs := 0
	for command, script := range examples {
		for _, args := range lockdCalls(t, script) {
			acquires := slices.Contains([]string{"run", "hold", "acquire"}, args[0])
			if !acquires || !slices.ContainsFunc(args, isJobLock) {
				continue
			}
			jobs++
			if !slices.ContainsFunc(args, setsHold) {
				t.Errorf("the example %q of %s has no hold", args, command)
			}
		}
	}
	if jobs == 0 {
		t.Error("found no example of a scheduled job")
	}
}

func TestHelpGroupsTheCommands(t *testing.T) {
	root := completeProgram()
	var ungrouped []string
	for _, cmd := range root.Commands() {
		if cmd.GroupID == "" {
			ungrouped = append(ungrouped, cmd.Name())
		}
	}
	if want := []string{"completion", "help", "man", "version"}; !slices.Equal(ungrouped, want) {
		t.Errorf("the commands without a group are %q, want %q", ungrouped, want)
	}
	order := regexp.MustCompile(`Lock Commands:\n  run .*\n  status .*\n  locks .*\n  take ` +
		`(?s).*Cluster Commands:\n  cluster .*  access .*Server Commands:\n  init .*  serve `)
	if help := helpOf(t, root); !order.MatchString(help) {
		t.Error(help)
	}
}

func TestSwitchesShowNoValueButAcceptOne(t *testing.T) {
	switches := 0
	for _, cmd := range withSubcommands(completeProgram()) {
		help := helpOf(t, cmd)
		if strings.Contains(help, "[=") || strings.Contains(help, "(default false)") {
			t.Errorf("the help shows the value of a switch:\n%s", help)
		}
		cmd.UsageString() // formatting must not change the flags
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if f.Value.Type() != "bool" {
				return
			}
			switches++
			for suffix, want := range map[string]string{"": "true", "=true": "true", "=false": "false"} {
				if err := cmd.ParseFlags([]string{"--" + f.Name + suffix}); err != nil || f.Value.String() != want {
					t.Errorf("%s --%s%s sets %v: %v", cmd.CommandPath(), f.Name, suffix, f.Value, err)
				}
			}
		})
	}
	if switches == 0 {
		t.Error("found no switches")
	}
}
