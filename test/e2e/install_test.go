//go:build slow

package e2e

import (
	"debug/buildinfo"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"lockd/internal/testing/manual"
)

func TestReadmeInstallsTheBinary(t *testing.T) {
	t.Parallel()
	// The build cache goes by directory, so a build in the clone would compile every package again.
	script := strings.Replace(manual.Blocks(t, "README.md", "Install")[0].Text(),
		"go install", `test -f go.mod; go install -C "$REPO"`, 1)
	bin := t.TempDir()
	install := exec.Command("sh", "-ec", script)
	install.Dir = t.TempDir()
	install.Env = append(os.Environ(), "REPO="+manual.Root(t), "GOBIN="+bin, "CGO_ENABLED=1")
	if output, err := install.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	if output, err := exec.Command(filepath.Join(bin, "lockd"), "-v").CombinedOutput(); err != nil {
		t.Fatalf("lockd -v: %v: %s", err, output)
	}
	info, err := buildinfo.ReadFile(filepath.Join(bin, "lockd"))
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Contains(info.Settings, debug.BuildSetting{Key: "CGO_ENABLED", Value: "0"}) {
		t.Errorf("the command has compiled C code: %v", info.Settings)
	}
}
