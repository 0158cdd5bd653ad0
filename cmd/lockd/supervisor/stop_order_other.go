//go:build unix && !linux

package supervisor

// kindOf classifies a running process by its name. A nested run is a wrapper, because it forwards SIGTERM.
func kindOf(p process) parentKind {
	if p.name == "lockd" {
		return kindWrapper
	}
	return kindOfProgram("", p.name)
}

// takeOverNestedStop does nothing, because only Linux lets this process reach another supervisor's shared memory.
func takeOverNestedStop(int) (wasStopping bool) { return false }
