package supervisor

// Callers are the processes that are blocked until a process exits: the shell that runs it in the foreground, the shell
// that runs that one, and so on. Such a process cannot exit by itself, so if one is gone, it was killed. The shell of a
// background job is no caller, unless it waits for that job alone.
//
// Only Linux shows who waits. Elsewhere, there are no callers.
type Callers struct {
	chain []int // the process, and its callers from the nearest
}

// CallersOf returns the callers of a process. Update finds them.
func CallersOf(process int) *Callers { return &Callers{chain: []int{process}} }

// Update adds the callers that have begun to wait since the last call.
func (c *Callers) Update() {
	for {
		parent, isWaiting := waitingParent(c.chain[len(c.chain)-1])
		if !isWaiting {
			return
		}
		c.chain = append(c.chain, parent)
	}
}

// MayHideSignals reports whether the process has a caller, or runs below a shell that Update cannot prove to be one.
func (c *Callers) MayHideSignals() bool { return len(c.chain) > 1 || hasShellAsParent(c.chain[0]) }

// WereKilled reports whether one of the callers is gone.
func (c *Callers) WereKilled() bool {
	for i, caller := range c.chain[1:] {
		if parent, isKnown := parentOf(c.chain[i]); isKnown && parent != caller {
			return true
		}
	}
	return false
}
