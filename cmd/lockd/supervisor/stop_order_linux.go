package supervisor

import (
	"fmt"
	"os"
)

// kindOf classifies a running process. A nested run counts as a shell, because it passes nothing on after
// takeOverNestedStop.
func kindOf(p process) parentKind {
	if executesThisProgram(p.id) {
		return kindShell
	}
	path, _ := os.Readlink(fmt.Sprintf("/proc/%d/exe", p.id)) // for another user's process, the name has to do
	return kindOfProgram(path, p.name)
}

// takeOverNestedStop keeps a process from forwarding SIGTERM, if it is a nested supervisor. Its command would otherwise
// get the signal twice, and the command's children too early. It reports whether that supervisor was stopping its
// command already.
func takeOverNestedStop(process int) (wasStopping bool) {
	p, isSupervisor := openNestedPermission(process)
	if !isSupervisor {
		return false
	}
	defer p.unmap()
	p.isStoppedByOuterRun.Store(true)
	return p.isStopClaimed.Swap(true)
}
