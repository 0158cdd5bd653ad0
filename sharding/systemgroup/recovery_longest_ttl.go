package systemgroup

import (
	"slices"
	"time"

	"lockd/sharding/shardpb"
)

// The system group has a bound for the TTLs of all leases. It is needed when a group has lost its
// majority, and nobody can ask the group for its leases. The bound grows in steps, so that
// almost no request has to raise it.

// MaxTTLBound is the greatest bound. No response permits work for longer: a long lease counts as an hour.
const MaxTTLBound = 24 * time.Hour

// ttlBounds are the steps, and part of the data format. From ten minutes up, each is at most twice the one before,
// because a recovery closes the cluster for that long. They include TtlSteps, so a restore keeps a stored bound.
var ttlBounds = []time.Duration{
	time.Minute, 10 * time.Minute, 20 * time.Minute, 30 * time.Minute,
	time.Hour, 2 * time.Hour, 4 * time.Hour, 8 * time.Hour, 12 * time.Hour, MaxTTLBound,
}

// TtlSteps are the steps up to format 9, which apply to the entries of those formats.
var TtlSteps = []time.Duration{time.Minute, 10 * time.Minute, time.Hour, MaxTTLBound}

// TTLBound returns the first step that is not shorter than a TTL, or MaxTTLBound.
func TTLBound(ttl time.Duration) time.Duration { return roundUpToStep(ttlBounds, ttl) }

// TtlStep is TTLBound for TtlSteps.
func TtlStep(ttl time.Duration) time.Duration { return roundUpToStep(TtlSteps, ttl) }

func roundUpToStep(steps []time.Duration, ttl time.Duration) time.Duration {
	i, _ := slices.BinarySearch(steps, ttl)
	return steps[min(i, len(steps)-1)]
}

// raiseLongestTTL never lowers the bound. It refuses a command without an effect, so that the
// topology does not change.
func (s *StateMachine) raiseLongestTTL(c *shardpb.RaiseLongestTTL, format uint64) *shardpb.SystemApplied {
	roundUp := TTLBound
	if oldCoarseTTLSteps.appliesTo(format) {
		roundUp = TtlStep
	}
	bound := roundUp(time.Duration(c.GetTtlMs()) * time.Millisecond).Milliseconds()
	if bound <= s.State.LongestTtlMs && (s.State.CountedAllTtls || !c.CountedAll) {
		return refusedResult("", "the TTL is counted already")
	}
	s.State.LongestTtlMs = max(s.State.LongestTtlMs, bound)
	s.State.CountedAllTtls = s.State.CountedAllTtls || c.CountedAll
	s.extendWaitingPauses()
	return &shardpb.SystemApplied{}
}
