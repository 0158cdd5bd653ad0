//go:build wine

package wine

import (
	"strconv"
	"strings"
	"testing"
	"time"
)

func TestHold(t *testing.T) {
	url := startCluster(t)
	hold := func(t *testing.T, pipes string, args ...string) *program {
		return start(t, url, append([]string{jobExe, pipes, lockdExe, "hold"}, args...)...)
	}
	t.Run("release line", func(t *testing.T) {
		p := hold(t, "pipes", "w/line")
		p.wantLine("held ")
		p.send("\r\n")
		p.wantLine("held ")
		p.send("lockd:release 3\r\n")
		p.wantLine("released ")
		p.wantExit(0)
		wantText(t, lockd(t, url, 0, "history", "w/line", "--output=json"), `"exit_status": 3`)
	})
	t.Run("end of the input", func(t *testing.T) {
		p := hold(t, "pipes", "--ttl=1h", "w/end")
		p.wantLine("held ")
		must(t, p.input.Close())
		p.wantLine("released ")
		p.wantExit(0)
		if isHeld(t, url, "w/end") {
			t.Error("the lock is still held")
		}
	})
	t.Run("input during the wait", func(t *testing.T) {
		acquire(t, url, "w/early")
		p := hold(t, "pipes", "w/early")
		awaitWaiter(t, url, "w/early")
		p.send("\r\n")
		p.wantLine("failed input has arrived")
		p.wantExit(125)
	})
	t.Run("end of the input during the wait", func(t *testing.T) {
		acquire(t, url, "w/withdrawn")
		p := hold(t, "pipes", "w/withdrawn")
		awaitWaiter(t, url, "w/withdrawn")
		must(t, p.input.Close())
		p.wantLine("failed the wait was withdrawn")
		p.wantExit(125)
	})
	for _, pipes := range []string{"pipes", "merged-pipes"} {
		t.Run("a loss closes the output of "+pipes, func(t *testing.T) {
			p := hold(t, pipes, "--ttl=6s", "w/"+pipes)
			p.wantLine("held ")
			lockd(t, url, 0, "take", "w/"+pipes, "--reason", "a test")
			p.wantLine("lost ")
			p.wantLine("end of output") // while lockd.exe still waits for the release
			must(t, p.input.Close())
			p.wantExit(124)
		})
	}
	t.Run("a dead program keeps its promised time", func(t *testing.T) {
		p := hold(t, "pipes", "--ttl=6s", "w/dead")
		p.wantLine("held ")
		askedAt := time.Now()
		p.send("\n")
		millis, err := strconv.Atoi(strings.Fields(p.wantLine("held "))[2])
		must(t, err)
		must(t, p.Process.Kill())
		acquire(t, url, "w/dead")
		if kept, promised := time.Since(askedAt), time.Duration(millis)*time.Millisecond; kept < promised {
			t.Errorf("the next holder got the lock after %v, but %v were promised", kept, promised)
		}
	})
}
