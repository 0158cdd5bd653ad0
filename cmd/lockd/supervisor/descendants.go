//go:build unix

package supervisor

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// trackInterval is how often a process that is no subreaper lists all processes, to find new descendants.
const trackInterval = 250 * time.Millisecond

// descendants are a process that this one has started, and all that it starts. A
// program can have them only once, since they include all its children.
type descendants struct {
	ended   chan syscall.WaitStatus // has a value when the first process has ended
	allGone chan struct{}           // closed when none is left
	report  func(text string)
	first   int

	ownSupervisor *permission   // of the first process if this one is its watchdog, else nil
	killingSince  time.Duration // the first killOnce, on permissionClock, or 0
	stopOrder     stopOrder
	isStopClaimed *atomic.Bool // in a supervisor, this is shared with outer runs

	mu       sync.Mutex
	reported map[int]bool // processes that report has got a message about
	lineage  *lineage     // nil in a subreaper, which loses sight of nobody
	hints    groupHints
	children *childFinder
}

// groupHints name the process groups in which a process that is no subreaper finds the orphans that it has not seen.
type groupHints struct {
	job int // see lineage
	// The supervisor passes the command's own group to the watchdog. Each of them has only its side of that memory.
	toWatchdog, fromSupervisor *atomic.Int64
}

// startDescendants starts the first process. onStop is called when that process has been
// stopped, and with false when it has been continued.
func startDescendants(
	cmd *exec.Cmd, hints groupHints, report func(string), onStop func(stopped bool),
) (*descendants, error) {
	isSubreaper, err := becomeSubreaper()
	if err != nil {
		return nil, fmt.Errorf("become the parent of orphaned processes: %w", err)
	}
	children, err := newChildFinder()
	if err != nil {
		return nil, fmt.Errorf("list the processes: %w", err)
	}
	var earlier []process
	if !isSubreaper && hints.job != 0 {
		if earlier, err = listProcesses(); err != nil {
			return nil, fmt.Errorf("list the processes: %w", err)
		}
	}
	err = cmd.Start()
	if errors.Is(err, syscall.ENOEXEC) && isText(cmd.Path) {
		err = startWithShell(cmd)
	}
	if err != nil {
		return nil, err
	}
	if hints.toWatchdog != nil { // first, because the watchdog cannot find the command if this process is killed before
		hints.toWatchdog.Store(int64(cmd.Process.Pid))
	}
	d := &descendants{
		ended: make(chan syscall.WaitStatus, 1), allGone: make(chan struct{}), report: report, reported: make(map[int]bool),
		first: cmd.Process.Pid, hints: hints, children: children, isStopClaimed: new(atomic.Bool),
	}
	if !isSubreaper {
		d.lineage = newLineage(syscall.Getpid(), hints.job, earlier)
		d.lineage.addGroup(cmd.Process.Pid)
		go d.track()
	}
	go d.reap(onStop)
	return d, nil
}

// isText reports whether a file's first line looks like a script's, and not like a program for another machine.
func isText(path string) bool {
	file, err := os.Open(path)
	if err != nil {
		return false
	}
	defer file.Close()
	line, _ := bufio.NewReader(file).ReadSlice('\n') // the part that was read is enough
	return !slices.Contains(line, 0)
}

// startWithShell starts a script without a "#!" line, as shells and execvp(3) do.
func startWithShell(cmd *exec.Cmd) error {
	shell := exec.Command("/bin/sh", append([]string{"--", cmd.Path}, cmd.Args[1:]...)...)
	shell.Stdin, shell.Stdout, shell.Stderr = cmd.Stdin, cmd.Stdout, cmd.Stderr
	shell.Env, shell.SysProcAttr = cmd.Env, cmd.SysProcAttr
	err := shell.Start()
	cmd.Process = shell.Process
	return err
}

// reap collects the exit statuses of all children, and of the orphans that become
// children, until there are none.
func (d *descendants) reap(onStop func(stopped bool)) {
	defer close(d.allGone)
	for {
		var status syscall.WaitStatus
		id, err := syscall.Wait4(-1, &status, syscall.WUNTRACED|syscall.WCONTINUED, nil)
		switch {
		case errors.Is(err, syscall.ECHILD):
			for d.lineage != nil && len(d.list()) > 0 { // orphans are the children of init
				time.Sleep(trackInterval)
			}
			return
		case id != d.first:
		case status.Stopped(), status.Continued():
			onStop(!isContinued(status))
		default:
			d.ended <- status
		}
	}
}

// isContinued reports whether a process that has not exited was continued, as opposed to stopped. macOS encodes that as
// a stop by SIGCONT. WaitStatus.Continued is wrong there, because it compares the signal with SIGSTOP.
func isContinued(status syscall.WaitStatus) bool {
	const continuedOnLinux = 0xffff
	return status == continuedOnLinux || syscall.Signal(status>>8) == syscall.SIGCONT
}

// track notes new processes until none is left. Others can kill a parent without warning, as Ctrl-C does.
func (d *descendants) track() {
	ticker := time.NewTicker(trackInterval)
	defer ticker.Stop()
	for {
		select {
		case <-d.allGone:
			return
		case <-ticker.C:
			d.remember()
		}
	}
}

// remember notes the processes that would be lost if their parents exited now.
func (d *descendants) remember() {
	if d.lineage != nil {
		d.list()
	}
}

