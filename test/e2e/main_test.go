// Package e2e tests lockd as real processes, with real disks and sockets.
//
// A few quick tests have no build tag. The tag slow selects the others that need only Go, chaos those that need root,
// and curl, browser and promtool those that need these tools. Measurements have the tag soak.
package e2e

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/testenv"
)

// defaultParallel replaces the default of -parallel, the number of cores, because the tests mostly wait.
const defaultParallel = "5"

func TestMain(m *testing.M) {
	testenv.UnsetLockdVariables()
	// m.Run parses the command line later, so an explicit -parallel takes precedence.
	if err := flag.Set("test.parallel", defaultParallel); err != nil {
		panic(err)
	}
	code := m.Run()
	if err := proc.RemoveBinary(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

// lockd runs a command line and returns its output.
func lockd(t *testing.T, args ...string) string {
	t.Helper()
	out, err := exec.Command(proc.BuildBinary(t), args...).CombinedOutput()
	if err != nil {
		t.Fatalf("lockd %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return string(out)
}
