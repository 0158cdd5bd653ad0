package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// testSuite is a package whose tests can kill mutants.
type testSuite struct {
	name     string // as in the -by flag
	dir      string
	testArgs []string
	// coveredDirs are the directories of the code that the suite runs, with all below them. It
	// cannot kill mutants of other code.
	coveredDirs []string
}

// testSuites are all suites, in the order of -by all: the quick ones come first.
var testSuites = []testSuite{
	{
		name: "lease", dir: "lease", coveredDirs: []string{"lease"},
		// With a fixed seed the result can be repeated. The other flags save the time and
		// the files for a minimal example of the failure.
		testArgs: []string{"-rapid.seed=1", "-rapid.checks=200", "-rapid.nofailfile", "-rapid.shrinktime=1ms"},
	},
	{name: "storage", dir: "consensus/storage", coveredDirs: []string{"consensus/storage"}},
	{name: "transport", dir: "consensus/transport", coveredDirs: []string{"consensus/transport"}},
	{name: "consensus", dir: "consensus", coveredDirs: []string{"consensus"}},
	{name: "ring", dir: "sharding/ring", coveredDirs: []string{"sharding/ring"}},
	{name: "routing", dir: "sharding/routing", coveredDirs: []string{"sharding/routing"}},
	{name: "datagroup", dir: "sharding/datagroup", coveredDirs: []string{"lease", "sharding/datagroup"}},
	{name: "systemgroup", dir: "sharding/systemgroup", coveredDirs: []string{"sharding/systemgroup"}},
	{name: "sharding", dir: "sharding", coveredDirs: []string{"lease", "consensus", "sharding"}},
	{
		name: "sim", dir: "test/internal/sim", coveredDirs: []string{"lease", "consensus", "sharding"},
		testArgs: []string{"-sim.seed=1", "-sim.runs=100"},
	},
}

// defaultSuites are the suites without the -by flag.
const defaultSuites = "lease,storage,transport,consensus,ring,routing,datagroup,systemgroup,sharding"

func chooseSuites(by string) ([]testSuite, error) {
	if by == "all" {
		return testSuites, nil
	}
	var chosen []testSuite
	for name := range strings.SplitSeq(by, ",") {
		i := slices.IndexFunc(testSuites, func(s testSuite) bool { return s.name == name })
		if i < 0 {
			return nil, fmt.Errorf("-by %s: there is no such suite", name)
		}
		chosen = append(chosen, testSuites[i])
	}
	return chosen, nil
}

func (s *testSuite) coversMutant(m *mutant) bool {
	return slices.ContainsFunc(s.coveredDirs, func(dir string) bool { return strings.HasPrefix(m.packageDir()+"/", dir+"/") })
}

// buildTags returns the tags with which a test is compiled. test is "" for a whole suite, which leaves out the tests
// of the soak: they take minutes for each mutant, and its measurements can fail on a busy machine.
func buildTags(test string) string {
	if test == "" {
		return "slow,python"
	}
	return "slow,python,soak"
}

// failsTwice returns a description of the failure if a test fails in two runs with a mutant. test
// is "" for the whole suite. The first call for a test also runs it without a mutant.
func (s *testSuite) failsTwice(ctx context.Context, d *mutationRun, test string, m *mutant) (string, error) {
	binary, timeout, err := s.passWithoutMutant(ctx, d, test)
	if err != nil {
		return "", err
	}
	dir, err := os.MkdirTemp(d.workDir, "")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(dir)
	if m.sharedID == "" {
		overlay, err := writeOverlay(dir, m.changedFiles)
		if err != nil {
			return "", err
		}
		binary = filepath.Join(dir, "mutant.test")
		if err := s.compile(ctx, binary, buildTags(test), overlay); err != nil {
			return "", err
		}
	}
	run := func(test string) string { return s.runTests(ctx, dir, binary, m.sharedID, test, timeout) }
	failure := run(test)
	switch {
	case failure == "", strings.HasPrefix(failure, "panic: test timed out"):
	case test == "" && strings.HasPrefix(failure, "Test") && run(failure) != "":
		// The rest of the suite need not run again.
	default:
		failure = run(test)
	}
	return failure, ctx.Err()
}

