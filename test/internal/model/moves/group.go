package moves

import "lockd/test/internal/model"

// applyFreeze freezes the range. It cancels the waiting requests that the move would
// separate from their lease: K's for X, and L's for Y.
func (c Config) applyFreeze(s *State, at, n uint8) {
	g := &s.groups[at]
	if g.lastEndedMove >= n || g.status != rangeActive {
		return
	}
	g.status, g.frozenBy, g.drivesLeases = rangeFrozen, n, false
	if c.keepsRule(FreezeCancelsParted) {
		g.liveContent.lock.isQueued, s.contentBeside.lock.isQueued = false, false
	}
}

// importChunk adds a chunk to the staging area, and reports whether the content is
// complete.
func (c Config) importChunk(g *groupState, n, chunk uint8, from rangeContent) (complete bool) {
	switch {
	case g.stagedMove > 0 && !c.keepsRule(ImportNamesMove):
	case g.lastEndedMove >= n || g.stagedMove > n:
		return false
	case g.stagedMove < n:
		g.clearStaging()
		g.stagedMove = n
	}
	if g.stagedInOneChunk && chunk == firstHalf { // replaces the chunk with all content
		g.stagedChunks, g.stagedContent = 0, rangeContent{}
	}
	g.stagedInOneChunk = chunk == bothHalves && c.UsesTwoChunks
	g.stagedChunks |= chunk
	if chunk&firstHalf != 0 {
		lock := g.stagedContent.lock
		g.stagedContent = from
		g.stagedContent.lock = lock
	}
	if chunk&secondHalf != 0 {
		g.stagedContent.lock = from.lock
	}
	if g.stagedChunks == bothHalves && !c.keepsRule(StagingApart) {
		g.status, g.liveContent = rangeActive, g.stagedContent
	}
	return g.stagedChunks == bothHalves
}

func (g *groupState) clearStaging() {
	g.stagedMove, g.stagedChunks, g.stagedInOneChunk, g.stagedContent = 0, 0, false, rangeContent{}
}

// applyActivate makes the staged content live. It reports whether the group acknowledges
// the Activate.
func (c Config) applyActivate(s *State, at, n uint8) bool {
	g := &s.groups[at]
	if g.lastEndedMove == n || g.lastEndedMove > n && c.keepsRule(ActivateNamesMove) {
		return g.lastEndedMove == n
	}
	named := g.stagedMove == n || g.stagedMove > 0 && !c.keepsRule(ActivateNamesMove)
	if !named || g.stagedChunks != bothHalves && c.keepsRule(ActivateCounts) {
		// An active range looks like the result of this Activate.
		return g.status == rangeActive && !c.keepsRule(ActivateRemembered)
	}
	g.status, g.frozenBy, g.liveContent = rangeActive, 0, g.stagedContent
	g.liveContent.tokenCounter = 0
	if c.keepsRule(CounterRaised) {
		g.tokenCounter = max(g.tokenCounter, g.stagedContent.tokenCounter)
	}
	g.clearStaging()
	if c.keepsRule(ActivateRemembered) {
		g.lastEndedMove = max(g.lastEndedMove, n)
	}
	if c.keepsRule(ActivateRestartsTimers) {
		g.leaseTimerExpired = false
	}
	g.drivesLeases = c.keepsRule(ActivateResumes)
	s.answeredState.missedWholeTTL = false
	return true
}

// applyPurge deletes a frozen range. It reports whether the group acknowledges the Purge.
func (c Config) applyPurge(g *groupState, n uint8) bool {
	if c.keepsRule(PurgeNamesMove) {
		if g.lastEndedMove >= n {
			return g.lastEndedMove == n
		}
		if g.status != rangeFrozen || g.frozenBy != n {
			return false
		}
	}
	g.status, g.frozenBy, g.liveContent, g.drivesLeases = rangeAbsent, 0, rangeContent{}, false
	if c.keepsRule(PurgeRemembered) {
		g.lastEndedMove = max(g.lastEndedMove, n)
	}
	return true
}

// applyThaw makes a frozen range active again. If Thaw arrives before the Freeze of its
// move, the group remembers it and refuses that Freeze.
func (c Config) applyThaw(s *State, at, n uint8) bool {
	g := &s.groups[at]
	if g.status == rangeFrozen && (g.frozenBy == n || !c.keepsRule(ThawNamesMove)) {
		g.status, g.frozenBy = rangeActive, 0
		if c.keepsRule(ThawRemembered) {
			g.lastEndedMove = max(g.lastEndedMove, n)
		}
		if c.keepsRule(ThawRestartsTimers) {
			g.leaseTimerExpired = false
		}
		g.drivesLeases = c.keepsRule(ThawResumes)
		s.answeredState.missedWholeTTL = false
		return true
	}
	if g.lastEndedMove >= n {
		return g.lastEndedMove == n
	}
	if c.keepsRule(EarlyThawRemembered) {
		g.lastEndedMove = n
	}
	return true
}

// applyDiscard deletes the staging area, and refuses later messages of the move.
func (c Config) applyDiscard(g *groupState, n uint8) {
	if g.lastEndedMove >= n {
		return
	}
	if g.stagedMove == n {
		g.clearStaging()
	}
	if c.keepsRule(DiscardRemembered) {
		g.lastEndedMove = n
	}
}

// acceptsCommand reports whether a group accepts a command for the range. Without rule r,
// it does so even if the range is frozen.
func (c Config) acceptsCommand(s State, at uint8, r Rule) bool {
	g := s.groups[at]
	if !c.keepsRule(OwnState) {
		return g.status != rangeAbsent && g.believedOwner == at
	}
	return g.status == rangeActive || g.status == rangeFrozen && !c.keepsRule(r)
}

// learnOwner updates the owner that a group's node believes in. It matters only without
// OwnState.
func (c Config) learnOwner(s State, at uint8, emit emitFunc) {
	if !c.keepsRule(OwnState) {
		s.groups[at].believedOwner = s.recordedOwner()
		emit(model.Step{Text: "the node of {G} learns the owner of the range", At: at}, s)
	}
}
