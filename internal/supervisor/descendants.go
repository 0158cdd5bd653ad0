package supervisor

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"time"
)

// killInterval is the pause between two attempts to end processes, which may have
// started others meanwhile.
const killInterval = 20 * time.Millisecond

// process is a line of the system's list of processes.
type process struct {
	id, parent int
	name       string
}

func (p process) String() string { return fmt.Sprintf("%d (%q)", p.id, p.name) }

// descendants are a process that this one has started, and all that it starts. A
// program can have them only once, since they include all its children.
type descendants struct {
	ended    chan syscall.WaitStatus // has a value when the first process has ended
	allGone  chan struct{}           // closed when none is left
	report   func(text string)
	reported map[int]bool // processes that report has got a message about
}

// startDescendants starts the first process. onStop is called when that process has been
// stopped, and with false when it has been continued.
func startDescendants(cmd *exec.Cmd, report func(string), onStop func(stopped bool)) (*descendants, error) {
	if err := becomeSubreaper(); err != nil {
		return nil, fmt.Errorf("become the parent of orphaned processes: %w", err)
	}
	err := cmd.Start()
	if errors.Is(err, syscall.ENOEXEC) && isText(cmd.Path) {
		err = startWithShell(cmd)
	}
	if err != nil {
		return nil, err
	}
	d := &descendants{make(chan syscall.WaitStatus, 1), make(chan struct{}), report, make(map[int]bool)}
	go d.reap(cmd.Process.Pid, onStop)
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
func (d *descendants) reap(first int, onStop func(stopped bool)) {
	defer close(d.allGone)
	for {
		var status syscall.WaitStatus
		id, err := syscall.Wait4(-1, &status, syscall.WUNTRACED|syscall.WCONTINUED, nil)
		switch {
		case errors.Is(err, syscall.ECHILD):
			return
		case id != first:
		case status.Stopped(), status.Continued():
			onStop(status.Stopped())
		default:
			d.ended <- status
		}
	}
}

// list returns all processes that are left.
func (d *descendants) list() []process {
	all, err := listProcesses()
	if err != nil {
		d.reportOnce(0, fmt.Sprintf("list the processes: %v", err))
	}
	return descendantsOf(syscall.Getpid(), all)
}

// signal sends signals to all processes.
func (d *descendants) signal(signals ...syscall.Signal) {
	for _, p := range d.list() {
		for _, signal := range signals {
			if err := syscall.Kill(p.id, signal); errors.Is(err, syscall.EPERM) {
				d.reportOnce(p.id, fmt.Sprintf(
					"process %v belongs to another user and cannot be ended; waiting until it has ended by itself", p))
			}
		}
	}
}

func (d *descendants) reportOnce(process int, text string) {
	if !d.reported[process] {
		d.reported[process] = true
		d.report(text)
	}
}

// kill ends all processes, and returns when none is left.
func (d *descendants) kill() {
	for {
		d.signal(syscall.SIGKILL)
		select {
		case <-d.allGone:
			return
		case <-time.After(killInterval):
		}
	}
}

// descendantsOf returns the processes below root.
func descendantsOf(root int, all []process) []process {
	children := make(map[int][]process)
	for _, p := range all {
		children[p.parent] = append(children[p.parent], p)
	}
	found := children[root]
	delete(children, root)
	for i := 0; i < len(found); i++ {
		found = append(found, children[found[i].id]...)
		delete(children, found[i].id)
	}
	return found
}
