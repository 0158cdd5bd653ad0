//go:build unix

package supervisor

import (
	"path/filepath"
	"slices"
	"strings"
	"unicode"
)

// parentKind is what a process does about its children when it gets SIGTERM.
type parentKind int

const (
	// A program may need its children to clean up, as Terraform needs its providers.
	kindProgram parentKind = iota
	// A shell passes nothing on, and postpones its traps until the running child has exited. timeout counts as one: it
	// needs no child to clean up, and a late SIGTERM would be the second for the processes that it has signalled.
	kindShell
	// A wrapper passes the signal to its child, and waits. If that child is a shell, the signal gets no further.
	// Wrappers that die of it (xargs, flock) or exec (env) need no rule.
	kindWrapper
)

var (
	shells = []string{
		"sh", "ash", "bash", "busybox", "csh", "dash", "fish", "ksh", "lksh", "mksh", "oksh", "posh", "tcsh",
		"yash", "zsh",
	}
	wrappers = []string{"doas", "gmake", "gnumake", "make", "runuser", "su", "sudo"}
)

// kindOfProgram classifies a process by the path of its executable, or by its name if the path is "". The path is
// better, because Linux names the process of a script after the script.
func kindOfProgram(path, name string) parentKind {
	if strings.HasPrefix(name, "npm ") { // its executable is node
		return kindWrapper
	}
	if path != "" {
		name = filepath.Base(path)
	}
	// Drop a suffix, as in "ksh93", "zsh-5.9", or "bash (deleted)" after an upgrade.
	if end := strings.IndexFunc(name, func(r rune) bool { return !unicode.IsLetter(r) }); end >= 0 {
		name = name[:end]
	}
	switch {
	case slices.Contains(shells, name), name == "timeout":
		return kindShell
	case slices.Contains(wrappers, name):
		return kindWrapper
	}
	return kindProgram
}

// shields reports whether a child's SIGTERM waits although its parent has had one.
func (parent parentKind) shields(child parentKind) bool {
	return parent == kindProgram || parent == kindWrapper && child == kindProgram
}

// stopOrder decides when each process of a stopped command gets its one SIGTERM.
//
// The command and orphans get it first, and with them the children that they do not shield. Any other process waits,
// together with all below it, until its parent has exited or the last call has come. A process that is started by one
// that has had SIGTERM is part of a cleanup, and gets none. Nor does a wrapper's child, which has the wrapper's,
// unless it is a shell: that must have the signal before its own children do. A bypassed wrapper gets none, and its
// child takes its turn.
type stopOrder struct {
	hasBegun bool
	waiting  map[int]bool // an id stays even if a list lacks it, because lists can be incomplete
}

// next takes the current processes, and returns those that are due for SIGTERM. Parents come first, so that no script
// sees its child die and continues with its next line.
func (o *stopOrder) next(
	all []process, kindOf func(process) parentKind, bypassed map[int]bool, isLastCall bool,
) (due []process) {
	if !o.hasBegun {
		o.hasBegun, o.waiting = true, make(map[int]bool)
		for _, p := range all {
			o.waiting[p.id] = true
		}
	}
	listed := make(map[int]process)
	for _, p := range all {
		listed[p.id] = p
	}
	isRoot := isRootIn(all)
	parentsFirst := descendantsOf(all, isRoot)
	for _, p := range parentsFirst {
		if o.waiting[p.parent] {
			o.waiting[p.id] = true
		}
	}
	for _, p := range parentsFirst {
		if !o.waiting[p.id] {
			continue
		}
		isParentSignalled := !isRoot(p) && !bypassed[p.parent]
		isShielded := !isRoot(p) && o.waiting[p.parent] ||
			isParentSignalled && kindOf(listed[p.parent]).shields(kindOf(p))
		if isShielded && !isLastCall {
			continue
		}
		delete(o.waiting, p.id)
		isSignalledByParent := isParentSignalled && kindOf(listed[p.parent]) == kindWrapper && kindOf(p) != kindShell
		if !isSignalledByParent && !bypassed[p.id] {
			due = append(due, p)
		}
	}
	return due
}

// isRootIn returns a function that reports whether the list lacks a process's parent.
func isRootIn(all []process) func(process) bool {
	isListed := make(map[int]bool)
	for _, p := range all {
		isListed[p.id] = true
	}
	return func(p process) bool { return !isListed[p.parent] }
}

// drop forgets processes that get their SIGTERM from another run, and returns due without them.
func (o *stopOrder) drop(due, dropped []process) []process {
	for _, p := range dropped {
		delete(o.waiting, p.id)
	}
	return slices.DeleteFunc(due, func(p process) bool { return slices.Contains(dropped, p) })
}
