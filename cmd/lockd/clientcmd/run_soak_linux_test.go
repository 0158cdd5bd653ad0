//go:build soak

package clientcmd_test

import (
	"syscall"
	"testing"
	"time"
)

// TestKillWinsTheRaceWithExpiry lets the lease expire while another client waits for the lock. lockd run has about
// 160 ms to kill its processes, so the machine must not be busy.
func TestKillWinsTheRaceWithExpiry(t *testing.T) {
	const ttl = 3 * time.Second
	for name, fault := range map[string]func(*stubbornRun){
		"the node hangs":              func(r *stubbornRun) { time.AfterFunc(ttl, r.node.Hang()) },
		"the supervisor stands still": func(r *stubbornRun) { signalTo(r.t, r.supervisor, syscall.SIGSTOP) },
	} {
		t.Run(name, func(t *testing.T) {
			r := startStubbornRun(t, "--grace=500ms --ttl="+ttl.String(), "wait")
			fault(r)
			r.wantGoneAtNextGrant()
			r.wantStatus(124)
		})
	}
}

// If one of the two processes of lockd run dies, the other one kills the command immediately.
func TestKillFollowsACrashPromptly(t *testing.T) {
	for name, fault := range map[string]func(*stubbornRun){
		"the watchdog is killed":   func(r *stubbornRun) { signalTo(r.t, r.watchdog.Process.Pid, syscall.SIGKILL) },
		"the supervisor is killed": func(r *stubbornRun) { signalTo(r.t, r.supervisor, syscall.SIGKILL) },
		"the supervisor crashes":   func(r *stubbornRun) { signalTo(r.t, r.supervisor, syscall.SIGABRT) },
	} {
		t.Run(name, func(t *testing.T) {
			r := startStubbornRun(t, "", "wait")
			start := time.Now()
			fault(r)
			r.waitUntilGone()
			if elapsed := time.Since(start); elapsed > 2*time.Second {
				t.Errorf("the last process exited after %v", elapsed)
			}
			_ = r.watchdog.Wait() // TestNothingOutlivesTheLock compares its status
		})
	}
}
