package supervisor

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/prometheus/procfs"
)

// revokeNestedSupervisor reports whether a process is a supervisor, and will start no further process.
func revokeNestedSupervisor(process int) bool {
	p, isSupervisor := openNestedPermission(process)
	if !isSupervisor {
		return false
	}
	defer p.unmap()
	// Between fork and exec, a command looks like its supervisor. revoke fails during that time, but it may be over now.
	return p.revoke(stateRevokedByOuterRun) && executesThisProgram(process)
}

// openNestedPermission maps the permission of a process if that is a supervisor. The caller must unmap it.
//
// A command can imitate a supervisor's name, variables and files, so the proof rests on what the kernel shows. The
// process executes the same file as this one. It has mapped shared memory, which exec does not pass on, and which only
// this package does. And it has the supervisorVariable, so it is no watchdog. An unreadable process is not spared.
func openNestedPermission(process int) (permission, bool) {
	if !executesThisProgram(process) {
		return permission{}, false
	}
	descriptor, isSupervisor := sharedDescriptorOf(process)
	if !isSupervisor {
		return permission{}, false
	}
	file, err := openSharedFile(process, descriptor)
	if err != nil {
		return permission{}, false
	}
	defer file.Close()
	if info, err := file.Stat(); err != nil || info.Size() != int64(permissionSize) { // access past the end would crash
		return permission{}, false
	}
	p, err := openPermission(file)
	return p, err == nil
}

func executesThisProgram(process int) bool {
	const own = "/proc/self/exe"
	other := fmt.Sprintf("/proc/%d/exe", process)
	// The paths come first, because Stat could hang on the file system of another program, and delay the kills.
	ownPath, ownErr := os.Readlink(own)
	otherPath, otherErr := os.Readlink(other)
	if ownErr != nil || otherErr != nil || ownPath != otherPath {
		return false
	}
	ownFile, ownErr := os.Stat(own)
	otherFile, otherErr := os.Stat(other)
	return ownErr == nil && otherErr == nil && os.SameFile(ownFile, otherFile)
}

// sharedDescriptorOf returns the descriptor of a supervisor's permission. The process must execute this program.
func sharedDescriptorOf(process int) (descriptor int, isSupervisor bool) {
	p, err := procfs.NewProc(process)
	if err != nil {
		return 0, false
	}
	mappings, err := p.ProcMaps()
	isSharedMemory := func(m *procfs.ProcMap) bool { return strings.HasPrefix(m.Pathname, sharedFilePath) }
	if err != nil || !slices.ContainsFunc(mappings, isSharedMemory) {
		return 0, false
	}
	variables, err := p.Environ() // as of the start, so FromWatchdog has removed nothing
	if err != nil {
		return 0, false
	}
	for _, variable := range variables {
		if value, found := strings.CutPrefix(variable, supervisorVariable+"="); found {
			_, err := fmt.Sscanf(value, supervisorFormat, new(int), new(int), new(int), &descriptor)
			return descriptor, err == nil
		}
	}
	return 0, false
}
