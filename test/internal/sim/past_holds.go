package sim

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/test/internal/history"
)

// This file compares the histories of locks (lease.State.History) with what clients have sent and were told. It does
// not know which holds without a report are recorded. A simulation is far too small for the history's budget.

const (
	keptHolds = 32 // the promise to users
	// holdCheckInterval is so short that a hold is rarely recorded and forgotten between two checks.
	holdCheckInterval = time.Second
	checksPerRestore  = 5
)

// pastHolds has what the clients know about holds.
type pastHolds struct {
	locks       map[lockName]*pastOfLock
	acquires    map[ownedLock]*sentAcquire
	releases    map[lease.ID][]*sentRelease
	lastEventMs map[consensus.GroupID]int64
	reportCount int
	checkCount  int
}

// pastOfLock follows the history of one lock.
type pastOfLock struct {
	holds      []*leasepb.PastHold          // at the last check, the newest first
	seen       map[uint64]*leasepb.PastHold // at any check, by token
	toldOwners map[uint64]string            // from the responses to acquires, by token
	grants     map[uint64]actualGrant       // by token
	// acknowledged has the reports of which one must be in the history, by token. It is nil for a release that needs no
	// further check.
	acknowledged map[uint64][]*leasepb.Ending
	lostAt       time.Duration // by a reset
	lastEventMs  int64
}

// sentAcquire stands for all sends of an acquire, for one of its locks.
type sentAcquire struct {
	lease          lease.ID // zero if it creates one
	possibleGrants int      // the sends that were not certainly refused
	wasResent      bool     // by its node, after a lost response from the leader
}

// actualGrant is a grant in the log, whose response may have been lost.
type actualGrant struct {
	lease lease.ID
	owner string
	// With equal clocks, the grant was made between these Unix times.
	earliestMs, latestMs int64
}

// sentRelease is one send of a release.
type sentRelease struct {
	key       []byte
	locks     []*leasepb.ReleaseRef // none for all locks of the lease
	report    *leasepb.Ending       // may be nil
	sentAt    time.Duration
	isNotDone bool
}

func newPastHolds() pastHolds {
	return pastHolds{
		locks: make(map[lockName]*pastOfLock), acquires: make(map[ownedLock]*sentAcquire),
		releases: make(map[lease.ID][]*sentRelease), lastEventMs: make(map[consensus.GroupID]int64),
	}
}

func (p *pastHolds) of(name lockName) *pastOfLock {
	if p.locks[name] == nil {
		p.locks[name] = &pastOfLock{
			seen: make(map[uint64]*leasepb.PastHold), toldOwners: make(map[uint64]string),
			grants: make(map[uint64]actualGrant), acknowledged: make(map[uint64][]*leasepb.Ending),
		}
	}
	return p.locks[name]
}

// noteSend records that a client sends a command. The result must be called with what the client gets.
func (p *pastHolds) noteSend(cmd *leasepb.Command, now time.Duration) (noteOutcome func(requestOutcome)) {
	if a := cmd.GetAcquire(); a != nil {
		return p.noteAcquire(a)
	}
	release := cmd.GetRelease()
	if release == nil {
		return func(requestOutcome) {}
	}
	id := lease.IDFromBytes(release.Lease)
	sent := &sentRelease{key: cmd.Key.GetHash(), locks: release.Locks, report: cmd.Ending, sentAt: now}
	if proto.Equal(sent.report, &leasepb.Ending{EndsHold: true}) {
		sent.report = nil // it only names a lock-delay
	}
	p.releases[id] = append(p.releases[id], sent)
	return func(o requestOutcome) {
		sent.isNotDone = o.kind == history.OutcomeNotDone
		if o.kind == history.OutcomeDone {
			p.noteAcknowledgement(id, sent, o.result.Released)
		}
	}
}

func (p *pastHolds) noteAcquire(a *leasepb.Acquire) (noteOutcome func(requestOutcome)) {
	var wanted []*sentAcquire
	for _, l := range a.Locks {
		w := p.acquireOf(a, l)
		w.lease = lease.IDFromBytes(a.Lease)
		w.possibleGrants++
		wanted = append(wanted, w)
	}
	return func(o requestOutcome) {
		switch o.kind {
		case history.OutcomeGranted:
			for _, g := range o.result.Grants {
				p.of(lockName{g.Namespace, g.Lock}).toldOwners[g.Token] = g.Owner
			}
		case history.OutcomeRefused, history.OutcomeBlocked, history.OutcomeRejected, history.OutcomeNotDone,
			history.OutcomeSuperseded:
			// OutcomeLeaseGone is no refusal: the lease can end between the grant and the response.
			for _, w := range wanted {
				w.possibleGrants--
			}
		}
	}
}

