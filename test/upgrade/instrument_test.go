//go:build upgrade

package upgrade

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"lockd/internal/testing/soak"
)

// A groupKind is a package with a replicated state machine.
type groupKind struct {
	name string // for the player, and of the hook in testdata
	dir  string
	// firstPlayed is the first format whose release exports the state machine.
	firstPlayed int64
	// uncaptured matches the tests that replay stored logs, count allocations, or are too large to be captured.
	uncaptured string
}

var (
	dataGroups = groupKind{
		name: "data", dir: "lease", firstPlayed: 1,
		uncaptured: "Recorded|Alloc|Heap|BatchEquals|Decode|WhileApplying|Search|Pages|Large|Many|Bounded|" +
			"FullTable|NoPattern|HardlyGrows|Listing|QuotaWaiters|QuotaLockEntries",
	}
	systemGroup = groupKind{
		name: "system", dir: "sharding/systemgroup", firstPlayed: 4,
		uncaptured: "Recorded|Large|Many|Hundred|Twenty|Model|(Each|Any)Step|Overlapping|NoCommandEnds|FullTable",
	}
)

// TestStateMachines has the checks that share a build of a package's instrumented tests.
func TestStateMachines(t *testing.T) {
	t.Parallel()
	for _, k := range []groupKind{dataGroups, systemGroup} {
		t.Run(k.name, func(t *testing.T) {
			t.Parallel()
			tests := instrument(t, k)
			t.Run("releases", func(t *testing.T) { testReleasesAgree(t, tests) })
			if *runsAll {
				t.Run("rules", func(t *testing.T) { testOldRulesAreNeeded(t, tests) })
			}
		})
	}
}

// instrumentedTests are the default tests of a package, built with the hooks in testdata. They write the entries
// that they apply to $CAPTURE_FILE, and ignore the old rule $DELETED_RULE.
type instrumentedTests struct {
	groupKind
	binary string
}

var (
	applyMethod = regexp.MustCompile(`(func \(\w+ \*State(?:Machine)?\)) Apply\(`)
	ruleSwitch  = regexp.MustCompile(`[\w.]+\.followsOldRule\((old\w+)\)|\b(old\w+)\.appliesTo\([^()]*\)`)
)

func instrument(t *testing.T, k groupKind) instrumentedTests {
	dir := inRepository(t, k.dir)
	files := readSources(t, dir)
	for name, text := range files {
		text = applyMethod.ReplaceAllString(text, "$1 applyUncaptured(")
		files[name] = ruleSwitch.ReplaceAllString(text, `($0 && deletedRule != "$1$2")`)
	}
	files["hook.go"] = readText(t, "testdata/"+k.name+"_hook.go")
	common := readText(t, "testdata/common_hook.go")
	files["hook_test.go"] = strings.Replace(common, "PACKAGE", filepath.Base(dir), 1)
	binary := filepath.Join(t.TempDir(), "tests")
	runCommand(t, exec.Command("go", "test", "-C", dir, "-c", "-vet=off", "-ldflags=-s", "-o", binary,
		"-overlay", writeOverlay(t, dir, files)))
	return instrumentedTests{k, binary}
}

func (i instrumentedTests) command(t *testing.T, variable string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), i.binary, args...)
	cmd.Dir = inRepository(t, i.dir)
	// In the soak, property tests get its seed but keep their small size. Each captured entry is applied twice for each
	// release, with a hash of the whole state.
	cmd.Env = append(cmd.Environ(), variable, "SOAK_SEED=", fmt.Sprint("RAPID_SEED=", soak.Seed(1)))
	return cmd
}

// writeOverlay returns the value of the go command's flag -overlay that puts files into dir.
func writeOverlay(t *testing.T, dir string, files map[string]string) string {
	temp := t.TempDir()
	write := func(name string, content []byte) string {
		path := filepath.Join(temp, strings.ReplaceAll(name, "/", "-"))
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	replace := make(map[string]string)
	for name, text := range files {
		replace[filepath.Join(dir, name)] = write(name, []byte(text))
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		t.Fatal(err)
	}
	return write("overlay.json", overlay)
}

// readSources returns the Go files of a package by name, without its tests.
func readSources(t *testing.T, dir string) map[string]string {
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	files := make(map[string]string)
	for _, e := range entries {
		if name := e.Name(); strings.HasSuffix(name, ".go") && !strings.HasSuffix(name, "_test.go") {
			files[name] = readText(t, filepath.Join(dir, name))
		}
	}
	return files
}

func readText(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func inRepository(t *testing.T, path string) string {
	t.Helper()
	path, err := filepath.Abs(filepath.Join("..", "..", path))
	if err != nil {
		t.Fatal(err)
	}
	return path
}

func runCommand(t *testing.T, cmd *exec.Cmd) (output string) {
	t.Helper()
	raw, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, raw)
	}
	return string(raw)
}
