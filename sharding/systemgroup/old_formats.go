package systemgroup

import (
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/internal/formats"
	"lockd/sharding/shardpb"
)

// The system group replays old entries by the rules of their format, as data groups do (lease/old_formats.go). This
// file lists every rule that has changed, and has the step that leaves the formats before formats.Oldest.
//
// Before format 5, all replicas had the number 0, so a node that returned to a group had its old raft id (R21). A
// deleted replica therefore left a tombstone with its vote and the end of its log, which a data directory can still
// have. A replica that finds one votes as if it still had that log, until it has caught up (consensus/election_campaign.go).

// An oldRule is a behaviour that has changed. Its value is the last format that had it.
type oldRule uint64

const (
	// oldLastStoreWins: a node may register with another data directory than before.
	oldLastStoreWins oldRule = 1
	// oldLateCancels: a cancelled change can still finish, or drop its group; a removal can be cancelled after its
	// group was dropped; and undoing a drain flips the node's flag even if the drain had not changed it.
	oldLateCancels oldRule = 2
	// oldUncountedTTLs: the group has no bound for the TTLs of leases.
	oldUncountedTTLs oldRule = 2
	// oldUnnumberedReplicas: every replica has the number 0.
	oldUnnumberedReplicas oldRule = 4
	// oldSerialChanges: only one move is open at a time, and a placement counts for the oldest change even if another
	// has passed it.
	oldSerialChanges oldRule = 5
	// oldLastingInvitations: invitations outlive the rotation of their CA.
	oldLastingInvitations oldRule = 5
	// oldExpiredTokensStay: an expired token does not give way to a new one.
	oldExpiredTokensStay oldRule = 5
	// oldRetriesByHash: the retry of a change is recognized by its hash alone.
	oldRetriesByHash oldRule = 5
	// oldOneIssuerPerURL: two issuers cannot share a URL, even with different audiences.
	oldOneIssuerPerURL oldRule = 6
	// oldCoarseTTLSteps: the bound for TTLs grows by TtlSteps, from an hour straight to a day.
	oldCoarseTTLSteps oldRule = 9
	// oldNoZones: the zone of a node is not stored.
	oldNoZones oldRule = ZonesFormat - 1
	// oldUnmarkedCancels: a cancelled removal leaves no mark on its node.
	oldUnmarkedCancels oldRule = 10
	// oldSingleJoin: a node has joined when its change ends, even if that has given it nothing.
	oldSingleJoin oldRule = 11
	// oldRemovalBeforeRejoin: a displaced member leaves its groups before its successor is admitted, so a removed node
	// never has a replica.
	oldRemovalBeforeRejoin oldRule = rejoinFormat - 1
	// oldPurgesByClock: a command deletes everything that has expired by its sender's clock. A new token does that to
	// the tokens, after oldTokenRetention, a new invitation to the invitations, and any command to the
	// idempotency keys.
	oldPurgesByClock oldRule = 11
	// oldNoTokenTTLs: the TTL of an access token is not stored, so its successor cannot inherit it.
	oldNoTokenTTLs oldRule = 14
	// oldNoGathering: the leaders always spread, so the log does not record when they have to.
	oldNoGathering oldRule = gatheringFormat - 1
)

// oldTokenRetention is how long an expired token is kept under oldPurgesByClock.
const oldTokenRetention = 7 * 24 * time.Hour

// appliesTo reports whether a format is old enough for the rule to apply.
func (r oldRule) appliesTo(format uint64) bool { return format <= uint64(r) }

func (s *StateMachine) followsOldRule(r oldRule) bool { return r.appliesTo(s.State.Format) }

// raiseOldNodes returns the proposals that take a cluster of an older format to formats.Oldest.
//
// The format normally rises when the last node has registered its new version. But a node may be down during the
// upgrade, and this version cannot manage a cluster of an older format in the meantime. Such a node will not be
// admitted again without an upgrade, so the leader registers the format in its name. If that overtakes the node's
// own registration, the node sends it again.
func (s *StateMachine) raiseOldNodes(now time.Duration) (proposals []consensus.Proposal, wake time.Duration) {
	if now < s.raiseRetryAt {
		return nil, s.raiseRetryAt
	}
	s.raiseRetryAt = now + systemRetryPause
	for _, n := range s.State.Nodes {
		if n.Format >= formats.Oldest {
			continue
		}
		raised := proto.CloneOf(n)
		raised.Format = formats.Oldest
		cmd := &shardpb.SystemCommand{Op: &shardpb.SystemCommand_RegisterNode{RegisterNode: &shardpb.RegisterNode{Node: raised}}}
		// The outcome shows in the state. If the format has not risen by raiseRetryAt, the leader proposes again.
		proposals = append(proposals, consensus.Proposal{Data: shardpb.MustMarshal(cmd), RequiredTerm: s.term, Done: func(any, error) {}})
	}
	return proposals, s.raiseRetryAt
}

// isRetryWithAnotherHash reports whether retry requests the same as the stored change with its nonce, although their
// bodies have different hashes. Format 2 hashed fewer fields of a request, and had no resets of groups.
func (s *StateMachine) isRetryWithAnotherHash(stored, retry *shardpb.Change) bool {
	if s.followsOldRule(oldRetriesByHash) || stored.Kind == shardpb.ChangeKind_CHANGE_RESET_GROUP {
		return false
	}
	return stored.Kind == retry.Kind && stored.Add == retry.Add && stored.Group == retry.Group &&
		stored.Name == retry.Name && stored.Force == retry.Force && stored.Number == retry.Number
}
