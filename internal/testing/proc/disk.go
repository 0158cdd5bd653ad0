package proc

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
)

// HangDisk makes every sync of the node's process hang until resume is called, or the test ends. It needs strace.
func (n *Node) HangDisk() (resume func()) {
	n.t.Helper()
	tracer := exec.Command("strace", "-f", "-qq", "-o", os.DevNull, "-p", fmt.Sprint(n.ProcessID()),
		"-e", "trace=fsync,fdatasync", "-e", "inject=fsync,fdatasync:delay_enter=600s")
	tracer.Stderr = os.Stderr
	if err := tracer.Start(); err != nil {
		n.t.Fatalf("the test needs strace: %v", err)
	}
	resume = sync.OnceFunc(func() {
		if err := tracer.Process.Kill(); err != nil {
			n.t.Errorf("kill strace: %v", err)
		}
		_ = tracer.Wait() // reports the signal
	})
	n.t.Cleanup(resume)
	Eventually(n.t, Patience, "strace has attached to "+n.Name, func() bool {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.ProcessID()))
		return err == nil && strings.Contains(string(status), fmt.Sprintf("TracerPid:\t%d\n", tracer.Process.Pid))
	})
	return resume
}
