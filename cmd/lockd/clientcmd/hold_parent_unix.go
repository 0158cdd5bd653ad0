//go:build unix

package clientcmd

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"

	"github.com/prometheus/procfs"
)

// parentWatch observes the program that has started lockd hold. It is all that lockd hold knows about processes.
//
// On any Unix, a process gets a new parent when its own has exited. Where Linux's /proc is available, the watch also
// notices an exit that is still under way, and looks through wrappers such as "sh -c".
type parentWatch struct {
	program   *os.Process
	isWrapped bool // the program is a more distant ancestor than the parent
	hasProcfs bool
}

// watchParent must be called early: it cannot tell the program from a process that has already adopted this one.
func watchParent() (*parentWatch, error) {
	self, err := procfs.Self()
	w := &parentWatch{hasProcfs: err == nil && self.PID == os.Getpid()} // not that of another PID namespace
	id := os.Getppid()
	for w.hasProcfs && isWrapper(id) {
		stat, err := readProcessStat(id)
		if err != nil { // the wrapper has just exited, which hasExited will report
			break
		}
		id, w.isWrapped = stat.PPID, true
	}
	if w.program, err = os.FindProcess(id); err != nil {
		return nil, fmt.Errorf("watch the parent process: %w", err)
	}
	return w, nil
}

// hasExited reports whether the program has certainly exited, or is exiting.
func (w *parentWatch) hasExited() bool {
	// In this order, a program that disappears between two checks is caught by the later one.
	if w.hasProcfs && isExiting(w.program.Pid) {
		return true
	}
	if w.isWrapped {
		return errors.Is(w.program.Signal(syscall.Signal(0)), os.ErrProcessDone)
	}
	return os.Getppid() != w.program.Pid
}

// isWrapper reports whether a process has merely passed its own input pipe on to this one. The output proves nothing,
// because a wrapper may send it through a pipeline.
func isWrapper(id int) bool {
	theirs, err := os.Stat(fmt.Sprintf("/proc/%d/fd/0", id))
	return err == nil && os.SameFile(theirs, pipeInfo(os.Stdin))
}

// isExiting reports whether /proc shows that all threads of a process have begun to exit. The kernel marks them before
// it closes their files, and gives their children a new parent only afterwards.
func isExiting(id int) bool {
	const exitingFlag = 0x4 // PF_EXITING
	if stat, err := readProcessStat(id); err != nil || stat.Flags&exitingFlag == 0 {
		return false
	}
	threads, err := procfs.AllThreads(id) // the main thread can exit alone
	return err == nil && !slices.ContainsFunc(threads, func(thread procfs.Proc) bool {
		stat, err := thread.Stat() // fails if the thread is gone
		return err == nil && stat.Flags&exitingFlag == 0
	})
}

func readProcessStat(id int) (procfs.ProcStat, error) {
	process, err := procfs.NewProc(id)
	if err != nil {
		return procfs.ProcStat{}, err
	}
	return process.Stat()
}
