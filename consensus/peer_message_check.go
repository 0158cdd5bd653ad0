package consensus

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/raft/v3"
	"go.etcd.io/etcd/raft/v3/confchange"
	"go.etcd.io/etcd/raft/v3/raftpb"
	"go.etcd.io/etcd/raft/v3/tracker"

	"lockd/consensus/storage"
	"lockd/consensus/transport"
)

// raft trusts its messages: some that no replica sends make it panic, and it takes others
// for requests of its own process. A replica refuses such messages, as if the network had
// lost them.
//
// Messages are accepted from every node of the cluster, even if the group's configuration
// here does not name it (raft thesis, section 4.1): a candidate may be a member that this
// replica does not know yet.

const (
	// maxTerm bounds terms: a message with the greatest possible term would leave none
	// for the next election. Elections do not reach the bound: a thousand per second take
	// 8,900 years.
	maxTerm = 1 << 48
	// maxTermStep is the greatest increase of a replica's term by a message with a term
	// of maxTerm or more. It allows elections after a message with a term just below
	// maxTerm. Replicas that did not get that message cannot follow.
	maxTermStep = 1 << 20
	// maxIndex bounds indexes, so that additions do not overflow.
	maxIndex = 1 << 62
	// refusalLogInterval is the shortest time between two log lines about refused
	// messages.
	refusalLogInterval = time.Minute
)

var (
	errWrongSender    = errors.New("the message names another sender than the node that sent it")
	errWrongReceiver  = errors.New("the message is for another node")
	errMissingFile    = errors.New("the message is a snapshot and came without its file")
	errFileMismatch   = errors.New("the message does not match the snapshot file that it came with")
	errBadTerm        = errors.New("the message has an impossible term")
	errBadIndex       = errors.New("the message has an impossible index")
	errUnexpectedType = errors.New("no replica sends messages of this type to another node")
	errBadEntries     = errors.New("the entries of the message are not consecutive")
	errBadChange      = errors.New("the message has a membership change that no leader proposes")
	errBadMembers     = errors.New("the message has an impossible configuration")
	errBeyondLog      = errors.New("the message claims that this replica acknowledged entries beyond the end of its log")
)

// checkMessage returns an error if no replica can have sent m. node is the receiver, and
// term is the term of its replica.
func checkMessage(node NodeID, term uint64, m *raftpb.Message) error {
	switch {
	case NodeOf(m.To) != node:
		return errWrongReceiver
	case m.Term == 0 || m.Term >= maxTerm && m.Term > term+maxTermStep || m.LogTerm > m.Term:
		return errBadTerm
	case m.Index >= maxIndex || m.Commit >= maxIndex || m.RejectHint >= maxIndex:
		return errBadIndex
	}
	switch m.Type {
	case raftpb.MsgApp:
		return checkEntries(m)
	case raftpb.MsgSnap:
		return checkSnapshot(m)
	case raftpb.MsgAppResp, raftpb.MsgHeartbeat, raftpb.MsgHeartbeatResp, raftpb.MsgTimeoutNow,
		raftpb.MsgVote, raftpb.MsgVoteResp, raftpb.MsgPreVote, raftpb.MsgPreVoteResp:
		return nil
	}
	return errUnexpectedType
}

// checkEntries checks an append. LogTerm is never 0, because a group's log begins behind
// a snapshot.
func checkEntries(m *raftpb.Message) error {
	term := m.LogTerm
	if term == 0 {
		return errBadTerm
	}
	for i := range m.Entries {
		e := &m.Entries[i]
		if e.Index != m.Index+1+uint64(i) || e.Term < term || e.Term > m.Term {
			return errBadEntries
		}
		term = e.Term
		if e.Type == raftpb.EntryNormal {
			continue
		}
		if _, err := decodeConfChange(e); err != nil {
			return err
		}
	}
	return nil
}

// checkEntryData returns an error if the state machine cannot decode an entry of an append.
func (r *Replica) checkEntryData(m *raftpb.Message) error {
	if m.Type != raftpb.MsgApp {
		return nil
	}
	for i := range m.Entries {
		e := &m.Entries[i]
		if e.Type != raftpb.EntryNormal || len(e.Data) == 0 { // a new leader's first entry is empty
			continue
		}
		if err := r.stateMachine.CheckEntry(e.Data); err != nil {
			return fmt.Errorf("entry %d: %w", e.Index, err)
		}
	}
	return nil
}

// decodeConfChange decodes an entry that changes the members of a group. The result has no
// changes if the entry leaves a joint configuration.
func decodeConfChange(e *raftpb.Entry) (c raftpb.ConfChangeV2, err error) {
	switch e.Type {
	case raftpb.EntryConfChange:
		var single raftpb.ConfChange
		err = single.Unmarshal(e.Data)
		c = single.AsV2()
	case raftpb.EntryConfChangeV2:
		if err = c.Unmarshal(e.Data); !c.LeaveJoint() && (len(c.Changes) < 2 || c.Transition != raftpb.ConfChangeTransitionJointExplicit) {
			return c, errBadChange
		}
	default:
		return c, errBadChange
	}
	if err != nil {
		return c, fmt.Errorf("%w: %w", errBadChange, err)
	}
	for _, step := range c.Changes {
		switch step.Type {
		case raftpb.ConfChangeAddNode, raftpb.ConfChangeAddLearnerNode, raftpb.ConfChangeRemoveNode:
		default:
			return c, errBadChange
		}
	}
	return c, nil
}

