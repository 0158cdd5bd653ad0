//go:build curl && slow

package e2e

import (
	"syscall"
	"testing"

	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// The TTL is an hour, so the successor leads only after a release.
func TestHoldLeadersHandOver(t *testing.T) {
	t.Parallel()
	c := startExampleCluster(t)
	examples, loops := holdExamples(t), manual.Blocks(t, "docs/any-language.md", "A leader")
	for _, tt := range []struct {
		example
		file, wait, loop, leaderLoop string
	}{
		{examples[0], "nightly.php", `'-w', '30m'`, "while (Report::hasMore()) {", loops[0].Text()},
		{examples[1], "nightly.rb", `"-w", "30m"`, "while Report.more?", "while true"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			s := c.newSite(t, tt.example, "leader")
			s.edit(tt.file, tt.wait, `"--meta", "election=true"`)
			s.edit(tt.file, tt.loop, tt.leaderLoop)
			s.edit(tt.file, "12s", "1h")
			stop := func(r *exampleRun) {
				s.require(r.cmd.Process.Signal(syscall.SIGTERM))
				r.awaitExit()
			}
			leader := s.start(tt.command, "STEP_MS=200")
			s.awaitWork()
			standby := s.start(tt.command, "STEP_MS=200")
			s.awaitQueue(1)
			stop(standby)
			s.awaitQueue(0)
			successor := s.start(tt.command, "STEP_MS=200")
			s.awaitQueue(1)

			stop(leader)
			proc.Eventually(t, proc.Patience, "the successor leads", func() bool {
				tokens := s.tokens()
				return tokens[len(tokens)-1] != tokens[0]
			})
			stop(successor)
			s.wantHolders(2)
			s.wantFree()
		})
	}
}
