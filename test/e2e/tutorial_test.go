//go:build curl && chaos

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// A terminal runs blocks as a reader does: a command that fails ends nothing, and background jobs print between the
// output of later commands.
type terminal struct {
	t      *testing.T
	shell  *manual.Shell
	screen string // the file with all output so far
	shown  int    // how many bytes of it were compared

	// pauses has a shell condition for each command before which the reader sleeps, by the command's beginning. The
	// terminal waits for the condition instead, because no sleep is long enough on a busy machine.
	pauses map[string]string
}

func newTerminal(t *testing.T, pauses map[string]string) *terminal {
	screen := filepath.Join(t.TempDir(), "screen")
	shell := manual.NewShell(t, proc.BuildBinary(t), "SCREEN="+screen, "TZ=UTC")
	shell.Script("set +e +o pipefail")
	return &terminal{t: t, shell: shell, screen: screen, pauses: pauses}
}

var (
	leadingSleep = regexp.MustCompile(`^sleep \d+; `)
	clusterID    = regexp.MustCompile(`cluster [A-Z0-9]{24},`)
	lockdVersion = regexp.MustCompile(`v\d+\.\d+\.\d+\S* +`)
	// ignoredLines are the shell's notice of a killed job, and what lockd acquire prints only to a real terminal.
	ignoredLines = regexp.MustCompile(`(?m)^(.* Killed +lockd serve|lockd acquire: the lease holds) .*\n`)
)

// comparableOutput removes what differs between the page and a run, except for numbers, which manual.Differences ignores.
func comparableOutput(text string) string {
	text = ignoredLines.ReplaceAllString(text, "")
	text = clusterID.ReplaceAllString(text, "cluster ID,")
	return lockdVersion.ReplaceAllString(text, "VERSION ")
}

// await returns when a shell condition holds.
func (term *terminal) await(condition string) {
	term.t.Helper()
	term.shell.Script(fmt.Sprintf("until { %s; } >/dev/null; do sleep 0.1; done", condition))
}

func (term *terminal) enter(command string) {
	term.t.Helper()
	if sleep := leadingSleep.FindString(command); sleep != "" {
		command = strings.TrimPrefix(command, sleep)
		term.await(term.conditionBefore(command))
	}
	// The screen is a file, for which --every would imply -q.
	command = strings.ReplaceAll(command, " --every ", " --quiet=false --every ")
	term.shell.Script("{\n" + command + `} >>"$SCREEN" 2>&1`)
}

func (term *terminal) conditionBefore(command string) string {
	term.t.Helper()
	for beginning, condition := range term.pauses {
		if strings.HasPrefix(command, beginning) {
			return condition
		}
	}
	term.t.Fatalf("the test does not know what the reader waits for before: %s", command)
	return ""
}

// run enters the commands of a block. Together they must print what the block shows.
func (term *terminal) run(b *manual.Block) {
	term.t.Helper()
	steps := []manual.Step{{Command: b.Text()}}
	if b.Language == "console" {
		steps = manual.ConsoleSteps(b.Text())
	}
	var want string
	for _, step := range steps {
		term.enter(step.Command)
		want += step.Output
	}
	screen, err := os.ReadFile(term.screen)
	if err != nil {
		term.t.Fatal(err)
	}
	got := string(screen[term.shown:])
	term.shown = len(screen)
	for _, difference := range manual.Differences(comparableOutput(want), comparableOutput(got)) {
		term.t.Errorf("%s:%d: %s", b.Page, b.Line, difference)
	}
}

// The tutorial runs in a network of its own, where its ports are free.
func TestTutorial(t *testing.T) {
	t.Parallel()
	inOwnNetwork(t, func() {
		term := newTerminal(t, map[string]string{
			"lockd run --owner bob -n":  "lockd status demo/printer | grep alice",
			"lockd status demo/printer": `grep 'waiting for demo/printer' "$SCREEN"`,
			"kill -9":                   "lockd status demo/import | grep alice",
		})
		for _, b := range manual.Blocks(t, "docs/tutorial.md", "") {
			term.pauses["lockd cluster status"] = "lockd cluster status | grep 'tolerates the failure of 1 node'"
			if b.IsUnder("7. Kill a node") {
				term.pauses["lockd cluster status"] = "lockd cluster status | grep -E '^n2 +NO'"
			}
			term.run(b)
			if b.IsUnder("5. Run a job on one of three hosts") {
				term.await("curl -fsS http://127.0.0.1:8081/ui/") // the next step's link
			}
		}
		if _, err := os.Stat(filepath.Join(term.shell.Dir, "lockd-tutorial")); !os.IsNotExist(err) {
			t.Errorf("the tutorial has left its folder behind: %v", err)
		}
	})
}

func TestReadme(t *testing.T) {
	t.Parallel()
	inOwnNetwork(t, func() {
		term := newTerminal(t, map[string]string{"lockd run --owner bob": "lockd status demo/printer | grep alice"})
		term.shell.Script("lockd &") // CI runs the README's "go run" itself
		term.await("curl -fsS http://127.0.0.1:8080/readyz")
		term.run(manual.Blocks(t, "README.md", "Try it")[0])

		blocks := manual.Blocks(t, "README.md", "Use it from your code")
		download, program, requests := blocks[0], blocks[1], blocks[2]
		term.run(download)
		stdout, stderr := term.shell.Script("python3 - <<'END'\n" + program.Text() + "END\n")
		if differences := manual.Differences("order 42 is mine, with fencing token 1", stdout+stderr); differences != nil {
			t.Errorf("the Python program %s", differences[0])
		}
		term.run(requests)
	})
}
