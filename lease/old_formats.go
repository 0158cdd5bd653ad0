package lease

// A log can hold entries of any earlier version. A replica that replays them must reach exactly the state that clients
// saw then: one number more or less from the counter changes every later token, a release no longer matches its grant,
// and the lock returns to its previous holder. So each entry is applied by the rules of the format that its group had,
// including their faults.
//
// This file lists every rule that has changed. To read the current rules, take each call of followsOldRule as false.
// Code that only old logs or old nodes reach is in the other files named old_*.go.
//
// To change what an entry does, name the released behaviour here, with the last released format as its value. Then add
// a log that fails without the rule. If Format itself is released, first take the steps of "Begin the next version".
// CONTRIBUTING.md has both recipes. No other code may compare the group's format. Only old_keys.go looks at the format
// that an entry names, to learn what its sender knew.

// firstFormat is the format of a group until a command names another one. Version 0.1.0 named none.
const firstFormat = 1

// An oldRule is a behaviour that has changed. Its value is the last format that had it.
type oldRule uint64

// The rules that ended with format 1.
const (
	// oldSharedIndex: locks have no index of their own. The group's counter serves as the index of all, and a change
	// without a grant takes no number from it.
	oldSharedIndex oldRule = 1
	// oldUnboundedWork: nothing limits the records that one entry touches, the requests that depend on one held lock,
	// or the size of a group.
	oldUnboundedWork oldRule = 1
	// oldIgnoredValues: a repeated acquire neither stores nor compares its owner and metadata.
	oldIgnoredValues oldRule = 1
	// oldUndecidedLimit: the limit in an intent counts as if its transaction had committed.
	oldUndecidedLimit oldRule = 1
	// oldFinalGrants: a Cancel only ends waits. It never takes a grant back, so holders record no recipients, and it
	// cannot be addressed to the group of the lock.
	oldFinalGrants oldRule = 1
	// oldQueueScan: a queue does not remember how far it was examined, and a resolved intent rechecks other locks in
	// the order of recheckAllWaitsOfHolders.
	oldQueueScan oldRule = 1
	// oldVotes: a participant votes with its intent even if the lease already holds the lock, and the coordinator
	// ignores the owner and the time in a vote.
	oldVotes oldRule = 1
	// oldSpelledKeys: an idempotency key is stored under the hashes of the request's exact text.
	oldSpelledKeys oldRule = 1
	// oldNoQueueTime: a snapshot lacks the time at which a request was queued.
	oldNoQueueTime oldRule = 1
)

// The rules that ended with format 2.
const (
	// oldSingleLockDelay: a lock has one lock-delay at most, which closes it for all modes.
	oldSingleLockDelay oldRule = 2
	// oldUnreportedLosses: a lease does not learn that a lock was taken from it.
	oldUnreportedLosses oldRule = 2
	// oldKeyRecords: the record of a key keeps the metadata of its locks, and not the attempt that brought it.
	oldKeyRecords oldRule = 2
	// oldGroupSize: only derived.recordBytes counts towards the size of a group, and a full group refuses with
	// QUOTA_EXCEEDED.
	oldGroupSize oldRule = 2
	// oldRemoteRepeats: a transaction counts as a new grant even if the lease already held its locks in other groups.
	oldRemoteRepeats oldRule = 2
	// oldLeaseFields: a snapshot lacks a lease's maker, its promised time and its checkpoint.
	oldLeaseFields oldRule = 2
	// oldLimitInEntries: a snapshot has the limit of a lock only in the lock's entries.
	oldLimitInEntries oldRule = 2
)

// The rules that ended with format 3.
const (
	// oldRepeatBesideTransaction: a retry for locks that the lease holds is granted immediately, even while its
	// first attempt waits in a transaction.
	oldRepeatBesideTransaction oldRule = 3
	// oldLostResize: when the only request or intent of a lock becomes its holder, the lock returns to the limit of
	// that request, even if it was resized since.
	oldLostResize oldRule = 3
	// oldNoIdleLeases: a remote lease ends with its last lock.
	oldNoIdleLeases oldRule = 3
)

