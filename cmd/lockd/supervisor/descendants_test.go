//go:build unix

package supervisor

import (
	"os/exec"
	"slices"
	"syscall"
	"testing"

	"lockd/internal/testing/proc"
)

func TestIsContinued(t *testing.T) {
	stoppedBy := func(signal syscall.Signal) syscall.WaitStatus { return syscall.WaitStatus(signal)<<8 | 0x7f }
	for name, tt := range map[string]struct {
		status syscall.WaitStatus
		want   bool
	}{
		"Ctrl-Z":             {stoppedBy(syscall.SIGTSTP), false},
		"SIGSTOP":            {stoppedBy(syscall.SIGSTOP), false},
		"continued on Linux": {0xffff, true},
		"continued on macOS": {stoppedBy(syscall.SIGCONT), true},
	} {
		if got := isContinued(tt.status); got != tt.want {
			t.Errorf("%s: %t, want %t", name, got, tt.want)
		}
	}
}

// A process that has exited and waits for a slow init must not count as left behind, or its job would be a failure.
func TestListOmitsAGroupOfZombies(t *testing.T) {
	cmd := exec.Command("true")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	proc.Eventually(t, proc.Patience, "the command is a zombie", func() bool {
		all, err := listProcesses()
		if err != nil {
			t.Fatal(err)
		}
		return slices.ContainsFunc(all, func(p process) bool { return p.id == cmd.Process.Pid && p.isZombie })
	})
	d := &descendants{lineage: newLineage(cmd.Process.Pid, 0, nil)}
	d.lineage.addGroup(cmd.Process.Pid)
	if left := d.list(); len(left) > 0 {
		t.Errorf("%v is left", left)
	}
	if err := cmd.Wait(); err != nil {
		t.Error(err)
	}
}
