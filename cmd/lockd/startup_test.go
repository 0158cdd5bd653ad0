package main

import (
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"testing"
)

// Every command initializes all packages, and lockd run does so twice. Allocations stand for the time that this takes,
// because they do not depend on the machine's load.
func TestPackagesInitializeCheaply(t *testing.T) {
	t.Parallel()
	const maxAllocations = 500
	cmd := exec.Command(os.Args[0], "-test.run=^$")
	cmd.Env = append(os.Environ(), "GODEBUG=inittrace=1")
	trace, err := cmd.CombinedOutput()
	packages := regexp.MustCompile(`(?m)^init (lockd/\S+) .* (\d+) allocs$`).FindAllStringSubmatch(string(trace), -1)
	if err != nil || len(packages) == 0 {
		t.Fatalf("no trace: %v\n%s", err, trace)
	}
	onlyInTests := regexp.MustCompile(`^lockd/(cmd/lockd$|internal/testing/)`) // this package has the tests' variables
	for _, p := range packages {
		if count, err := strconv.Atoi(p[2]); err != nil || count > maxAllocations && !onlyInTests.MatchString(p[1]) {
			t.Errorf("%s: want at most %d; build large values with sync.OnceValue", p[0], maxAllocations)
		}
	}
}