// The rules that ended with format 4.
const (
	// oldNoNumberedRequests: the number of a request is ignored.
	oldNoNumberedRequests oldRule = 4
	// oldCancelAtFirstLock: a Cancel looks for the wait only at its first lock.
	oldCancelAtFirstLock oldRule = 4
	// oldReopenedNamespace: a move reopens a closed remote namespace.
	oldReopenedNamespace oldRule = 4
	// oldUnboundedForce: the retry of a forced release can take later grants too.
	oldUnboundedForce oldRule = 4
)

// The rules that ended with format 5.
const (
	// oldRetryChecksLimit: a transaction's retry is checked against the lock's current limit.
	oldRetryChecksLimit oldRule = 5
	// oldFixedValues: owner and metadata cannot change.
	oldFixedValues oldRule = 5
	// oldNoRegistration: leases are not registered in the groups of their locks.
	oldNoRegistration oldRule = 5
	// oldLateLossWins: a late note of a lost lock replaces a newer one.
	oldLateLossWins oldRule = 5
	// oldRegainedStaysLost: a lock stays listed as lost when a move brings its new grant to the home of its lease.
	oldRegainedStaysLost oldRule = 5
	// oldCancelSparesGrant: a Cancel keeps a grant if the lease waits again for its first lock.
	oldCancelSparesGrant oldRule = 5
	// oldKeyedGrantsStay: an undelivered grant with a key is not taken back.
	oldKeyedGrantsStay oldRule = 5
	// oldMissedCancel: a holder that a Cancel has missed counts as undone.
	oldMissedCancel oldRule = 5
	// oldKeyForgetsRepeat: a key does not record that its grant was a repeat.
	oldKeyForgetsRepeat oldRule = 5
	// oldShortForcedDelay: the lock-delay of a forced release ignores an earlier, longer TTL.
	oldShortForcedDelay oldRule = 5
	// oldNoRounds: a transaction does not record its round.
	oldNoRounds oldRule = 5
	// oldUnchargedLists: changes to a lease's list of namespaces do not count towards the budget of an entry.
	oldUnchargedLists oldRule = 5
	// oldNoBarrier: a forced release never closes its lock, and depends on any intent, even if it names another token.
	oldNoBarrier oldRule = 5
	// oldKeysAmongLocks: keys count towards the room for locks, and a full table of keys refuses releases too.
	oldKeysAmongLocks oldRule = 5
	// oldKeyFields: a snapshot lacks the second byte of a key's flags, and the fields that it announces.
	oldKeyFields oldRule = 5
	// oldNoKeyCheckpoints: the checkpoint of a key has no effect.
	oldNoKeyCheckpoints oldRule = 5
	// oldNoFinalAcquires: a grant can be taken back even if its acquire asks to be final.
	oldNoFinalAcquires oldRule = 5
	// oldNoWithdrawals: a withdrawal is refused.
	oldNoWithdrawals oldRule = 5
	// oldNoSupersede: a superseding acquire is refused.
	oldNoSupersede oldRule = 5
	// oldNoBatches: a batch is refused, so there are no lanes.
	oldNoBatches oldRule = 5
	// oldNoSlots: a request for slots is refused.
	oldNoSlots oldRule = 5
)

// The rules that ended with format 6.
const (
	// oldUnmarkedJWTs: a lease does not record that its maker had a JWT.
	oldUnmarkedJWTs oldRule = 6
	// oldRecordTimers: keys and lanes have no common clock, and a move copies them only while its ranges are frozen.
	oldRecordTimers oldRule = 6
	// oldCountedLaneCopies: the lanes that a move copies count towards the budget, and a thaw restarts all lanes.
	oldCountedLaneCopies oldRule = 6
	// oldMovedKeysFillBudget: keys that a move brings add nothing to the budget of their new group.
	oldMovedKeysFillBudget oldRule = 6
	// oldNoReserve: a full group refuses its small namespaces too.
	oldNoReserve oldRule = 6
	// oldRefusalsFillLanes: the outcomes of refused operations can take the whole budget of lanes.
	oldRefusalsFillLanes oldRule = 6
	// oldTicketsSurviveReset: a group that replaces a lost one accepts the tickets of the lost one.
	oldTicketsSurviveReset oldRule = 6
	// oldRegainedIsTakenBack: a grant can be taken back although it has removed its lock from the lost ones.
	oldRegainedIsTakenBack oldRule = 6
	// oldLateFinishKeepsGrant: after late copies of its Prepare and its Finish, a grant cannot be taken back.
	oldLateFinishKeepsGrant oldRule = 6
	// oldForcedWaitsBeginAnew: a wait whose lease is ended by force ends like any other, and its retry queues again.
	oldForcedWaitsBeginAnew oldRule = 6
	// oldNoAny: an acquire for any one of several locks is refused.
	oldNoAny oldRule = 6
	// oldNoRanks: an acquire with a rank is refused, and so is ClearRank.
	oldNoRanks oldRule = 6
)