// passWithoutMutant checks that a test passes in the shared build while no mutant is active. It returns the binary,
// and the time limit for the test with a mutant.
func (s *testSuite) passWithoutMutant(ctx context.Context, d *mutationRun, test string) (string, time.Duration, error) {
	name := s.name + "-" + buildTags(test)
	binary, err := d.binaries.get(name, func() (string, error) {
		path := filepath.Join(d.workDir, name+".test")
		return path, s.compile(ctx, path, buildTags(test), d.sharedOverlay)
	})
	if err != nil {
		return "", 0, fmt.Errorf("suite %s without any mutant: %s", s.name, err.Error())
	}
	timeout, err := d.timeouts.get(namedTest{s.name, test}, func() (time.Duration, error) {
		began := time.Now()
		if failure := s.runTests(ctx, d.workDir, binary, "", test, 5*time.Minute); failure != "" {
			return 0, cmp.Or(ctx.Err(), fmt.Errorf("suite %s fails without any mutant: %s", s.name, failure))
		}
		return 10*time.Second + 5*time.Since(began), nil
	})
	return binary, timeout, err
}

// errDoesNotCompile is returned for a mutant that does not compile.
var errDoesNotCompile = errors.New("does not compile")

// compilerFlags omit debug information and report all errors. Inlining stays on, because tests count allocations.
const compilerFlags = "-gcflags=lockd/...=-dwarf=false -e"

// compile writes the test binary of the suite.
func (s *testSuite) compile(ctx context.Context, binary, tags, overlay string) error {
	cmd := exec.CommandContext(ctx, "go", "test", "-c", "-o", binary, "-tags="+tags, "-overlay="+overlay,
		"-vet=off", compilerFlags, "-ldflags=-s -w", "./"+s.dir)
	if out, err := cmd.CombinedOutput(); err != nil {
		return cmp.Or(ctx.Err(), fmt.Errorf("%w: %w: %s", errDoesNotCompile, err, out))
	}
	return nil
}

// limitedMemory runs a test binary with at most 8 GiB, because a mutant can allocate without end.
const limitedMemory = `ulimit -v 8388608; exec "$0" "$@"`

// firstFailure finds the reason of a failure in the output of a test binary.
var firstFailure = regexp.MustCompile(`(?m)^(--- FAIL: \S+|panic: test timed out.*\n.*\n.*|panic: .*|fatal error: .*)`)

// runTests runs one test of a binary, or all if test is "". It returns the name of the test that
// failed or the reason of a crash, and "" if the tests pass.
func (s *testSuite) runTests(
	ctx context.Context, tempDir, binary, mutantID, test string, timeout time.Duration,
) string {
	pattern := "^" + strings.ReplaceAll(cmp.Or(regexp.QuoteMeta(test), ".*"), "/", "$/^") + "$"
	cmd := exec.CommandContext(ctx, "sh", append([]string{
		"-c", limitedMemory, binary, "-test.failfast", "-test.timeout=" + timeout.String(), "-test.run=" + pattern,
	}, s.testArgs...)...)
	if test == "" {
		// The branches of the shared build can prevent inlining, and so add allocations while no mutant is active.
		cmd.Args = append(cmd.Args, "-test.skip=Allocat")
	}
	// Tests keep their fixed seeds and quick sizes also when the soak runs this program.
	cmd.Dir, cmd.Env = s.dir, append(os.Environ(), "TMPDIR="+tempDir, "SOAK_SEED=", mutantVariable+"="+mutantID)
	out, err := cmd.CombinedOutput()
	if err == nil {
		return ""
	}
	return cmp.Or(strings.TrimPrefix(collapseSpaces(firstFailure.FindString(string(out))), "--- FAIL: "), err.Error())
}
