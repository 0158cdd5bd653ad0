//go:build tools

package clientcmd_test

import (
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"lockd/internal/testing/manual"
)

func (h *recipeHost) wantShownOutput(shown, got string) {
	h.t.Helper()
	for _, difference := range manual.Differences(shown, got) {
		h.t.Error(difference)
	}
}

func TestWhoIsDeployingExample(t *testing.T) {
	h := newRecipeHost(t)
	blocks := blockTexts(t, 1, manual.Blocks(t, "docs/deployments.md", "See who is deploying"))
	first := h.startJob(ctrlC, `lockd run --owner "run 41" production -- sh -c 'echo started; exec sleep 600'`)
	waitForLine(t, first.output, "started")
	second := h.startJob(ctrlC, `lockd run -w 30m --owner "run 42" production -- true`)
	h.wantShownOutput(blocks[0], waitForLine(t, second.output, "waiting"))
	first.stop(ctrlC)
	first.awaitExit()
	second.awaitExit()
}

func TestPythonFencingExample(t *testing.T) {
	h := newRecipeHost(t)
	blocks := blockTexts(t, 2, manual.Blocks(t, "docs/fencing.md", "A whole example in Python"))
	h.writeFile("sign.py", blocks[0])
	var script, shown strings.Builder
	for _, step := range manual.ConsoleSteps(blocks[1]) {
		script.WriteString(step.Command)
		shown.WriteString(step.Output)
	}
	// The example needs job control, as in a terminal. Its own session keeps it away from the terminal of the test.
	cmd := h.command("bash", "-c", "set -m\n"+script.String())
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Env = append(cmd.Env, "LC_ALL=C", "PYTHONDONTWRITEBYTECODE=1",
		"PYTHONPATH="+filepath.Join(manual.Root(t), "client", "python"))
	output, err := cmd.CombinedOutput()
	if err != nil {
		t.Error(err)
	}
	h.wantShownOutput(shown.String(), string(output))
}
