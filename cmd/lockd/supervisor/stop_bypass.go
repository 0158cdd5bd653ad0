//go:build unix

package supervisor

// su, runuser and doas pass SIGTERM on to their child, and kill that child two seconds later, whatever the grace
// period. So a stop bypasses them: their child gets the signal instead, and they exit when it does.

import (
	"errors"
	"slices"
	"syscall"
)

var (
	impatientWrappers = []string{"doas", "runuser", "su"}
	// These would pass the signal on to an impatient wrapper. Unlike make or a shell, they start nothing after it.
	relayingWrappers = []string{"gtimeout", "sudo", "timeout"}
)

// findBypassed returns the ids of the processes that a stop bypasses. A wrapper is not among them if it has no child
// yet, or one that this process may not signal: only the wrapper can stop the work then.
func findBypassed(all []process, maySignal func(process) bool) map[int]bool {
	bypassed := make(map[int]bool)
	childrenFirst := descendantsOf(all, isRootIn(all))
	slices.Reverse(childrenFirst)
	for _, p := range childrenFirst {
		isImpatient := slices.Contains(impatientWrappers, p.name)
		if !isImpatient && !slices.Contains(relayingWrappers, p.name) {
			continue
		}
		children := childrenOf(all, p.id)
		needsWrapper := func(child process) bool { return !bypassed[child.id] && !(isImpatient && maySignal(child)) }
		if len(children) > 0 && !slices.ContainsFunc(children, needsWrapper) {
			bypassed[p.id] = true
		}
	}
	return bypassed
}

// signalledInsteadOf returns the processes that get a stop which is meant for the process id, or nil if that process
// gets it itself.
func signalledInsteadOf(id int, all []process, bypassed map[int]bool) (targets []process) {
	if !bypassed[id] {
		return nil
	}
	for _, child := range childrenOf(all, id) {
		if bypassed[child.id] {
			targets = append(targets, signalledInsteadOf(child.id, all, bypassed)...)
		} else {
			targets = append(targets, child)
		}
	}
	return targets
}

func childrenOf(all []process, parent int) []process {
	return slices.DeleteFunc(slices.Clone(all), func(p process) bool { return p.parent != parent })
}

func maySignal(p process) bool { return !errors.Is(syscall.Kill(p.id, 0), syscall.EPERM) }