// list returns all processes that are left, and remembers them.
func (d *descendants) list() []process {
	d.mu.Lock()
	defer d.mu.Unlock() // held while the system is asked, or an older list could replace a newer one
	if d.lineage == nil {
		all, ok := d.listAllLocked()
		if !ok {
			return d.listChildrenLocked()
		}
		return descendantsOf(all, isChildOf(syscall.Getpid()))
	}
	if d.hints.fromSupervisor != nil {
		if group := d.hints.fromSupervisor.Swap(0); group != 0 { // only once, because an empty group's id is reused
			d.lineage.addGroup(int(group))
		}
	}
	// A list without a living descendant needs a second look. It may have missed one that started meanwhile, which no
	// group gives away at a terminal. Or it suspects a group because of a zombie that has left nothing behind.
	for range 2 {
		if all, ok := d.listAllLocked(); ok { // a failure must not look like the exit of all
			d.lineage.update(all, hasMembers)
		}
		if slices.ContainsFunc(d.lineage.living, func(p process) bool { return !p.isGroup() }) {
			break
		}
	}
	return d.lineage.living
}

// listAllLocked lists the processes of the system, and reports the first failure.
func (d *descendants) listAllLocked() (all []process, ok bool) {
	all, err := listProcesses()
	if err != nil {
		d.reportOnceLocked(0, fmt.Sprintf("list the processes: %v", err))
	}
	return all, err == nil
}

func (d *descendants) listChildrenLocked() []process {
	children, err := d.children.list()
	if err != nil {
		d.reportOnceLocked(-1, fmt.Sprintf("list the child processes: %v", err))
	}
	return children // a part is better than nothing
}

func hasMembers(group int) bool { return !errors.Is(syscall.Kill(-group, 0), syscall.ESRCH) }

// askToExit sends SIGTERM to the processes whose turn has come, or on the last call to all that still wait for it. The
// caller repeats it until it is done. If several runs stop a nested command, only the first of them sends SIGTERM.
func (d *descendants) askToExit(isLastCall bool) (isDone bool) {
	all, isFirstCall := d.list(), !d.stopOrder.hasBegun
	if isFirstCall && d.isStopClaimed.Swap(true) {
		return true
	}
	due := d.stopOrder.next(all, kindOf, findBypassed(all, maySignal), isLastCall)
	for i := 0; i < len(due); i++ { // parents come first, so only later processes are dropped
		if takeOverNestedStop(due[i].id) { // before its watchdog has a signal to forward
			due = d.stopOrder.drop(due, descendantsOf(all, isChildOf(due[i].id)))
		}
	}
	d.signal(due, syscall.SIGTERM, syscall.SIGCONT) // a stopped process gets the first signal after the second
	if isFirstCall {
		d.signal(all, syscall.SIGCONT) // a parent may need its child, or pass the signal on to it
	}
	return isLastCall || len(d.stopOrder.waiting) == 0
}

// killOnce kills the processes that exist now, except for supervisors that still have time to release their locks.
func (d *descendants) killOnce() {
	spared, doomed := d.spareSupervisors(d.list(), readClock())
	d.signal(doomed, syscall.SIGKILL)
	continueIfAlone(spared, doomed)
	if d.lineage == nil {
		return
	}
	// A listed process may have started another one since. A signal for its group reaches that too. It can fail only
	// for a group that is empty by now, or for other users' processes, which signal has reported.
	d.mu.Lock()
	defer d.mu.Unlock()
	for group := range d.lineage.groups {
		if !slices.ContainsFunc(spared, func(p process) bool { return p.group == group }) {
			_ = syscall.Kill(-group, syscall.SIGKILL)
		}
	}
}

func (d *descendants) signal(processes []process, signals ...syscall.Signal) {
	for _, p := range processes {
		for _, signal := range signals {
			if err := syscall.Kill(p.id, signal); errors.Is(err, syscall.EPERM) {
				d.reportOnce(p.id, fmt.Sprintf(
					"process %v belongs to another user and cannot be ended; waiting until it has ended by itself", p))
			}
		}
	}
}

func (d *descendants) reportOnce(process int, text string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.reportOnceLocked(process, text)
}

func (d *descendants) reportOnceLocked(process int, text string) {
	if !d.reported[process] {
		d.reported[process] = true
		d.report(text)
	}
}

// kill ends all processes, and returns when none is left.
func (d *descendants) kill() {
	for {
		d.killOnce()
		select {
		case <-d.allGone:
			return
		case <-time.After(killInterval):
		}
	}
}

// checkOwnersIfDue warns once if there is a process that could not be stopped, while the user can still do something
// about it. It returns the time until the next check.
func (r *run) checkOwnersIfDue(now time.Duration) (pause time.Duration) {
	if now < r.checkOwnersAt {
		return r.checkOwnersAt - now
	}
	r.checkOwnersAt = now + checkInterval
	nearby, err := listNearby()
	if err != nil {
		r.reportOnce(0, fmt.Sprintf("list the processes: %v", err))
	}
	for _, p := range descendantsOf(nearby, isChildOf(syscall.Getpid())) {
		if !maySignal(p) {
			r.Report(fmt.Sprintf("warning: process %v belongs to another user, so it cannot be stopped if the lock "+
				"is lost; start lockd run as that user, as in "+
				"\"sudo --preserve-env=LOCKD_CLIENT_DIR lockd run ...\"", p))
			r.checkOwnersAt = unlimited
			break
		}
	}
	return checkInterval
}
