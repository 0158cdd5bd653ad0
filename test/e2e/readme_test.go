//go:build curl

package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"lockd/internal/testing/proc"
)

// varying has the fields with values that differ in each run.
var varying = []string{"lease", "lease_id", "token", "last_token", "index", "expires_in_ms", "heard_ms", "waited_ms", "acquired_at", "title", "detail"}

// TestReadmeAndAPICommands runs the commands in the console blocks of the documents, with
// one shell for each document. It compares the names and types of all fields in the
// output, and the values of fields that are not in varying.
func TestReadmeAndAPICommands(t *testing.T) {
	t.Parallel()
	for _, document := range []struct {
		path  string
		least int // minimum number of commands
	}{{"README.md", 5}, {"docs/api.md", 18}} {
		t.Run(document.path, func(t *testing.T) {
			c := proc.StartCluster(t, proc.Options{NodeCount: 1})
			steps := consoleSteps(strings.ReplaceAll(readDocument(t, document.path), "http://127.0.0.1:8080", c.Nodes[0].URL))
			if len(steps) < document.least {
				t.Fatalf("only %d commands found", len(steps))
			}
			runSteps(t, steps)
		})
	}
}

func readDocument(t *testing.T, path string) string {
	t.Helper()
	raw, err := os.ReadFile("../../" + path)
	if err != nil {
		t.Fatal(err)
	}
	return string(raw)
}

func runSteps(t *testing.T, steps []consoleStep) {
	t.Helper()
	const mark = "--next--"
	var script strings.Builder
	script.WriteString("set -e -o pipefail\n")
	for _, s := range steps {
		fmt.Fprintf(&script, "%s\necho; echo %s\n", s.command, mark)
	}
	cmd := exec.Command("bash", "-c", script.String())
	cmd.Dir = t.TempDir()
	var errs bytes.Buffer
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %s\n%s", err, errs.String(), out)
	}
	outputs := strings.Split(string(out), mark)
	for i, s := range steps {
		compareOutput(t, s, strings.TrimSpace(outputs[i]))
	}
}

// TestReadmeThreeNodes starts three nodes with the commands in the README, but on free
// ports.
func TestReadmeThreeNodes(t *testing.T) {
	t.Parallel()
	const build = "go build ./cmd/lockd\n"
	_, block, found := strings.Cut(readDocument(t, "README.md"), "```sh\n"+build)
	block, _, closed := strings.Cut(block, "```")
	if !found || !closed {
		t.Fatalf("the README has no block that begins with %q", build)
	}
	if !strings.Contains(readDocument(t, "docs/operations.md"), build+block) {
		t.Error("docs/operations.md starts three nodes in another way than the README")
	}
	dir := t.TempDir()
	if err := os.Symlink(proc.BuildBinary(t), dir+"/lockd"); err != nil {
		t.Fatal(err)
	}
	rest, peers := freePorts(t), freePorts(t)
	block = strings.NewReplacer("127.0.0.1:808", "127.0.0.1:"+rest, "127.0.0.1:708", "127.0.0.1:"+peers).Replace(block)
	cmd := exec.Command("bash", "-c", block+"wait")
	cmd.Dir = dir
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	var log bytes.Buffer
	cmd.Stdout, cmd.Stderr = &log, &log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		cmd.Wait()
		if t.Failed() {
			t.Log(log.String())
		}
	})
	url := func(node string) string { return "http://127.0.0.1:" + rest + node }
	for _, node := range []string{"1", "2", "3"} {
		proc.Eventually(t, proc.Patience, "n"+node+" is ready", func() bool { return proc.GetJSON(url(node), "/readyz").StatusCode == 200 })
	}
	const lock = "/v1/namespaces/jobs/locks/nightly"
	proc.PostJSON(url("1"), lock+"/acquire", nil).RequireStatus(t, 200)
	if a := proc.GetJSON(url("2"), lock).RequireStatus(t, 200); a.Body["held"] != true {
		t.Errorf("n2 does not show the lock that n1 granted: %v", a.Body)
	}
}

// freePorts returns a prefix that gives a free port with each of the suffixes 1, 2 and 3.
func freePorts(t *testing.T) (prefix string) {
	t.Helper()
	for range 100 {
		prefix = strconv.Itoa(3000 + rand.IntN(270)) // between the ports of proc.FreeAddress and those of clients
		free := true
		for _, last := range []string{"1", "2", "3"} {
			l, err := net.Listen("tcp", "127.0.0.1:"+prefix+last)
			if err != nil {
				free = false
				break
			}
			defer l.Close()
		}
		if free {
			return prefix
		}
	}
	t.Fatal("no three free ports in a row")
	return ""
}

type consoleStep struct{ command, output string }

func consoleSteps(document string) (steps []consoleStep) {
	for _, block := range strings.Split(document, "```console\n")[1:] {
		block, _, _ = strings.Cut(block, "```")
		for line := range strings.Lines(block) {
			if command, ok := strings.CutPrefix(line, "$ "); ok {
				steps = append(steps, consoleStep{command: strings.TrimSpace(command)})
			} else if len(steps) > 0 {
				steps[len(steps)-1].output += line
			}
		}
	}
	return steps
}

func compareOutput(t *testing.T, s consoleStep, got string) {
	t.Helper()
	want := strings.TrimSpace(s.output)
	if want == "" {
		if got != "" {
			t.Errorf("%s\nprints %q, the document shows nothing", s.command, got)
		}
		return
	}
	var w, g any
	if err := json.Unmarshal([]byte(want), &w); err != nil {
		t.Fatalf("%s\nthe document's output: %v", s.command, err)
	}
	if err := json.Unmarshal([]byte(got), &g); err != nil {
		t.Fatalf("%s\nprints %q: %v", s.command, got, err)
	}
	for _, difference := range differences("the answer", w, g) {
		t.Errorf("%s\n%s", s.command, difference)
	}
}

// differences lists the differences between a response and the one in a document. name is
// the path of the value.
func differences(name string, want, got any) (all []string) {
	if reflect.TypeOf(want) != reflect.TypeOf(got) {
		return []string{fmt.Sprintf("%s is %v, the document shows %v", name, got, want)}
	}
	switch want := want.(type) {
	case map[string]any:
		got := got.(map[string]any)
		if w, g := slices.Sorted(maps.Keys(want)), slices.Sorted(maps.Keys(got)); !slices.Equal(w, g) {
			return []string{fmt.Sprintf("%s has the fields %v, the document shows %v", name, g, w)}
		}
		for field := range want {
			all = append(all, differences(field, want[field], got[field])...)
		}
	case []any:
		got := got.([]any)
		if len(got) != len(want) {
			return []string{fmt.Sprintf("%s has %d elements, the document shows %d", name, len(got), len(want))}
		}
		for i := range want {
			all = append(all, differences(name, want[i], got[i])...)
		}
	default:
		if !slices.Contains(varying, name) && want != got {
			return []string{fmt.Sprintf("%s is %v, the document shows %v", name, got, want)}
		}
	}
	return all
}
