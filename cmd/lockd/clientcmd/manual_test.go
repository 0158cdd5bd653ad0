package clientcmd

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/clientcmd/connect"
	"lockd/cmd/lockd/supervisor"
	"lockd/internal/testing/manual"
)

func TestExitStatusesAreDocumented(t *testing.T) {
	_, section, _ := strings.Cut(manual.Read(t, "docs/run.md"), "\n## Exit statuses\n")
	section, _, _ = strings.Cut(section, "\n## ")
	onPage := regexp.MustCompile(`\d+`).FindAllString(section, -1)
	for _, status := range []int{
		cli.ExitOK, cli.ExitFailed, cli.ExitUsage, exitHeld, supervisor.StatusExpired, exitRunFailed,
	} {
		if !slices.Contains(onPage, strconv.Itoa(status)) {
			t.Errorf("docs/run.md lacks the exit status %d", status)
		}
	}
	for _, status := range []int{
		cli.ExitOK, exitHeld, supervisor.StatusTimedOut, supervisor.StatusExpired,
		exitRunFailed, exitNotStarted, exitNotFound, exitBySignal,
	} {
		if !regexp.MustCompile(`\n    ` + strconv.Itoa(status) + `\b`).MatchString(runHelp()) {
			t.Errorf("the help of lockd run lacks the exit status %d", status)
		}
	}
}

func TestClientFlagsNameTheirVariables(t *testing.T) {
	for _, cmd := range Commands() {
		if cmd.Name() != "run" {
			continue
		}
		for _, flag := range connect.FlagNames {
			if variable := cli.EnvVariable(flag); !strings.Contains(cmd.Flag(flag).Usage, "("+variable+")") {
				t.Errorf("the help of --%s does not name %s", flag, variable)
			}
		}
		return
	}
	t.Fatal("there is no command run")
}

func TestRunHelpNamesItsVariables(t *testing.T) {
	held := &heldLocks{tokens: []uint64{1}, slots: []int{0}, resources: []string{"a"}}
	var o runOptions
	for _, variable := range o.environment(held, []string{"nightly"}) {
		if slices.Contains(o.nodes.Environment(), variable) {
			continue
		}
		name, _, _ := strings.Cut(variable, "=")
		if !regexp.MustCompile(`\b` + name + `\b`).MatchString(runHelp()) {
			t.Errorf("the help of lockd run does not name %s", name)
		}
	}
}
