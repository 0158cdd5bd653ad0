package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// mutationRun runs mutants against test suites.
type mutationRun struct {
	suites        []testSuite
	wantedCount   int // of mutants that compile
	wantedPercent int // of killed ones

	workDir string // contains the overlay, the binaries, and the files that failed tests leave behind
	// timeouts has the time limit with a mutant of each test that has passed without one.
	timeouts map[namedTest]time.Duration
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
	d.timeouts = make(map[namedTest]time.Duration)
	counts := make(map[mutantOutcome]int)
	for compiled := 0; compiled < d.wantedCount && len(mutants) > 0; mutants = mutants[1:] {
		outcome, err := d.tryMutant(ctx, mutants[0])
		if err != nil {
			return fmt.Errorf("%s: %w", mutants[0].reportLine(), err)
		}
		if counts[outcome]++; outcome != outcomeDoesNotCompile {
			compiled++
		}
	}
	killed, killable := counts[outcomeKilled], counts[outcomeKilled]+counts[outcomeSurvived]
	fmt.Printf("\n%d of %d killed; %d more survived, explained; %d did not compile\n", killed, killable, counts[outcomeExplained], counts[outcomeDoesNotCompile])
	if killable == 0 || 100*killed < d.wantedPercent*killable {
		return fmt.Errorf("%d of %d mutants were killed, want %d %%", killed, killable, d.wantedPercent)
	}
	return nil
}

// isCovered tells whether any suite runs the code of a mutant.
func (d *mutationRun) isCovered(m *mutant) bool {
	return slices.ContainsFunc(d.suites, func(s testSuite) bool { return s.coversMutant(m) })
}

// tryMutant runs a mutant against the test that it names, and then against the suites that cover
// its package, until one fails. It prints the result.
func (d *mutationRun) tryMutant(ctx context.Context, m *mutant) (mutantOutcome, error) {
	began := time.Now()
	overlay, err := m.writeOverlay(d.workDir)
	if err != nil {
		return "", err
	}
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
		failure, err := d.suites[i].failsTwice(ctx, d, test.name, overlay)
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
		outcome, details = outcomeExplained, []string{m.survivalReason}
	}
	fmt.Printf("%-9s %4.1f s %s [%s]\n", outcome, time.Since(began).Seconds(), m.reportLine(), strings.Join(details, "; "))
	return outcome, nil
}

// writeOverlay writes the mutated files, and returns the path of the overlay file for the
// go command.
func (m *mutant) writeOverlay(dir string) (string, error) {
	replaced := make(map[string]string)
	for file, text := range m.changedFiles {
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
