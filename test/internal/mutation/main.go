// Program mutation measures the tests. It puts small faults (mutants) into lockd, one at
// a time, and reports which test fails.
//
//	go run ./test/internal/mutation machine -n 200 -seed 1
//	go run ./test/internal/mutation deliberate
//
// Machine mutants are typical mistakes of programmers, made by the operators in
// mutation_operators.go. If a machine mutant survives, a test is missing, or survivors.md
// explains why no test can detect the change.
//
// Deliberate mutants (deliberate/*.diff) each break a promise or a rule of the protocol.
// The tests must kill all of them. Each names the test that kills it, and whole suites run only
// if that test passes. The named test may have the build tag slow, python or soak.
//
// The program runs in the root of the repository. It does not change the source tree: the go
// command's -overlay flag compiles the mutants. A test must pass without the mutant and fail twice
// with it, so that an overloaded machine kills no mutants.
//
// The exit status is not zero if fewer than 70 % of the machine mutants or not all deliberate
// mutants are killed, or if a deliberate mutant no longer applies to the source.
package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"strings"
	"syscall"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := runCommandLine(ctx, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "mutation:", err)
		stop()
		os.Exit(1)
	}
}

// machinePercent is the share of machine mutants that must be killed. The tests kill about 85 %, but the soak's sample
// of 50 falls below that for almost half of all seeds. So it can only show a collapse: one seed in 600 is below 70 %.
const machinePercent = 70

const usageText = "usage: mutation machine|deliberate [flags]"

func runCommandLine(ctx context.Context, args []string) error {
	if len(args) == 0 {
		return fmt.Errorf("%s", usageText)
	}
	flags := flag.NewFlagSet("mutation "+args[0], flag.ContinueOnError)
	var (
		n    = flags.Int("n", 0, "how many mutants; 0: all deliberate ones, 200 machine-made ones")
		seed = flags.Uint64("seed", 0, "`seed` that selects the mutants; 0: a new one")
		in   = flags.String("in", "lease,consensus", "packages that machine mutants are in")
		by   = flags.String("by", defaultSuites, "test suites in the order in which they are tried, or all")
		only = flags.String("only", "", "only mutants whose line in the report matches this expression")
		list = flags.Bool("list", false, "list the mutants and run nothing")
	)
	if err := flags.Parse(args[1:]); err != nil {
		return err
	}
	matches, err := regexp.Compile(*only)
	if err != nil {
		return err
	}
	var run mutationRun
	if run.suites, err = chooseSuites(*by); err != nil {
		return err
	}
	var mutants []*mutant
	switch args[0] {
	case "machine":
		mutants, err = machineMutantsOfPackages(".", strings.Split(*in, ","))
		run.wantedCount, run.wantedPercent = cmp.Or(*n, 200), machinePercent
	case "deliberate":
		mutants, err = deliberateMutants(".")
		run.wantedCount, run.wantedPercent = cmp.Or(*n, len(mutants)), 100
	default:
		return fmt.Errorf("%s", usageText)
	}
	if err != nil {
		return err
	}
	seedUsed := cmp.Or(*seed, rand.Uint64())
	fmt.Printf("seed %d\n", seedUsed)
	mutants = slices.DeleteFunc(mutants, func(m *mutant) bool { return !run.isCovered(m) || !matches.MatchString(m.reportLine()) })
	shuffleMutants(mutants, seedUsed)
	if *list {
		for _, m := range mutants[:min(run.wantedCount, len(mutants))] {
			fmt.Printf("%d %s\n", m.line, m.survivorKey())
		}
		return nil
	}
	return run.runMutants(ctx, mutants)
}

// shuffleMutants puts the mutants in a random order in which the files take turns, so that a
// small sample comes from many files.
func shuffleMutants(mutants []*mutant, seed uint64) {
	rand.New(rand.NewPCG(seed, 0)).Shuffle(len(mutants), func(i, j int) { mutants[i], mutants[j] = mutants[j], mutants[i] })
	turns, turnsOfFile := make(map[*mutant]int), make(map[string]int)
	for _, m := range mutants {
		turnsOfFile[m.file]++
		turns[m] = turnsOfFile[m.file]
	}
	slices.SortStableFunc(mutants, func(a, b *mutant) int { return cmp.Compare(turns[a], turns[b]) })
}
