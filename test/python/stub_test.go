//go:build python

package python_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
)

// The stub has every public name of the module, with the same parameters, and no name that the module lacks.
func TestStubMatchesModule(t *testing.T) {
	t.Parallel()
	source, err := filepath.Abs("../../client/python")
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "/usr/bin/stubtest", "--concise", "lockd") // from Debian's mypy
	// mypy writes its cache into the working directory.
	cmd.Dir = t.TempDir()
	cmd.Env = append(os.Environ(), "MYPYPATH="+source, "PYTHONPATH="+source, "PYTHONDONTWRITEBYTECODE=1")
	output, err := cmd.CombinedOutput()
	// Of a private class, the stub has only what lockd_asyncio uses. It also lacks the methods that only refuse a
	// wrong use of a Lock, so that a type checker reports that use.
	omitted := regexp.MustCompile(`(?m)^lockd\.(_\w+\.\w+|Lock\.__(aenter|aexit|call)__) is not present in stub\n`)
	if rest := omitted.ReplaceAll(output, nil); len(rest) > 0 || err != nil && len(output) == 0 {
		t.Errorf("%v\n%s", err, rest)
	}
}
