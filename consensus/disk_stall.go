package consensus

import (
	"time"

	"go.etcd.io/etcd/raft/v3"
	"go.etcd.io/etcd/raft/v3/raftpb"
	"go.etcd.io/etcd/raft/v3/tracker"

	"lockd/consensus/storage"
)

const (
	// diskStalledAfter is how long one disk operation may take before the node counts as down.
	diskStalledAfter = 10 * time.Second

	// stalledHint in the RejectHint of a MsgHeartbeatResp, which raft does not read, says that the
	// sender's disk has stalled. Such a follower still confirms its leader, so that leases can be
	// renewed while a disk that all nodes share hangs.
	stalledHint = 1

	// hungDiskRatio is how many times as long as another voter a leader may need for a write. Either
	// one may have to wait for an earlier write, which takes as long again, and the times vary.
	hungDiskRatio = 4

	// stallReportTimeouts is the number of election timeouts for which a leader with a stalled disk
	// waits for its followers to report the same.
	stallReportTimeouts = 4
)

// DiskStallTime returns for how long the oldest unfinished disk operation has been running. It is 0
// if the store is not a storage.StallReporter.
func (n *Node) DiskStallTime() time.Duration {
	if store, ok := n.store.(storage.StallReporter); ok {
		return store.StallTime()
	}
	return 0
}

// IsDiskStalled reports whether a disk operation has been running for so long that the node is of
// no use to its groups.
func (n *Node) IsDiskStalled() bool { return n.DiskStallTime() >= diskStalledAfter }

// isDiskStalled is Node.IsDiskStalled as of this turn.
func (r *Replica) isDiskStalled() bool { return r.turn.diskStallTime >= diskStalledAfter }

// noteStallHint records whether the sender of a heartbeat response has a stalled disk.
func (c *peerContacts) noteStallHint(m *raftpb.Message) {
	if m.RejectHint == stalledHint {
		c.isStalled[m.From] = true
	} else {
		delete(c.isStalled, m.From)
	}
}

// stepAsideOnHungDisk gives up the leadership if this node's disk hangs and the other voters
// can elect a successor. raft has no call to step down, so this leader asks the most advanced voter
// to take over, and sends no other messages in its term (R21).
//
// If all disks are slow, the leader stays: elections need writes too, and the group would
// have no leader until the disks are faster.
func (r *Replica) stepAsideOnHungDisk(now time.Duration) {
	if r.leadership.leadingTerm == 0 {
		return
	}
	// A voter reports a stall only after diskStalledAfter. Until then, only a write shows that its disk works.
	// A leader that has not begun to serve renews nothing, so it has no reason to stay.
	shouldYield := r.isOvertaken(now) &&
		(!r.leadership.isAnnounced || r.canOthersElect(now, r.durability.durableIndex+1))
	if shouldYield || r.isStalledAlone(now) {
		r.giveUpLeadership(r.leadership.leadingTerm)
	}
}

// isOvertaken reports whether a write of entries takes longer than an election timeout, and much
// longer than at another voter.
func (r *Replica) isOvertaken(now time.Duration) bool {
	oldest := r.durability.oldestEntryWrite()
	if oldest == nil {
		return false
	}
	age := now - oldest.submittedAt
	if oldest.overtakenAfter != 0 && age <= r.config.ElectionTimeout {
		return false
	}
	best, match := r.mostAdvancedVoter()
	if best == 0 || match <= r.durability.durableIndex {
		return false // no other voter answers, or none has written more than this one
	}
	if oldest.overtakenAfter == 0 {
		oldest.overtakenAfter = max(age, 1)
	}
	return age > max(r.config.ElectionTimeout, hungDiskRatio*oldest.overtakenAfter)
}

// isStalledAlone reports whether this node's disk has stalled, and a voter whose disk has not can
// take over. That also moves groups that write nothing. One of them may be the system group, whose
// leader would never replace its own node.
func (r *Replica) isStalledAlone(now time.Duration) bool {
	if r.turn.diskStallTime < diskStalledAfter+stallReportTimeouts*r.config.ElectionTimeout {
		return false
	}
	best, match := r.mostAdvancedVoter()
	return best != 0 && r.isRecentlyActive(now, best) && match >= r.durability.durableIndex && r.canOthersElect(now, 0)
}

// canOthersElect reports whether the other voters with working disks are a quorum. A vote needs a
// write, so without them a hand-over would leave the group with no leader to renew its leases.
// Only voters that have written the log up to minIndex count.
func (r *Replica) canOthersElect(now time.Duration, minIndex uint64) bool {
	progress := r.rawNode.Status().Progress
	hasMajority := func(voters []uint64) bool {
		working := 0
		for _, id := range voters {
			if id != r.id && r.isRecentlyActive(now, id) && progress[id].Match >= minIndex && !r.sharesDataLoss(id) {
				working++
			}
		}
		return working > len(voters)/2
	}
	members := &r.members.confState
	return hasMajority(members.Voters) && (!r.isJoint() || hasMajority(members.VotersOutgoing))
}

// sharesDataLoss reports whether both this node and a peer run without their files. The peer's disk then stalls at
// about the same entry, most likely before it has voted, and a group without a leader cannot be backed up.
func (r *Replica) sharesDataLoss(peer uint64) bool {
	hasLostData := r.config.HasLostData
	return hasLostData != nil && hasLostData(NodeOf(r.id)) && hasLostData(NodeOf(peer))
}

// mostAdvancedVoter returns the voter with the longest log among those that respond and have a
// working disk, and the index up to which it has the log. It returns 0 if there is none.
func (r *Replica) mostAdvancedVoter() (best, match uint64) {
	r.rawNode.WithProgress(func(id uint64, typ raft.ProgressType, pr tracker.Progress) {
		isUsable := id != r.id && typ == raft.ProgressTypePeer && pr.RecentActive && !r.contacts.isStalled[id]
		if isUsable && pr.Match >= match {
			best, match = id, pr.Match
		}
	})
	return best, match
}