// The rules that ended with format 7.
const (
	// oldNoPlaces: a wait that runs out leaves no place, and the place in a command is ignored.
	oldNoPlaces oldRule = 7
	// oldNoEarlyRounds: the record of a transaction always precedes its Prepares, and no number of a transaction
	// has a special meaning.
	oldNoEarlyRounds oldRule = 7
)

// The rules that ended with format 8.
const (
	// oldNoHistory: locks have no history, and the Ending of a command is ignored.
	oldNoHistory oldRule = 8
)

// The rules that ended with format 9.
const (
	// oldNoMonitoredJobs: the history ignores overdue_after, does not tell a job that recurs from a name that is used
	// once, and lets plain holds push out a lock's last run.
	// Its entries mark no lock as monitored or as used once, and so evict by the rule of format 9.
	oldNoMonitoredJobs oldRule = 9
	// oldNoRaisedTTLs: a lease forgets that its TTL was raised, so a forced release with the earlier TTL is not extended.
	oldNoRaisedTTLs oldRule = 9
)

// The rules that ended with format 10.
const (
	// oldFreezesAreRuns: every hold that expires or is forced is a run, and a remote lease does not know that it is long.
	oldFreezesAreRuns oldRule = 10
	// oldNoFirstRuns: a job is not reported during its first run, which an older node would show as a success.
	oldNoFirstRuns oldRule = 10
	// oldUncountedIntents: when a lease ends, the token of its intent does not become the lock's last token.
	oldUncountedIntents oldRule = 10
)

// The rules that ended with format 11.
const (
	// oldManualRunsAreFreezes: a hold without a status is no run if its lease is long, or if it lacks overdue_after on a
	// monitored job. Nothing else about its holder counts.
	oldManualRunsAreFreezes oldRule = 11
	// oldClosedLocksAreForgotten: the history evicts a lock that its last holder has left closed like any other.
	oldClosedLocksAreForgotten oldRule = 11
)

// The rules that ended with format 12.
const (
	// oldClosedLocksShareBudget: the last run of a closed lock counts towards the history's budget, and can be evicted.
	oldClosedLocksShareBudget oldRule = 12
	// oldNoKeyReserve: a group that is full of keys refuses its small namespaces too.
	oldNoKeyReserve oldRule = 12
)

// The rules that ended with format 14.
const (
	// oldOpenAfterForce: a forced release without a lock-delay opens the lock while its holder may still be working.
	oldOpenAfterForce oldRule = 14
	// oldNoDueTimes: the metadata lockd_due has no meaning, and the history does not keep it.
	oldNoDueTimes oldRule = 14
	// oldNoAgain: an acquire that repeats a failed run is an ordinary one.
	oldNoAgain oldRule = 14
	// oldShortPausesAreRuns: an unattended lease with a TTL of up to an hour is a run, even of a monitored job.
	oldShortPausesAreRuns oldRule = 14
)

// The rules that ended with format 15.
const (
	// oldNoHolds: a lease has no minimum hold, and the fields of commands that concern one are ignored.
	oldNoHolds oldRule = 15
)

// followsOldRule reports whether the group's format is old enough for the rule to apply.
func (s *replicatedState) followsOldRule(r oldRule) bool { return s.format <= uint64(r) }

// followsOldRule reports whether the snapshot's format is old enough for the rule to apply.
func (c *snapshotCodec) followsOldRule(r oldRule) bool { return c.format <= uint64(r) }