// noteEntry records that a node has sent an acquire again.
func (p *pastHolds) noteEntry(cmd *leasepb.Command) {
	a := cmd.GetAcquire()
	if a.GetAttempt().GetSendCount() <= 1 {
		return
	}
	for _, l := range a.Locks {
		p.acquireOf(a, l).wasResent = true
	}
}

func (p *pastHolds) acquireOf(a *leasepb.Acquire, l *leasepb.LockRequest) *sentAcquire {
	return recordOf(p.acquires, ownedLock{cmp.Or(a.Owner, a.OneShot.GetOwner()), lockName{l.Namespace, l.Lock}})
}

// noteAcknowledgement records which reports the released holds may have: that of this send, or with a key that of an
// earlier one whose response was lost. Sends after the first acknowledgement must change nothing.
func (p *pastHolds) noteAcknowledgement(id lease.ID, sent *sentRelease, released []*leasepb.Grant) {
	var reports []*leasepb.Ending
	firstSentAt := sent.sentAt
	for _, r := range p.releases[id] {
		if r == sent || sent.key != nil && bytes.Equal(r.key, sent.key) && !r.isNotDone {
			reports, firstSentAt = append(reports, r.report), min(firstSentAt, r.sentAt)
		}
	}
	for _, g := range released {
		l := p.of(lockName{g.Namespace, g.Lock})
		if _, isKnown := l.acknowledged[g.Token]; !isKnown && g.Token != 0 && l.lostAt < firstSentAt {
			l.acknowledged[g.Token] = reports
		}
	}
}

// loseHistories excuses the loss of the histories that no group serves after a reset.
func (s *Sim) loseHistories() {
	for name, l := range s.pastHolds.locks {
		if s.reference.activeStateOf(lease.HashNamespace(name.namespace)) == nil {
			l.holds, l.lostAt = nil, s.now
			clear(l.acknowledged)
		}
	}
}

func (s *Sim) checkHistoriesRegularly() {
	s.checkHistories()
	if s.pastHolds.checkCount++; s.pastHolds.checkCount%checksPerRestore == 0 {
		s.checkRestoredHistories()
	}
	s.scheduleAfter(holdCheckInterval, s.checkHistoriesRegularly)
}

func (p *pastHolds) sortedLocks() []lockName {
	return slices.SortedFunc(maps.Keys(p.locks), func(a, b lockName) int {
		return cmp.Or(cmp.Compare(a.namespace, b.namespace), cmp.Compare(a.lock, b.lock))
	})
}

// checkHistories checks the locks that are not moving. compareState extends the result to all replicas.
func (s *Sim) checkHistories() {
	for _, name := range s.pastHolds.sortedLocks() {
		if state := s.reference.activeStateOf(lease.HashNamespace(name.namespace)); state != nil {
			s.checkHistory(name, state.History(name.namespace, name.lock).Holds)
		}
	}
}

func (s *Sim) checkHistory(name lockName, holds []*leasepb.PastHold) {
	l, newCount := s.pastHolds.of(name), 0
	for ; newCount < len(holds) && l.seen[holds[newCount].Token] == nil; newCount++ {
		h := holds[newCount]
		l.seen[h.Token] = h
		s.eventCounts["past holds: "+h.End.String()]++
		if err := s.checkPastHold(name, h); err != nil {
			s.reportViolation("the history of %v has the hold {%v}, %v", name, h, err)
		}
	}
	want := slices.Concat(holds[:newCount], l.holds)
	if want = want[:min(len(want), keptHolds)]; !slices.EqualFunc(holds, want, isSameHold) {
		s.reportViolation("the history of %v has lost, changed or repeated a hold: it was %v, and is %v",
			name, l.holds, holds)
	}
	l.holds = holds

	for _, token := range slices.Sorted(maps.Keys(l.acknowledged)) {
		reports, h := l.acknowledged[token], l.seen[token]
		l.acknowledged[token] = nil
		switch {
		case reports == nil:
			continue
		case h == nil && newCount < keptHolds && !slices.Contains(reports, nil):
			s.reportViolation("the history of %v lacks token %d, which was released with %v", name, token, reports)
		case h != nil && !slices.ContainsFunc(reports, func(r *leasepb.Ending) bool { return hasReport(h, r) }):
			s.reportViolation("the history of %v has the hold {%v}, which was released with %v", name, h, reports)
		case h != nil && len(reports) > 1:
			s.eventCounts["reports of retried releases"]++
		case h != nil:
			s.eventCounts["reports checked"]++
		}
	}
}

