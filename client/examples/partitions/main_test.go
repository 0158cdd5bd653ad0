//go:build unix

package main

import (
	"os"
	"os/exec"
	"slices"
	"syscall"
	"testing"

	"lockd/api"
	"lockd/internal/testing/testenv"
)

// runsProgram is set for a copy of the test binary that is to run main.
const runsProgram = "PARTITIONS_TEST_RUNS_PROGRAM"

func TestMain(m *testing.M) {
	if os.Getenv(runsProgram) != "" {
		main()
		return
	}
	testenv.UnsetLockdVariables()
	os.Exit(m.Run())
}

func TestProgramHandsOverAtSIGTERM(t *testing.T) {
	g := startGroup(t, 24, 1)
	g.awaitBalance()
	binary, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	program := exec.CommandContext(t.Context(), binary)
	program.Env, program.Stderr = append(os.Environ(), runsProgram+"=1", "LOCKD_ADDR="+g.node.Addr()), os.Stderr
	if err := program.Start(); err != nil {
		t.Fatal(err)
	}
	observer := g.node.Client()
	programsLocks := func() (count int) {
		for _, name := range append([]string{groupLock}, g.partitions...) {
			for state, err := range observer.Watch(t.Context(), name) {
				if err != nil {
					t.Fatal(err)
				}
				count += len(slices.DeleteFunc(state.Holders, func(h api.Holder) bool { return h.Owner == testOwner }))
				break
			}
		}
		return count
	}
	await(t, "the program is a member, and leads half the partitions", func() bool { return programsLocks() == 1+12 })
	if err := program.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := program.Wait(); err != nil {
		t.Fatal(err)
	}
	if n := programsLocks(); n > 0 {
		t.Errorf("the program has left %d locks to expire", n)
	}
	g.awaitBalance()
}
