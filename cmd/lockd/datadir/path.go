package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// ResolvePath returns the path that a setting means. No shell has seen a value in a file, in a unit or after "--flag=",
// so ResolvePath expands "~/", removes space and quotes around the path, and refuses what is evidently no path.
//
// A node may already have its data under the literal name, such as "~/x" in its working directory. If it started empty
// elsewhere, it would grant held locks again. So a literal name that is in use stays in use, and warning says so.
func ResolvePath(written string) (path, warning string, err error) {
	if pemStart.MatchString(written) { // it may be a key, so no error must quote it
		return "", "", errors.New("has PEM in place of a path: put it into a file, and name that")
	}
	meant, err := intendedPath(written)
	switch {
	case err == nil && meant == written:
		return written, "", nil
	case !isInUse(written):
		return meant, "", err
	}
	literal, absErr := filepath.Abs(written)
	if absErr != nil {
		return "", "", absErr
	}
	if err == nil && isInUse(meant) && !isSameFile(written, meant) {
		return "", "", fmt.Errorf("both %q and %q exist; write the full path of the one in use", literal, meant)
	}
	return written, fmt.Sprintf("%q is taken literally, because %q exists; write its full path", written, literal), nil
}

// pemStart matches the start of a PEM block, also in the base64 of a Secret of Kubernetes.
var pemStart = regexp.MustCompile(`-----BEGIN |LS0tLS1CRUdJTi`)

// variable matches $NAME, ${NAME}, $(NAME) and %NAME% at the start of a path element.
var variable = regexp.MustCompile(`(^|/)(\$[{(A-Za-z_]|%\w+%)`)

// missingValues are what YAML and templates write for a value that is not set.
var missingValues = []string{"~", "null", "Null", "NULL", "<nil>", "<no value>"}

func intendedPath(written string) (string, error) {
	path := Unquote(written)
	switch {
	case slices.Contains(missingValues, path):
		return "", fmt.Errorf("%q stands for no value; write a path, or leave the setting out", path)
	case strings.HasPrefix(path, "--"):
		return "", fmt.Errorf("%q is a flag; the path before it is missing", path)
	case variable.MatchString(filepath.ToSlash(path)):
		return "", fmt.Errorf("%q has a variable, which lockd does not expand; write the full path", path)
	case strings.HasPrefix(filepath.ToSlash(path), "~/"):
		home, err := os.UserHomeDir()
		if err != nil {
			return "", fmt.Errorf("%q: %w; write the full path", path, err)
		}
		return strings.TrimSuffix(home, "/") + path[1:], nil
	case strings.HasPrefix(path, "~"):
		return "", fmt.Errorf("%q: lockd expands only ~/; write the full path", path)
	}
	return path, nil
}

// Unquote removes the space and the quotes around a value. Docker's --env-file keeps quotes, a file from Windows ends
// each value with a carriage return, and word processors curl quotes.
func Unquote(value string) string {
	value = strings.TrimSpace(value)
	for _, quotes := range [][2]string{{`"`, `"`}, {"'", "'"}, {"“", "”"}, {"‘", "’"}} {
		rest, opens := strings.CutPrefix(value, quotes[0])
		inner, closes := strings.CutSuffix(rest, quotes[1])
		if opens && closes && !strings.Contains(inner, quotes[1]) {
			return inner
		}
	}
	return value
}

// isInUse reports whether a path may have data: it is neither missing nor an empty directory.
func isInUse(path string) bool {
	info, err := os.Stat(path)
	if err != nil || !info.IsDir() {
		return !errors.Is(err, fs.ErrNotExist)
	}
	entries, err := os.ReadDir(path)
	return err != nil || len(entries) > 0
}

func isSameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}
