//go:build unix

package supervisor

import (
	"maps"
	"slices"
)

func isChildOf(parent int) func(process) bool {
	return func(p process) bool { return p.parent == parent }
}

// descendantsOf returns the processes that are roots, and all below them.
func descendantsOf(all []process, isRoot func(process) bool) (found []process) {
	children := make(map[int][]process)
	for _, p := range all {
		if isRoot(p) {
			found = append(found, p)
		} else {
			children[p.parent] = append(children[p.parent], p)
		}
	}
	for i := 0; i < len(found); i++ {
		found = append(found, children[found[i].id]...)
		delete(children, found[i].id)
	}
	return found
}

// lineage follows the descendants of a process that is no subreaper, as on macOS. There, a process whose parent exits
// becomes a child of init, and nothing shows where it came from. SIGTERM for a script would kill its shell, and the
// lock would be released while the shell's worker runs on.
//
// So a process stays a descendant once it was seen as one. The members of a process group that a descendant has founded
// count too, which finds a background job whose shell was too quick to be seen. A process that leaves both its parent
// and such a group between two updates escapes.
//
// No system lists its processes in one step. If a shell starts a job and exits meanwhile, the list shows neither. So
// only the kernel can say that a group is empty, and a group whose members the list has missed counts as a whole.
//
// At a terminal, the command founds no group, but shares the watchdog's. If the watchdog leads that group, the only
// other members are the rest of its pipeline. An orphan that appears there counts too, at the risk that it is the
// pipeline's. If a script has started the watchdog, an orphan could as well be the script's, and must be left alone.
type lineage struct {
	root      int
	job       int              // the group that the watchdog leads and shares with the command, or 0
	living    []process        // as of the last update
	zombies   map[process]bool // likewise
	groups    map[int]bool     // that descendants have founded, and that had members then
	strangers map[int]uint64   // the start times of the members of job that were no descendants then
}

// initProcess adopts the orphans.
const initProcess = 1

// newLineage returns the lineage of a process that is about to start its first child. all lists the processes now.
func newLineage(root, job int, all []process) *lineage {
	l := &lineage{root: root, job: job, groups: make(map[int]bool)}
	l.noteStrangers(all, nil)
	return l
}

// addGroup adds the group of a descendant that has just started, and may exit before the next update.
func (l *lineage) addGroup(id int) { l.groups[id] = true }

func (l *lineage) noteStrangers(all, descendants []process) {
	l.strangers = make(map[int]uint64)
	for _, p := range all {
		if l.isInJob(p) {
			l.strangers[p.id] = p.startedAt
		}
	}
	for _, p := range descendants {
		delete(l.strangers, p.id)
	}
}

func (l *lineage) isInJob(p process) bool { return l.job != 0 && p.group == l.job }

func (l *lineage) isNewOrphanOfJob(p process) bool {
	startedAt, isKnown := l.strangers[p.id]
	isStranger := isKnown && startedAt == p.startedAt
	return l.isInJob(p) && p.parent == initProcess && !isStranger
}

// update replaces the living descendants with those in a list of all processes. hasMembers queries the kernel about a
// process group, and counts zombies.
func (l *lineage) update(all []process, hasMembers func(group int) bool) {
	starts := make(map[int]uint64)
	for _, p := range l.living {
		starts[p.id] = p.startedAt
	}
	found := descendantsOf(all, func(p process) bool {
		startedAt, wasSeen := starts[p.id]
		return p.parent == l.root || wasSeen && startedAt == p.startedAt || l.groups[p.group] || l.isNewOrphanOfJob(p)
	})
	l.noteStrangers(all, found)

	var living []process
	zombies, members := make(map[process]bool), make(map[int][]process)
	for _, p := range found {
		members[p.group] = append(members[p.group], p)
		if p.group == p.id {
			l.addGroup(p.group)
		}
		// A zombie does no work, and the init of a container may never reap it.
		if p.isZombie {
			zombies[p] = true
		} else {
			living = append(living, p)
		}
	}
	for _, group := range slices.Sorted(maps.Keys(l.groups)) {
		if !hasMembers(group) {
			delete(l.groups, group) // its id can now be reused
		} else if l.mayHaveMissed(members[group]) {
			living = append(living, process{id: -group, group: group})
		}
	}
	l.living, l.zombies = living, zombies
}

// mayHaveMissed reports whether a group that is not empty may have a living member, although no listed one is alive.
// Zombies explain why the group exists, but a new one may have started a child just before its exit.
func (l *lineage) mayHaveMissed(members []process) bool {
	if slices.ContainsFunc(members, func(p process) bool { return !p.isZombie }) {
		return false
	}
	isNew := func(zombie process) bool { return !l.zombies[zombie] }
	return len(members) == 0 || slices.ContainsFunc(members, isNew)
}
