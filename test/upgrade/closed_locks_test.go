//go:build upgrade && soak

package upgrade

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"lockd/internal/testing/proc"
)

// repeatClosedJobs keeps running new jobs with lockd run of both releases, and starts earlier ones again. Their minimum
// holds outlast the test, so every repetition must be skipped. finish repeats all jobs, and checks that each ran once.
func repeatClosedJobs(c *cluster) (finish func()) {
	const statusSkipped = 75
	binaries := []string{previous.binary(c.t), proc.BuildBinary(c.t)}
	runsFile := filepath.Join(c.t.TempDir(), "runs")
	start := func(turn int, job string, wantStatus int) {
		work := []string{"sh", "-c", `echo "$0" >>"$1"`, job, runsFile}
		command := append([]string{binaries[turn%len(binaries)], "run", "--hold", "1h", job, "--"}, work...)
		cmd := holderProgram{command: command}.newCommand(c)
		if output, err := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != wantStatus {
			c.t.Errorf("%q: got %v, want status %d\n%s", command, err, wantStatus, output)
		}
	}

	ctx, cancel := context.WithCancel(c.t.Context())
	var running sync.WaitGroup
	var jobs []string
	running.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			jobs = append(jobs, fmt.Sprintf("%s/closed-%d", namespaces[i%len(namespaces)], i))
			start(i, jobs[i], 0)
			start(i, jobs[i/2], statusSkipped)
			time.Sleep(500 * time.Millisecond) // leaves the processors to the holders
		}
	})
	stop := func() {
		cancel()
		running.Wait()
	}
	c.t.Cleanup(stop)

	return func() {
		stop()
		for i, job := range jobs {
			start(i+1, job, statusSkipped)
		}
		runs, err := os.ReadFile(runsFile)
		if err != nil {
			c.t.Fatal(err)
		}
		if got := strings.Fields(string(runs)); !slices.Equal(got, jobs) {
			c.t.Errorf("the runs were %q, want %q", got, jobs)
		}
		c.t.Logf("%d jobs were run and repeated", len(jobs))
	}
}
