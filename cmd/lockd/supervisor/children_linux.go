package supervisor

import (
	"io"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// childFinder lists the children of this process without opening a file, so that a command can be killed when the
// process or the machine has no descriptor left. That reaches all descendants in the end, because a subreaper inherits
// the children of those that it kills.
type childFinder struct{ proc *os.File }

func newChildFinder() (*childFinder, error) {
	proc, err := os.Open("/proc")
	return &childFinder{proc}, err
}

// list must not be called concurrently.
func (f *childFinder) list() (children []process, err error) {
	if _, err := f.proc.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	names, err := f.proc.Readdirnames(-1)
	for _, name := range names {
		if id, err := strconv.Atoi(name); err == nil && isOwnChild(id) {
			children = append(children, process{id: id, parent: os.Getpid()})
		}
	}
	return children, err
}

// isOwnChild relies on waitid, which fails for any other process. It leaves an exit status to descendants.reap.
func isOwnChild(id int) bool {
	var info unix.Siginfo
	return unix.Waitid(unix.P_PID, id, &info, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil) == nil
}
