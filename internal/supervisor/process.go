package supervisor

import "fmt"

// process is a line of the system's list of processes.
type process struct {
	id, parent, group int
	name              string
	startedAt         uint64 // in any unit; it tells the process from a later one with the same id
	isZombie          bool
}

func (p process) String() string { return fmt.Sprintf("%d (%q)", p.id, p.name) }
