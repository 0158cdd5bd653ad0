package clitest

import (
	"errors"
	"fmt"
	"os"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// OpenTerminal returns both ends of a new terminal.
func OpenTerminal(t *testing.T) (keyboard, terminal *os.File) {
	t.Helper()
	keyboard, err := os.OpenFile("/dev/ptmx", os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { keyboard.Close() })
	connection, err := keyboard.SyscallConn() // Fd would make reads block for ever
	if err != nil {
		t.Fatal(err)
	}
	var number int
	var numberErr, unlockErr error
	err = connection.Control(func(descriptor uintptr) {
		number, numberErr = unix.IoctlGetInt(int(descriptor), unix.TIOCGPTN)
		unlockErr = unix.IoctlSetPointerInt(int(descriptor), unix.TIOCSPTLCK, 0)
	})
	if err := errors.Join(err, numberErr, unlockErr); err != nil {
		t.Fatal(err)
	}
	terminal, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	return keyboard, terminal
}
