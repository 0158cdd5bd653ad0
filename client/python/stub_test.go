//go:build python

package python_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// The stub has every public name of the module, with the same parameters, and no name that the module lacks.
func TestStubMatchesModule(t *testing.T) {
	t.Parallel()
	source, err := filepath.Abs(".")
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "/usr/bin/stubtest", "lockd") // from Debian's mypy
	// mypy writes its cache into the working directory.
	cmd.Dir = t.TempDir()
	cmd.Env = append(os.Environ(), "MYPYPATH="+source, "PYTHONPATH="+source, "PYTHONDONTWRITEBYTECODE=1")
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, output)
	}
}
