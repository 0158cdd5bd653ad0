//go:build unix

package supervisor

import (
	"syscall"
	"testing"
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
