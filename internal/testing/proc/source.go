package proc

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// RepositoryRoot returns the directory of the module lockd. Tests in other modules build there,
// so that the binary has the dependencies of the product and not those of the test.
func RepositoryRoot() (string, error) {
	return commandOutput("go", "list", "-m", "-f", "{{.Dir}}", "lockd")
}

// BuildCommit builds lockd from a commit in the history of the repository, and returns the path
// of the binary. It is removed at the end of the test. Only the first build of a commit is slow:
// later ones, also by other processes, come from Go's build cache.
func BuildCommit(t T, commit string) string {
	t.Helper()
	source, binary := CommitSource(t, commit), filepath.Join(t.TempDir(), "lockd")
	// The go command keeps the binaries that it runs, but links those of go build each time.
	if _, err := commandOutput("go", "run", "-C", source, "-exec", "cp", "./cmd/lockd", binary); err != nil {
		t.Fatalf("build %s: %v", commit, err)
	}
	return binary
}

// CommitSource returns a directory with the files of a commit. Callers must not change it. It stays
// in the user's cache directory, because the path of the source is part of the keys of Go's build cache.
func CommitSource(t T, commit string) string {
	t.Helper()
	dir, err := extractCommit(commit)
	if err != nil {
		t.Fatalf("source of %s (a shallow clone needs git fetch --unshallow): %v", commit, err)
	}
	return dir
}

func extractCommit(commit string) (dir string, err error) {
	root, err := RepositoryRoot()
	if err != nil {
		return "", err
	}
	hash, err := commandOutput("git", "-C", root, "rev-parse", "--verify", commit+"^{commit}")
	if err != nil {
		return "", err
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	dir = filepath.Join(cache, "lockd-test", hash)
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return dir, err
	}
	if err := os.MkdirAll(filepath.Dir(dir), 0o700); err != nil {
		return "", err
	}
	staging, err := os.MkdirTemp(filepath.Dir(dir), "staging")
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(staging)) }()
	archive := filepath.Join(staging, "source.tar")
	if _, err := commandOutput("git", "-C", root, "archive", "--prefix=source/", "-o", archive, hash); err != nil {
		return "", err
	}
	if _, err := commandOutput("tar", "-xf", archive, "-C", staging); err != nil {
		return "", err
	}
	// The directory appears whole. If it exists by now, another process has extracted the same files.
	if err := os.Rename(filepath.Join(staging, "source"), dir); err != nil && !errors.Is(err, fs.ErrExist) {
		return "", err
	}
	return dir, nil
}

// commandOutput runs a command and returns its standard output without surrounding white space.
func commandOutput(name string, args ...string) (string, error) {
	cmd := exec.Command(name, args...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	output, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", cmd, err, &stderr)
	}
	return strings.TrimSpace(string(output)), nil
}
