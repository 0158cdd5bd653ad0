package supervisor

import (
	"cmp"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/windows"
)

// descendants are the processes of a job object. None of them can leave it, and the kernel kills them all when its only
// handle is closed, which happens however this process exits.
type descendants struct {
	job     windows.Handle
	first   uint32                  // also the id of the process group
	ended   chan syscall.WaitStatus // has a value when the first process has ended
	allGone chan struct{}           // closed when none is left

	report      func(text string)
	failureOnce sync.Once // the calls that can fail are retried many times a second
}

// startDescendants starts the first process.
func startDescendants(cmd *exec.Cmd, report func(string)) (*descendants, error) {
	job, err := windows.CreateJobObject(nil, nil)
	if err != nil {
		return nil, fmt.Errorf("create a job object: %w", err)
	}
	d := &descendants{job: job, ended: make(chan syscall.WaitStatus, 1), allGone: make(chan struct{}), report: report}
	if err := d.setJobLimits(windows.JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE); err != nil {
		return nil, fmt.Errorf("tie the job object to this process: %w", err)
	}
	// Unless it is suspended, the command could start a child before it is in the job. Ctrl-Break needs the group.
	cmd.SysProcAttr = cmp.Or(cmd.SysProcAttr, new(syscall.SysProcAttr))
	cmd.SysProcAttr.CreationFlags = windows.CREATE_SUSPENDED | windows.CREATE_NEW_PROCESS_GROUP
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	d.first = uint32(cmd.Process.Pid)
	var adoptErr error
	err = cmd.Process.WithHandle(func(process uintptr) { adoptErr = d.adoptAndResume(windows.Handle(process)) })
	if err := errors.Join(err, adoptErr); err != nil {
		return nil, errors.Join(err, cmd.Process.Kill())
	}
	go d.await(cmd)
	return d, nil
}

// resumeProcess stands in for ResumeThread, because package exec closes the handle of the first thread.
var resumeProcess = windows.NewLazySystemDLL("ntdll.dll").NewProc("NtResumeProcess")

func (d *descendants) adoptAndResume(process windows.Handle) error {
	if err := windows.AssignProcessToJobObject(d.job, process); err != nil {
		return fmt.Errorf("put the command into a job object: %w", err)
	}
	if status, _, _ := resumeProcess.Call(uintptr(process)); status != 0 { // it does not set the last error
		return fmt.Errorf("resume the command: %w", windows.NTStatus(status))
	}
	return nil
}

func (d *descendants) setJobLimits(flags uint32) error {
	limits := new(windows.JOBOBJECT_EXTENDED_LIMIT_INFORMATION)
	limits.BasicLimitInformation.LimitFlags = flags
	var pin runtime.Pinner // the call takes the address as a number
	pin.Pin(limits)
	defer pin.Unpin()
	_, err := windows.SetInformationJobObject(d.job, windows.JobObjectExtendedLimitInformation,
		uintptr(unsafe.Pointer(limits)), uint32(unsafe.Sizeof(*limits)))
	return err
}

// await waits for the first process, and then for the others.
func (d *descendants) await(cmd *exec.Cmd) {
	if err := cmd.Wait(); cmd.ProcessState == nil { // its exit code is then -1, a failure
		d.reportFailure("wait for the command", err)
	}
	d.ended <- syscall.WaitStatus{ExitCode: uint32(cmd.ProcessState.ExitCode())}
	for {
		if ids, err := d.listIDs(); err == nil && len(ids) == 0 { // a failure must not look like the exit of all
			close(d.allGone)
			return
		}
		time.Sleep(killInterval)
	}
}

// listIDs returns the first of the processes that are left.
func (d *descendants) listIDs() ([]uintptr, error) {
	list := new(struct { // JOBOBJECT_BASIC_PROCESS_ID_LIST
		assigned, listed uint32
		ids              [256]uintptr
	})
	var pin runtime.Pinner
	pin.Pin(list)
	defer pin.Unpin()
	err := windows.QueryInformationJobObject(d.job, windows.JobObjectBasicProcessIdList,
		uintptr(unsafe.Pointer(list)), uint32(unsafe.Sizeof(*list)), nil)
	if err != nil && !(errors.Is(err, windows.ERROR_MORE_DATA) && list.listed > 0) {
		d.reportFailure("list the processes", err)
		return nil, err
	}
	return list.ids[:list.listed], nil
}

// list returns the processes that are left, for a message.
func (d *descendants) list() (left []process) {
	ids, err := d.listIDs()
	if err != nil {
		return []process{{name: "unknown"}}
	}
	for _, id := range ids {
		left = append(left, process{id: int(id), name: programOf(uint32(id))})
	}
	return left
}

// programOf returns the name of a process's program, or "" if it has exited or is protected.
func programOf(id uint32) string {
	handle, err := windows.OpenProcess(windows.PROCESS_QUERY_LIMITED_INFORMATION, false, id)
	if err != nil {
		return ""
	}
	defer windows.CloseHandle(handle)
	path := make([]uint16, windows.MAX_LONG_PATH)
	size := uint32(len(path))
	if windows.QueryFullProcessImageName(handle, 0, &path[0], &size) != nil {
		return ""
	}
	return filepath.Base(windows.UTF16ToString(path[:size]))
}

// askToExit sends Ctrl-Break, which reaches only the processes at this console. Safety does not depend on it.
// The event goes to the whole process group, so no process waits for a later call.
func (d *descendants) askToExit(bool) (isDone bool) {
	if err := windows.GenerateConsoleCtrlEvent(windows.CTRL_BREAK_EVENT, d.first); err != nil {
		d.report(fmt.Sprintf("the command gets no warning before it is killed: send Ctrl-Break: %v", err))
	}
	return true
}

// killOnce kills all processes. They exit with the status that a shell shows after SIGKILL.
func (d *descendants) killOnce() {
	if err := windows.TerminateJobObject(d.job, StatusSignaled+uint32(syscall.SIGKILL)); err != nil {
		d.reportFailure("kill the processes", err)
	}
}

func (d *descendants) reportFailure(action string, err error) {
	d.failureOnce.Do(func() { d.report(fmt.Sprintf("%s: %v", action, err)) })
}
