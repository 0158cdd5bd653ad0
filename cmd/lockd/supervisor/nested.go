//go:build unix

package supervisor

import (
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"
)

// Address returns the argument of OpenOuter for this supervisor.
func (s *Supervisor) Address() Address {
	return Address{os.Getpid(), int(s.sharedFile.Fd()), s.permission.id.Load(), pidSpace()}
}

// HasExited reports whether the supervisor is certainly gone. That cannot be seen from another host or container.
func (a Address) HasExited() bool {
	return a.PIDSpace != "" && a.PIDSpace == pidSpace() && errors.Is(syscall.Kill(a.Process, 0), syscall.ESRCH)
}

// Outer is a supervisor above this process. It keeps its locks until this process and all its descendants are gone,
// and kills them when its permission is over.
type Outer struct{ permission permission }

// OpenOuter fails unless this process descends from the supervisor. Having its address is not enough, because ssh, at
// and tmux carry variables to processes that it can neither wait for nor kill.
func OpenOuter(a Address) (*Outer, error) {
	file, err := openSharedFileOfAncestor(a.Process, a.Descriptor)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	p, err := openPermission(file)
	if err != nil {
		return nil, err
	}
	if p.id.Load() != a.ID {
		return nil, errNotADescendant
	}
	return &Outer{p}, nil
}

var errNotADescendant = errors.New("this process does not descend from it")

// Remaining returns for how long the outer supervisor's command may run on.
func (o *Outer) Remaining() time.Duration {
	if remaining := o.permission.remaining(); remaining != unlimited {
		return remaining
	}
	return 0 // it has no command any more
}

// Borrow reserves one of the outer supervisor's locks, by its index, until giveBack is called. If this process is
// killed, the lock stays reserved, because its command may still be running.
func (o *Outer) Borrow(lock int) (giveBack func(), err error) {
	if lock >= len(o.permission.borrowed) {
		return nil, fmt.Errorf("only its first %d locks can be used by nested runs", len(o.permission.borrowed))
	}
	isBorrowed := &o.permission.borrowed[lock]
	if !isBorrowed.CompareAndSwap(false, true) {
		return nil, ErrBorrowed
	}
	return func() { isBorrowed.Store(false) }, nil
}

// Share notes that this process uses a shared lock of the outer supervisor, until giveBack is called.
func (o *Outer) Share() (giveBack func()) {
	o.permission.sharers.Add(1)
	return func() { o.permission.sharers.Add(-1) }
}
