//go:build unix && !linux

package supervisor

// revokeNestedSupervisor returns false, because only Linux lets this process prove that another one is a supervisor,
// and reach its shared memory. A nested supervisor is killed with the command, and its locks expire.
func revokeNestedSupervisor(int) bool { return false }
