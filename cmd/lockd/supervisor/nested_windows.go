package supervisor

import (
	"errors"
	"os"
	"time"
)

var errNoNesting = errors.New("nested runs need Linux")

// Address returns what tells a nested run that its lease belongs to a supervisor.
func (*Supervisor) Address() Address { return Address{Process: os.Getpid()} }

// HasExited returns false, because a process id proves nothing on this system, which reuses them quickly.
func (Address) HasExited() bool { return false }

// Outer is a supervisor above this process. OpenOuter never returns one, so the methods only say that it lends nothing.
type Outer struct{}

// OpenOuter fails.
func OpenOuter(Address) (*Outer, error) { return nil, errNoNesting }

// Remaining returns 0.
func (*Outer) Remaining() time.Duration { return 0 }

// Borrow fails.
func (*Outer) Borrow(int) (giveBack func(), err error) { return nil, errNoNesting }

// Share has no effect.
func (*Outer) Share() (giveBack func()) { return func() {} }
