//go:build unix

package supervisor

import (
	"slices"
	"syscall"
	"time"
)

// Whoever kills a command spares the supervisors among the processes for a few seconds, or their locks would stay held
// for a whole TTL. It first revokes their right to run a command. A revoked supervisor starts nothing, and releases its
// locks as always: when none of its command's processes is left. If that takes too long, it is killed too, and the
// locks expire.
const (
	// nestedReleaseTime is how long the supervisor of a nested run outlives the first SIGKILL.
	nestedReleaseTime = 3 * time.Second
	// releaseTime is the same for the watchdog's own supervisor. It is longer, because that one waits for nested ones.
	releaseTime = nestedReleaseTime + 2*time.Second
)

// The values of sharedMemory.state. A revocation is final.
const (
	stateAllowed           = iota
	stateStarting          // the supervisor is starting its command, and cannot be revoked
	stateRevokedByWatchdog // its permission was over
	stateRevokedByOuterRun // it is among the processes that another run kills
)

// revoke reports whether the supervisor will certainly start no further process. An earlier revocation keeps its state.
func (p permission) revoke(state int32) bool {
	return p.state.CompareAndSwap(stateAllowed, state) || p.isRevoked()
}

func (p permission) isRevoked() bool {
	state := p.state.Load()
	return state == stateRevokedByWatchdog || state == stateRevokedByOuterRun
}

// startUnlessRevoked calls start, and reports whether it has. No revocation succeeds meanwhile.
func (p permission) startUnlessRevoked(start func()) bool {
	if !p.state.CompareAndSwap(stateAllowed, stateStarting) {
		return false
	}
	defer p.state.Store(stateAllowed)
	start()
	return true
}

// obeyRevocation makes a revoked run kill its processes, and count as failed. The command's own status proves nothing
// then: it may have seen the death of its worker, and exited with 0 just before its own.
func (s *Supervisor) obeyRevocation(r *run) {
	switch s.permission.state.Load() {
	case stateRevokedByWatchdog:
		r.killAt = 0
		if !r.isExpired {
			r.isExpired = true
			r.OnExpiry(0)
		}
	case stateRevokedByOuterRun:
		r.killAt, r.hasLostWatchdog = 0, true
	}
}

// spareSupervisors revokes the supervisors that still have time to release their locks, and separates them from the
// processes to kill. It must precede the kills, so that no supervisor takes their effect for its command's own exit.
func (d *descendants) spareSupervisors(all []process, now time.Duration) (spared, doomed []process) {
	if d.killingSince == 0 {
		d.killingSince = now
	}
	for _, p := range all {
		if d.revokeIfInTime(p, now-d.killingSince) {
			spared = append(spared, p)
		} else {
			doomed = append(doomed, p)
		}
	}
	return spared, doomed
}

func (d *descendants) revokeIfInTime(p process, elapsed time.Duration) bool {
	hasFirstExited := len(d.ended) > 0 // its id may then be another's
	if d.ownSupervisor != nil && p.id == d.first && !hasFirstExited {
		return elapsed < releaseTime && d.ownSupervisor.revoke(stateRevokedByWatchdog)
	}
	return elapsed < nestedReleaseTime && revokeNestedSupervisor(p.id)
}

// continueIfAlone continues spared supervisors, which may be stopped, once no other process is alive. It waits for
// that because a stopped supervisor that is no subreaper has missed the processes that started meanwhile.
func continueIfAlone(spared, doomed []process) {
	if slices.ContainsFunc(doomed, func(p process) bool { return !p.isZombie }) {
		return
	}
	for _, p := range spared {
		_ = syscall.Kill(p.id, syscall.SIGCONT) // after a failure it has exited, or its locks expire
	}
}
