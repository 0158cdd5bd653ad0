//go:build unix && !linux

package supervisor

import (
	"errors"
	"os"
	"os/signal"
	"syscall"
)

func systemSignals() []os.Signal { return nil }

func isIgnored(s os.Signal) bool { return signal.Ignored(s) }

// restoreDefaultAction lets a signal kill this process, if it is one that Go's runtime dies of.
func restoreDefaultAction(s syscall.Signal) error {
	if s != syscall.SIGHUP && s != syscall.SIGINT && s != syscall.SIGTERM {
		return errors.ErrUnsupported
	}
	signal.Reset(s)
	return nil
}

// witness can only guess on this system whether the whole process group got a signal.
type witness struct{}

func startWitness() *witness { return new(witness) }

func (*witness) isForGroup(s syscall.Signal) bool { return mayBeFromTerminal(s) }

func (*witness) process() int { return 0 }

func pendingInterrupt(int) syscall.Signal { return 0 }

func (*witness) close() {}
