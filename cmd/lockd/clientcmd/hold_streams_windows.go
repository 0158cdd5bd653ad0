package clientcmd

import (
	"errors"
	"os"
	"os/signal"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/windows"
)

// inputPollInterval is how often awaitInput checks the pipe. Windows cannot wait for a pipe without reading it.
const inputPollInterval = 50 * time.Millisecond

var (
	peekNamedPipe        = windows.NewLazySystemDLL("kernel32.dll").NewProc("PeekNamedPipe")
	compareObjectHandles = windows.NewLazySystemDLL("kernelbase.dll").NewProc("CompareObjectHandles")
)

// A parent can pass one handle for both outputs. They must then be one File: after closeOutputPipe, a second one would
// write to the next connection that gets the handle's number.
func init() {
	if syscall.Stderr == syscall.Stdout {
		os.Stderr = os.Stdout
	}
}

// isBackgroundJob returns false: a console stops no process that reads it.
func isBackgroundJob() bool { return false }

// ignoreGroupSignals survives Ctrl-C and Ctrl-Break, which reach all processes of a console. After signal.Ignore,
// Windows would terminate the process. It always does when the console is closed; the locks then expire.
func ignoreGroupSignals() { signal.Notify(make(chan os.Signal, 1), syscall.SIGINT, syscall.SIGTERM) }

// isSamePipe does not use os.SameFile, to which all pipes of Windows are the same.
func isSamePipe(a, b any) bool {
	if pipeInfo(a) == nil || pipeInfo(b) == nil {
		return false
	}
	isSame, _, _ := compareObjectHandles.Call(a.(*os.File).Fd(), b.(*os.File).Fd()) // its error is "not the same"
	return uint32(isSame) != 0
}

// isInputReady reports whether a read of the input would return immediately. A console is never ready, so what a
// person types during the wait is read afterwards.
func isInputReady() (bool, error) {
	if pipeInfo(os.Stdin) == nil {
		return false, nil
	}
	var available uint32
	succeeded, _, err := peekNamedPipe.Call(uintptr(syscall.Stdin), 0, 0, 0, uintptr(unsafe.Pointer(&available)), 0)
	if uint32(succeeded) != 0 {
		return available > 0, nil
	}
	if errors.Is(err, windows.ERROR_BROKEN_PIPE) || errors.Is(err, windows.ERROR_PIPE_NOT_CONNECTED) {
		return true, nil
	}
	return false, os.NewSyscallError("PeekNamedPipe", err)
}

// awaitInput blocks until a read of the input would return immediately.
func awaitInput() error {
	for {
		if isReady, err := isInputReady(); isReady || err != nil {
			return err
		}
		time.Sleep(inputPollInterval)
	}
}

// closeOutputPipe closes standard output, which is a pipe, and standard error if that is the same one.
func closeOutputPipe() (err error) {
	// One direction of a pipe cannot be closed alone, and the end of the input would release the locks.
	if isSamePipe(os.Stdout, os.Stdin) {
		return nil
	}
	if os.Stderr != os.Stdout && isSamePipe(os.Stdout, os.Stderr) {
		err = os.Stderr.Close()
	}
	return errors.Join(err, os.Stdout.Close())
}
