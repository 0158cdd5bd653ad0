//go:build python

package python_test

import (
	"os"
	"os/exec"
	"testing"
)

// All other tests run lockd.py, in which the imports between the modules have no effect.
func TestModules(t *testing.T) {
	t.Parallel()
	cmd := exec.CommandContext(t.Context(), "python3", "-B", "-S", "testdata/modules_test.py")
	cmd.Env = append(os.Environ(), "PYTHONPATH=../../client/python/src")
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, output)
	}
}
