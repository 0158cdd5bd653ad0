package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"
)

// mutationRun runs mutants against test suites.
type mutationRun struct {
	suites        []testSuite
	wantedCount   int // of mutants that compile
	wantedPercent int // of killed ones

	workDir       string // contains the overlay, the binaries, and the files that failed tests leave behind
	sharedOverlay string
	// binaries has the path of each test binary of the shared build, by suite and tags.
	binaries onceMap[string, string]
	// timeouts has the time limit with a mutant of each test that has passed without one.
	timeouts onceMap[namedTest, time.Duration]
}

// onceMap computes the value of each key once. It is safe for concurrent use.
type onceMap[K comparable, V any] struct{ getters sync.Map }

func (m *onceMap[K, V]) get(key K, compute func() (V, error)) (V, error) {
	getter, _ := m.getters.LoadOrStore(key, sync.OnceValues(compute))
	return getter.(func() (V, error))()
}

// mutantOutcome is the result of all suites for a mutant, as in the report.
type mutantOutcome string

const (
	outcomeSurvived       mutantOutcome = "SURVIVED"
	outcomeKilled         mutantOutcome = "killed"
	outcomeExplained      mutantOutcome = "explained" // survived for a reason in survivors.md
	outcomeDoesNotCompile mutantOutcome = "does not compile"
)

// runMutants runs mutants in their order, and returns an error if too few are killed.
func (d *mutationRun) runMutants(ctx context.Context, mutants []*mutant) (err error) {
	if d.workDir, err = os.MkdirTemp("", "lockd-mutation-"); err != nil {
		return err
	}
	defer os.RemoveAll(d.workDir)
	// The surplus replaces mutants that do not compile.
	if d.sharedOverlay, err = shareBuild(ctx, d.workDir, mutants[:min(2*d.wantedCount, len(mutants))]); err != nil {
		return err
	}
	counts, err := d.tryMutants(ctx, mutants)
	summary, tooFew := summarize(counts, d.wantedPercent)
	fmt.Printf("\n%s\n", summary)
	return errors.Join(err, tooFew)
}

// summarize returns the last line of the report, and an error if too few mutants were killed. Explained survivors do
// not count, because no test can kill them.
func summarize(counts map[mutantOutcome]int, wantedPercent int) (string, error) {
	killed, killable := counts[outcomeKilled], counts[outcomeKilled]+counts[outcomeSurvived]
	percent := 100 * killed / max(killable, 1) // rounded down, so that one survivor is never 100 %
	summary := fmt.Sprintf("%d of %d killed (%d %%); %d more survived, explained; %d did not compile",
		killed, killable, percent, counts[outcomeExplained], counts[outcomeDoesNotCompile])
	if killable == 0 || percent < wantedPercent {
		return summary, fmt.Errorf("%d of %d mutants were killed, want %d %%", killed, killable, wantedPercent)
	}
	return summary, nil
}

// tryMutants tries the first wantedCount mutants that compile, one on each core, and counts the outcomes. An error
// with one mutant does not stop the others.
func (d *mutationRun) tryMutants(ctx context.Context, mutants []*mutant) (map[mutantOutcome]int, error) {
	type result struct {
		mutant  *mutant
		outcome mutantOutcome
		err     error
	}
	results := make(chan result)
	counts := make(map[mutantOutcome]int)
	var errs []error
	for started, running := 0, 0; ; running-- {
		needed := min(len(mutants), d.wantedCount+counts[outcomeDoesNotCompile])
		for ; started < needed && running < runtime.GOMAXPROCS(0) && ctx.Err() == nil; started++ {
			m := mutants[started]
			running++
			go func() {
				outcome, err := d.tryMutant(ctx, m)
				results <- result{m, outcome, err}
			}()
		}
		if running == 0 {
			return counts, cmp.Or(ctx.Err(), errors.Join(errs...))
		}
		if r := <-results; r.err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", r.mutant.reportLine(), r.err))
		} else {
			counts[r.outcome]++
		}
	}
}

// isCovered tells whether any suite runs the code of a mutant.
func (d *mutationRun) isCovered(m *mutant) bool {
	return slices.ContainsFunc(d.suites, func(s testSuite) bool { return s.coversMutant(m) })
}

// tryMutant runs a mutant against the test that it names, and then against the suites that cover
// its package, until one fails. It prints the result.
func (d *mutationRun) tryMutant(ctx context.Context, m *mutant) (mutantOutcome, error) {
	began := time.Now()
	outcome, details := outcomeSurvived, []string{}
	tests := []namedTest{m.killer}
	for _, s := range d.suites {
		tests = append(tests, namedTest{suite: s.name})
	}
	for _, test := range tests {
		i := slices.IndexFunc(d.suites, func(s testSuite) bool { return s.name == test.suite && s.coversMutant(m) })
		// An explained survivor runs against one suite only, to check the explanation.
		if i < 0 || outcome == outcomeKilled || m.survivalReason != "" && len(details) > 0 {
			continue
		}
		failure, err := d.suites[i].failsTwice(ctx, d, test.name, m)
		if errors.Is(err, errDoesNotCompile) && m.brokenRule == "" {
			return outcomeDoesNotCompile, nil
		} else if err != nil {
			return "", err
		}
		if failure != "" {
			outcome = outcomeKilled
		}
		details = append(details, test.suite+": "+cmp.Or(failure, cmp.Or(test.name, "every test")+" passes"))
	}
	if outcome == outcomeSurvived && m.survivalReason != "" {
		outcome, details = outcomeExplained, []string{"equivalent: " + m.survivalReason}
	} else if outcome == outcomeSurvived {
		details = append(details, "not known to be equivalent: add a test, or a line to survivors.md")
	}
	if m.sharedID == "" {
		details = append(details, "own build")
	}
	fmt.Printf("%-9s %4.1f s %s [%s]\n", outcome, time.Since(began).Seconds(), m.reportLine(), strings.Join(details, "; "))
	return outcome, nil
}

// writeOverlay writes the mutated files, and returns the path of the overlay file for the
// go command.
func writeOverlay(dir string, files map[string]string) (string, error) {
	replaced := make(map[string]string)
	for file, text := range files {
		to := filepath.Join(dir, strings.ReplaceAll(file, "/", "-"))
		if err := os.WriteFile(to, []byte(text), 0o644); err != nil {
			return "", err
		}
		replaced[file] = to
	}
	raw, _ := json.Marshal(map[string]any{"Replace": replaced}) // strings always have a JSON form
	path := filepath.Join(dir, "overlay.json")
	return path, os.WriteFile(path, raw, 0o644)
}