// checkDelivery checks a message that the node from has sent without a file.
func checkDelivery(from uint64, m *raftpb.Message) error {
	switch {
	case NodeOf(m.From) != NodeID(from):
		return errWrongSender
	case m.Type == raftpb.MsgSnap:
		return errMissingFile
	}
	return nil
}

// checkSnapshotHeader checks the message of a snapshot before its file is received.
func checkSnapshotHeader(from uint64, node NodeID, term uint64, h *transport.SnapshotHeader) (storage.SnapshotMeta, error) {
	m := &h.Message
	if err := checkMessage(node, term, m); err != nil {
		return storage.SnapshotMeta{}, err
	}
	meta, err := DecodeSnapshotMeta(m.Snapshot)
	switch {
	case NodeOf(m.From) != NodeID(from):
		return meta, errWrongSender
	case m.Type != raftpb.MsgSnap || err != nil || meta.SizeBytes != h.SizeBytes || meta.Checksum != h.Checksum:
		return meta, errFileMismatch
	}
	return meta, nil
}

// changedMembers returns the configuration after a change, or an error for a change at which raft would
// panic when it is applied. No leader proposes such a change.
func changedMembers(members raftpb.ConfState, c raftpb.ConfChangeV2) (raftpb.ConfState, error) {
	from, err := restoreMembers(members)
	if err != nil {
		return members, err
	}
	if c.LeaveJoint() {
		from.Tracker.Config, _, err = from.LeaveJoint()
	} else if autoLeave, joint := c.EnterJoint(); joint {
		from.Tracker.Config, _, err = from.EnterJoint(autoLeave, c.Changes...)
	} else {
		from.Tracker.Config, _, err = from.Simple(c.Changes...)
	}
	return from.Tracker.ConfState(), err
}

// restoreMembers makes raft's representation of a configuration. It returns an error if the
// configuration contradicts itself.
func restoreMembers(members raftpb.ConfState) (confchange.Changer, error) {
	c := confchange.Changer{Tracker: tracker.MakeProgressTracker(1)}
	var err error
	c.Tracker.Config, c.Tracker.Progress, err = confchange.Restore(c, members)
	if err != nil {
		return c, err
	}
	return c, members.Equivalent(c.Tracker.ConfState())
}

func checkSnapshot(m *raftpb.Message) error {
	meta, err := DecodeSnapshotMeta(m.Snapshot)
	switch {
	case err != nil:
		return err
	case meta.Index == 0 || meta.Index >= maxIndex:
		return errBadIndex
	case meta.Term == 0 || meta.Term > m.Term:
		return errBadTerm
	}
	if _, err := restoreMembers(meta.ConfState); err != nil || len(meta.ConfState.Voters) == 0 || meta.ConfState.AutoLeave {
		return errBadMembers
	}
	return nil
}

// stepMessage passes a message to raft, unless it contradicts this replica's log.
func (r *Replica) stepMessage(m *raftpb.Message) error {
	switch {
	case m.Type == raftpb.MsgHeartbeat:
		return r.stepHeartbeat(m)
	case m.Type == raftpb.MsgAppResp && m.Term == r.leadership.leadingTerm && max(m.Index, m.RejectHint) > r.log.lastIndex:
		return errBadIndex // m acknowledges entries that this leader does not have
	}
	err := r.rawNode.Step(*m)
	if errors.Is(err, raft.ErrStepPeerNotFound) {
		return nil // the sender is no longer a member, or not yet
	}
	if err == nil && (m.Type == raftpb.MsgPreVote || m.Type == raftpb.MsgPreVoteResp) {
		return r.followCommitHint(m)
	}
	return err
}

// stepHeartbeat passes a heartbeat to raft, which panics, before it changes its state, if
// the commit index is beyond the end of the log. A correct leader sends only a commit
// index that this replica has acknowledged. The log cannot have lost its end either: the
// store checks that when it is opened, and peers refuse a process with an older disk. So
// the message is wrong. It is dropped without an answer, because the leader would count
// one.
func (r *Replica) stepHeartbeat(m *raftpb.Message) (err error) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case string: // from raftLogger; errors of the store have the type error
			err = fmt.Errorf("%w: %s", errBeyondLog, p)
		default:
			panic(p)
		}
	}()
	return r.rawNode.Step(*m)
}

// refusedMessages counts refused messages, and logs some of them. It may be used from any
// goroutine.
type refusedMessages struct {
	log          raft.Logger
	onRefusal    func(from string, reason error) // may be nil
	refusedCount atomic.Uint64
	silentUntil  atomic.Int64 // time until which refusals are not logged
}

func (refused *refusedMessages) recordRefusal(now time.Duration, group GroupID, m *raftpb.Message, why error) {
	total := refused.refusedCount.Add(1)
	if refused.onRefusal != nil {
		refused.onRefusal(fmt.Sprintf("node %d", NodeOf(m.From)),
			fmt.Errorf("group %d: %s of term %d: %w", group, m.Type, m.Term, why))
	}
	until := refused.silentUntil.Load()
	if int64(now) < until || !refused.silentUntil.CompareAndSwap(until, int64(now+refusalLogInterval)) {
		return
	}
	refused.log.Warningf(
		"group %d: refused %s of term %d from node %d to node %d: %v (%d messages refused since the start)",
		group, m.Type, m.Term, NodeOf(m.From), NodeOf(m.To), why, total)
}

// RefusedMessages returns the number of messages from the network that were refused.
func (r *Replica) RefusedMessages() uint64 { return r.refusedMessages.refusedCount.Load() }
