package datagroup

import (
	"slices"
	"time"

	"lockd/consensus"
	"lockd/internal/overload"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
)

const (
	// prepareBytes is the room that one Prepare takes in the transactionWindow. It stands for the entries and messages
	// of one participant.
	prepareBytes = 512
	// prepareRoomTime is how long a Prepare keeps that room at most.
	prepareRoomTime = time.Second
	// maxWaitingAcquires bounds the queue of the transactionWindow.
	maxWaitingAcquires = 1 << 14
)

// transactionWindow bounds the transactions that a leader begins at a time (R35).
//
// The replica's window counts only entries, and only until they are applied. A transaction does most of its work
// outside its entry: it sends a Prepare to each participant, after the entry or, in an early round, before it (R44). No
// participant may refuse a Prepare, so a thousand multi-locks would fill every log and every processor ahead of the
// keepalives.
//
// An acquire over several groups therefore passes this second window of the same size, and the leader proposes it
// itself. It takes room until its entry is applied, and each of its Prepares until the vote. Further acquires wait
// here, in order, and are refused by the same rule as in the replica's queue. Other commands pass them: if Prepares had
// to wait too, two groups would each wait for the votes of the other.
//
// A group that is down does no work, so its Prepares must not use up the room of all others. A group counts as silent
// once a Prepare has outlasted prepareRoomTime without any vote from it, which is unlike a group that is only busy.
// Until it votes again, its Prepares take no room, and acquires with a lock there get no early round.
type transactionWindow struct {
	leader         *shardLeader
	waiting        []*postponedAcquire
	unappliedBytes int           // of the acquires that are admitted and have no result yet
	prepares       []sentPrepare // in order of time
	clock          overload.Clock
	// keys counts the retryKeys of the acquires that wait or are not applied. The state does not know these yet, so it
	// would take their retries for new work.
	keys         map[string]int
	lastVoteAt   map[consensus.GroupID]time.Duration
	silentGroups map[consensus.GroupID]bool
}

func newTransactionWindow(l *shardLeader) transactionWindow {
	return transactionWindow{
		leader: l, keys: make(map[string]int),
		lastVoteAt: make(map[consensus.GroupID]time.Duration), silentGroups: make(map[consensus.GroupID]bool),
	}
}

// postponedAcquire is a client's acquire that the leader will propose itself.
type postponedAcquire struct {
	routing.PostponedProposal
	command  *leasepb.Command
	keys     []string
	bytes    int
	queuedAt time.Duration // on transactionWindow.clock
	isSpared bool          // it is overdue, but no new work
}

type sentPrepare struct {
	request *outgoing
	group   consensus.GroupID
	sentAt  time.Duration
}

// postpone takes a client's command over if it may begin a transaction, and otherwise returns nil. size is that of its
// encoding.
func (w *transactionWindow) postpone(cmd *leasepb.Command, size int) (result any) {
	participants := w.leader.shard.State.NewParticipants(cmd)
	if participants == 0 {
		return nil
	}
	if len(w.waiting) >= maxWaitingAcquires {
		return consensus.ErrOverloaded
	}
	a := &postponedAcquire{
		command: cmd, keys: retryKeys(cmd), bytes: size + participants*prepareBytes, queuedAt: w.clock.Now(),
	}
	for _, key := range a.keys {
		w.keys[key]++
	}
	w.waiting = append(w.waiting, a)
	return &a.PostponedProposal
}

// notePrepare counts a Prepare that waits for no other request.
func (w *transactionWindow) notePrepare(request *outgoing, namespace string) {
	w.prepares = append(w.prepares, sentPrepare{request, w.groupOf(namespace), w.leader.now})
}

// noteVote records that the group of a namespace has responded to a Prepare.
func (w *transactionWindow) noteVote(namespace string) {
	group := w.groupOf(namespace)
	w.lastVoteAt[group] = w.leader.now
	delete(w.silentGroups, group)
}

func (w *transactionWindow) groupOf(namespace string) consensus.GroupID {
	return w.leader.groupForHash(lease.HashNamespace(namespace))
}

// freeRoom forgets the Prepares that take no room any more.
func (w *transactionWindow) freeRoom() {
	w.prepares = slices.DeleteFunc(w.prepares, func(p sentPrepare) bool {
		isLate := !p.request.over && p.sentAt+prepareRoomTime <= w.leader.now
		if isLate && w.lastVoteAt[p.group] < p.sentAt {
			w.silentGroups[p.group] = true
		}
		return p.request.over || isLate || w.silentGroups[p.group]
	})
}

func (w *transactionWindow) needsSilentGroup(cmd *leasepb.Command) bool {
	isSilent := func(r *leasepb.LockRequest) bool { return w.silentGroups[w.groupOf(r.Namespace)] }
	return len(w.silentGroups) > 0 && slices.ContainsFunc(cmd.GetAcquire().Locks, isSilent)
}

// admitAcquires begins the transactions that fit into the window, and refuses the new work that has waited too long.
func (w *transactionWindow) admitAcquires() {
	w.freeRoom()
	if len(w.waiting) == 0 || !w.hasRoom() {
		return
	}
	w.clock.NoteProgress(w.leader.now)
	for len(w.waiting) > 0 && w.hasRoom() {
		a := w.waiting[0]
		w.waiting[0], w.waiting = nil, w.waiting[1:]
		w.admit(a)
	}
	w.shedOverdue()
}

func (w *transactionWindow) hasRoom() bool {
	return w.unappliedBytes+len(w.prepares)*prepareBytes < w.leader.shard.policy.WindowBytes
}

func (w *transactionWindow) admit(a *postponedAcquire) {
	w.unappliedBytes += a.bytes
	done := func(result any, err error) {
		w.unappliedBytes -= a.bytes
		w.finish(a, result, err)
	}
	if w.needsSilentGroup(a.command) || !w.leader.coordinator.startEarlyRound(a.command, done) {
		w.leader.proposeForResult(a.command, done)
	}
}

func (w *transactionWindow) shedOverdue() {
	s := w.leader.shard
	w.waiting = slices.DeleteFunc(w.waiting, func(a *postponedAcquire) bool {
		if a.isSpared || w.clock.Now()-a.queuedAt <= s.policy.MaxAge {
			return false
		}
		hasCopy := slices.ContainsFunc(a.keys, func(key string) bool { return w.keys[key] > 1 })
		if a.isSpared = hasCopy || !s.State.NewWork(a.command)[0]; a.isSpared {
			return false
		}
		s.noteShed(overload.Acquire, 1)
		w.finish(a, nil, consensus.ErrOverloaded)
		return true
	})
}

func (w *transactionWindow) finish(a *postponedAcquire, result any, err error) {
	for _, key := range a.keys {
		if w.keys[key]--; w.keys[key] == 0 {
			delete(w.keys, key)
		}
	}
	a.Done(result, err)
}

// hasCopyOf reports whether a command may be a retry of an acquire in this window.
func (w *transactionWindow) hasCopyOf(cmd *leasepb.Command) bool {
	return slices.ContainsFunc(retryKeys(cmd), func(key string) bool { return w.keys[key] > 0 })
}

// nextWakeup returns when a Prepare gives up room that an acquire waits for, or 0.
func (w *transactionWindow) nextWakeup() time.Duration {
	if len(w.waiting) == 0 || len(w.prepares) == 0 {
		return 0
	}
	return w.prepares[0].sentAt + prepareRoomTime
}

// failWaiting responds to the waiting acquires when the leadership ends.
func (w *transactionWindow) failWaiting() {
	for _, a := range w.waiting {
		a.Done(nil, w.leader.errNotDone())
	}
}