func isSameHold(a, b *leasepb.PastHold) bool { return proto.Equal(a, b) }

// hasReport reports whether a hold was released with exactly this report, which may be nil.
func hasReport(h *leasepb.PastHold, report *leasepb.Ending) bool {
	recorded := &leasepb.Ending{ExitStatus: h.ExitStatus, Reason: h.Reason}
	return h.End == leasepb.EventType_EVENT_RELEASED && proto.Equal(recorded, cmp.Or(report, &leasepb.Ending{}))
}

// checkPastHold returns the end of a sentence if no client can have had a hold, or ended it in this way.
func (s *Sim) checkPastHold(name lockName, h *leasepb.PastHold) error {
	p := &s.pastHolds
	g, wasGranted := p.of(name).grants[h.Token]
	if !wasGranted || s.reference.grantRecord(grantKey{name, g.lease, h.Token}).isCancelled {
		return errors.New("which was never granted, or taken back")
	}
	toldOwner, wasTold := p.of(name).toldOwners[h.Token]
	_, isBatched := s.reference.sentAcquires[ownedLock{g.owner, name}]
	sent := recordOf(p.acquires, ownedLock{g.owner, name})
	// A grant can be forced or expire before its node hears of it. The node's retry then starts afresh, and can be
	// refused (R27). Others saw that hold and waited for it, so the history is right to have it.
	wasLostUnheard := sent.wasResent && h.End != leasepb.EventType_EVENT_RELEASED
	isRefused := sent.possibleGrants == 0 && !wasLostUnheard
	if isRefused && !wasTold && !isBatched && !s.trackedAcquire(g.owner).hasRenamedEntry {
		return errors.New("whose client was refused")
	}
	// Any acquire under the same lease can give the hold its owner (R28).
	isOfSameLease := recordOf(p.acquires, ownedLock{h.Owner, name}).lease == g.lease
	if owner := cmp.Or(toldOwner, g.owner); h.Owner != owner && !isOfSameLease {
		return fmt.Errorf("whose grant named the owner %q", owner)
	}
	isSource := func(r *sentRelease) bool { return !r.isNotDone && r.covers(name, h.Token) && hasReport(h, r.report) }
	isReported := h.ExitStatus != nil || h.Reason != "" && h.End != leasepb.EventType_EVENT_FORCED
	if isReported && !slices.ContainsFunc(p.releases[g.lease], isSource) {
		return errors.New("with a report that its holder has not sent")
	}
	return s.checkHoldTimes(g, h)
}

func (r *sentRelease) covers(name lockName, token uint64) bool {
	return len(r.locks) == 0 || slices.ContainsFunc(r.locks, func(ref *leasepb.ReleaseRef) bool {
		return name == lockName{ref.Namespace, ref.Lock} && (ref.Token == 0 || ref.Token == token)
	})
}

// checkRestoredHistories restores a backup of this moment, with its open moves, transactions and holds. That must
// neither record nor lose anything. It is called right after checkHistories.
func (s *Sim) checkRestoredHistories() {
	if s.eventCounts["grants"] == 0 || s.eventCounts["groups reset"] > 0 {
		return // a part of the ring may have no group, so there can be no backup
	}
	restored, err := s.reference.restoreBackup()
	if err != nil {
		s.reportViolation("restore a backup: %v", err)
		return
	}
	s.reference.checkRestoredHolds(restored)
	restored = restored.WithoutLeases()
	for _, name := range s.pastHolds.sortedLocks() {
		got, want := restored.History(name.namespace, name.lock).Holds, s.pastHolds.of(name).holds
		if s.reference.activeStateOf(lease.HashNamespace(name.namespace)) == nil {
			s.checkHistory(name, got) // its range is frozen, and the group that gets it must continue from here
		} else if !slices.EqualFunc(got, want, isSameHold) {
			s.reportViolation("a restore changes the history of %v from %v to %v", name, want, got)
		}
		s.eventCounts["past holds restored"] += len(got)
	}
}

func (w *referenceModel) restoreBackup() (*lease.State, error) {
	var groups []*lease.State
	for _, id := range slices.Sorted(maps.Keys(w.groupRecords)) {
		var snapshot bytes.Buffer
		if err := w.groupRecords[id].fullState.Snapshot().Encode(&snapshot); err != nil {
			return nil, err
		}
		state, err := lease.DecodeSnapshot(&snapshot)
		if err != nil {
			return nil, err
		}
		groups = append(groups, state)
	}
	all, err := lease.CombineSurvivors(groups, 0)
	if err != nil {
		return nil, err
	}
	return all.State, nil
}
