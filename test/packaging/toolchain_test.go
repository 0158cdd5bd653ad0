//go:build systemd

package packaging

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"lockd/internal/testing/manual"
)

// A release is not built with an older Go than go.mod names, even where Go is set up to ignore the toolchain line.
// Nor is it built with a newer line of Go, which a dependency may refuse.
func TestReleaseNeedsTheToolchain(t *testing.T) {
	for _, toolchain := range []string{"go1.999.0", "go1.21.999"} {
		cmd := exec.Command("bash", "-e", "-c", `
mkdir deploy
cp "$1/deploy/release.sh" deploy
printf 'module lockd\n\ngo 1.21.0\n\ntoolchain %s\n' "$2" >go.mod
git init -q
git -c user.name=test -c user.email=test@example.com commit -q --allow-empty -m test
deploy/release.sh dist`, "bash", manual.Root(t), toolchain)
		cmd.Dir, cmd.Env = t.TempDir(), append(os.Environ(), "GOTOOLCHAIN=local", "GOPROXY=off")
		if output, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(output), "download "+toolchain) {
			t.Errorf("the script did not insist on %s: %v\n%s", toolchain, err, output)
		}
	}
}

func TestReadmeNamesTheToolchain(t *testing.T) {
	toolchain := regexp.MustCompile(`(?m)^toolchain (.*)`).FindStringSubmatch(manual.Read(t, "go.mod"))
	if toolchain == nil {
		t.Fatal("go.mod names no toolchain")
	}
	if want := "GOTOOLCHAIN=" + toolchain[1] + "`"; !strings.Contains(manual.Read(t, "README.md"), want) {
		t.Errorf("the README lacks %q", want)
	}
}

func TestImageNeedsTheToolchain(t *testing.T) {
	beforeGo, _, _ := strings.Cut(manual.Read(t, "Dockerfile"), "\nRUN ")
	if !strings.Contains(beforeGo, "\nENV GOTOOLCHAIN=auto\n") {
		t.Error("the golang image ignores the toolchain line of go.mod without ENV GOTOOLCHAIN=auto")
	}
}

// A tag with a patch release would keep later security releases out of a fresh image.
func TestImageNamesTheLineOfTheToolchain(t *testing.T) {
	line := regexp.MustCompile(`(?m)^toolchain go(\d+\.\d+)`).FindStringSubmatch(manual.Read(t, "go.mod"))
	if line == nil {
		t.Fatal("go.mod names no toolchain")
	}
	if want := "\nFROM golang:" + line[1] + " "; !strings.Contains(manual.Read(t, "Dockerfile"), want) {
		t.Errorf("the Dockerfile lacks %q", want)
	}
}

func TestModulesNameOneToolchain(t *testing.T) {
	versions := regexp.MustCompile(`(?m)^(go|toolchain) .*`)
	want := versions.FindAllString(manual.Read(t, "go.mod"), -1)
	if len(want) != 2 {
		t.Fatalf("go.mod has %q, want a go line and a toolchain line", want)
	}
	paths, err := filepath.Glob("../../*/*/go.mod")
	if err != nil || len(paths) == 0 {
		t.Fatalf("no other modules: %v", err)
	}
	for _, path := range paths {
		path = filepath.Join("test/packaging", path)
		if got := versions.FindAllString(manual.Read(t, path), -1); !slices.Equal(got, want) {
			t.Errorf("%s has %q, want %q", path, got, want)
		}
	}
}
