package lease

// An operation may implement the interfaces in this file, and keyedOperation (R8). Apply finds them by type assertions,
// so a method whose signature has drifted would silently turn its rule off. Each implementation is therefore listed.

// placedOperation is an operation for which the group must own some namespaces (R1).
type placedOperation interface {
	ownership(s *State) ownership
}

var (
	_ placedOperation = acquire{}
	_ placedOperation = cancel{}
	_ placedOperation = changeLease{}
	_ placedOperation = clearRank{}
	_ placedOperation = createLease{}
	_ placedOperation = decide{}
	_ placedOperation = dropRemoteLease{}
	_ placedOperation = endLease{}
	_ placedOperation = finish{}
	_ placedOperation = forceRelease{}
	_ placedOperation = forgetLostLocks{}
	_ placedOperation = keepGrants{}
	_ placedOperation = noteLostLocks{}
	_ placedOperation = prepare{}
	_ placedOperation = register{}
	_ placedOperation = release{}
	_ placedOperation = remoteLeasesEmpty{}
)

// timedOperation is an operation that may have to come from the leader of the term in which it is applied (R-time).
type timedOperation interface {
	isLeaderOnly() bool
}

var (
	_ timedOperation = acquire{}
	_ timedOperation = ageRecords{}
	_ timedOperation = cancel{}
	_ timedOperation = changeLease{}
	_ timedOperation = checkpointTimers{}
	_ timedOperation = decide{}
	_ timedOperation = endLockDelay{}
	_ timedOperation = expire{}
	_ timedOperation = forgetKeys{}
	_ timedOperation = forgetLanes{}
	_ timedOperation = removeIdleLeases{}
)

// forcedOperation is an operator's command that can find nothing to end. Its key then has no claim to reserved room.
type forcedOperation interface {
	endsNothing(s *State) bool
}

var (
	_ forcedOperation = clearRank{}
	_ forcedOperation = forceRelease{}
)

var (
	_ keyedOperation = acquire{}
	_ keyedOperation = clearRank{}
	_ keyedOperation = createLease{}
	_ keyedOperation = endLease{}
	_ keyedOperation = forceRelease{}
	_ keyedOperation = release{}
)
