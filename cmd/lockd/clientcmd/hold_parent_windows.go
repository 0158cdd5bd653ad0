package clientcmd

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/windows"
)

// parentWatch observes the program that has started lockd hold. It is all that lockd hold knows about processes.
//
// On Windows, a process keeps the id of its parent after that has exited, and another process may get the id. So the
// watch has a handle of the parent, which stays open until this process exits.
type parentWatch struct {
	program windows.Handle // 0 if it had exited before the watch began
}

func watchParent() (*parentWatch, error) {
	program, err := openParent()
	if err != nil {
		return nil, fmt.Errorf("watch the parent process: %w", err)
	}
	return &parentWatch{program}, nil
}

// openParent returns 0 if the parent is gone.
func openParent() (windows.Handle, error) {
	id := os.Getppid()
	if id < 0 {
		return 0, errors.New("the list of processes cannot be read")
	}
	parent, err := windows.OpenProcess(windows.PROCESS_QUERY_LIMITED_INFORMATION|windows.SYNCHRONIZE, false, uint32(id))
	if errors.Is(err, windows.ERROR_INVALID_PARAMETER) { // no process has the id
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	theirStart, theirErr := startTime(parent)
	ownStart, ownErr := startTime(windows.CurrentProcess())
	isReusedID := theirStart > ownStart
	if err := errors.Join(theirErr, ownErr); err != nil || isReusedID {
		return 0, errors.Join(err, windows.CloseHandle(parent))
	}
	return parent, nil
}

func startTime(process windows.Handle) (unixNanos int64, err error) {
	var created, exited, kernel, user windows.Filetime
	err = windows.GetProcessTimes(process, &created, &exited, &kernel, &user)
	return created.Nanoseconds(), err
}

// hasExited reports whether the program has certainly exited, or is exiting.
func (w *parentWatch) hasExited() bool {
	if w.program == 0 {
		return true
	}
	// A process has its exit code before its pipes are closed, but is signalled only afterwards.
	const stillActive = 259
	var code uint32
	if err := windows.GetExitCodeProcess(w.program, &code); err == nil && code != stillActive {
		return true
	}
	event, err := windows.WaitForSingleObject(w.program, 0) // the exit code may be that number
	return err == nil && event == windows.WAIT_OBJECT_0
}
