package supervisor

import "fmt"

// process is a line of the system's list of processes. As in kill(2), a negative id stands for a whole process group.
type process struct {
	id, parent, group int
	name              string
	startedAt         uint64 // in any unit; it tells the process from a later one with the same id
	isZombie          bool
}

func (p process) isGroup() bool { return p.id < 0 }

func (p process) String() string {
	if p.isGroup() {
		return fmt.Sprintf("group %d", p.group)
	}
	return fmt.Sprintf("%d (%q)", p.id, p.name)
}
