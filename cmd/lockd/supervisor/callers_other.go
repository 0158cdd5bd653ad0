//go:build !linux

package supervisor

func parentOf(int) (parent int, isKnown bool) { return 0, false }

func waitingParent(int) (parent int, isWaiting bool) { return 0, false }

func hasShellAsParent(int) bool { return false }
