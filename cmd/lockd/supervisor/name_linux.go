package supervisor

import (
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Linux names a process after its executable, whatever its first argument says. The name is that of the main thread,
// and only init is certain to run on that thread.
func init() {
	if _, isSupervisor := os.LookupEnv(supervisorVariable); !isSupervisor {
		return
	}
	name := []byte(supervisorName + "\x00")
	// The call fails only for an invalid address.
	_, _, _ = unix.Syscall(unix.SYS_PRCTL, unix.PR_SET_NAME, uintptr(unsafe.Pointer(&name[0])), 0)
}
