package proc

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
)

// repositoryRoot returns the directory of the module lockd. Tests in other modules build there,
// so that the binary has the dependencies of the product and not those of the test.
func repositoryRoot() (string, error) {
	list := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "lockd")
	var stderr strings.Builder
	list.Stderr = &stderr
	dir, err := list.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", list, err, &stderr)
	}
	return strings.TrimSpace(string(dir)), nil
}

// BuildCommit builds lockd from a commit in the history of the repository, and returns the path
// of the binary. It is removed at the end of the test.
func BuildCommit(t T, commit string) string {
	t.Helper()
	root, err := repositoryRoot()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	archive, binary := filepath.Join(dir, "source.tar"), filepath.Join(dir, "lockd")
	for _, step := range []*exec.Cmd{
		exec.Command("git", "-C", root, "archive", "-o", archive, commit),
		exec.Command("tar", "-xf", archive, "-C", dir),
		exec.Command("go", "build", "-C", dir, "-o", binary, "./cmd/lockd"),
	} {
		if output, err := step.CombinedOutput(); err != nil {
			t.Fatalf("build %s (a shallow clone needs git fetch --unshallow): %s: %v\n%s", commit, step, err, output)
		}
	}
	return binary
}
