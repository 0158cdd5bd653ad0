package supervisor

import (
	"os"
	"os/signal"
	"sync"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// The real-time signals that a Go program can handle. systemd in a container stops on one of them.
const firstRealTimeSignal, lastRealTimeSignal = 35, 64

// systemSignals returns the forwarded signals that only this system has.
func systemSignals() []os.Signal {
	signals := []os.Signal{syscall.SIGPWR}
	for s := syscall.Signal(firstRealTimeSignal); s <= lastRealTimeSignal; s++ {
		signals = append(signals, s)
	}
	return signals
}

// ignoredAtStart also has the stop signals, which signal.Ignored does not report. Go's runtime has already replaced
// the inherited disposition of all others except SIGHUP and SIGINT.
var ignoredAtStart = sync.OnceValue(func() signalSet {
	signals, _ := readSignalSet(os.Getpid(), "SigIgn") // without /proc, becomeSubreaper fails
	return signals
})

func isIgnored(s os.Signal) bool {
	return signal.Ignored(s) || ignoredAtStart()&setOf(s.(syscall.Signal)) != 0
}

// restoreDefaultAction lets a signal kill this process, without a core dump. signal.Reset would leave Go's own
// handler in place, which ignores some signals and prints all goroutines after others.
func restoreDefaultAction(s syscall.Signal) error {
	if err := unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0); err != nil {
		return err
	}
	var action [4]uint64 // a struct sigaction of zeros is SIG_DFL
	_, _, errno := unix.RawSyscall6(unix.SYS_RT_SIGACTION, uintptr(s), uintptr(unsafe.Pointer(&action)), 0,
		unsafe.Sizeof(signalSet(0)), 0, 0)
	if errno != 0 {
		return errno
	}
	return nil
}
