package sim

import (
	"slices"
	"strings"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/datagroup"
)

// This file counts what early rounds meet (R44, R45). It checks nothing: the promises are those of any transaction.

// earlyRoundRecord follows one early round.
type earlyRoundRecord struct {
	hasEntry bool // the home has applied the acquire
	metMove  bool // a range was frozen, activated or thawed before that
	// unfinished has the namespaces that have voted, and have applied no Finish.
	unfinished map[string]bool
}

// isEarlyRound relies on the highest bit of the number, which the counter never reaches.
func isEarlyRound(id *leasepb.TransactionID) bool { return id.GetNumber()>>63 == 1 }

func isEarlyCommit(cmd *leasepb.Command, o *lease.Outcome) bool {
	a := cmd.GetAcquire()
	return a.GetEarlyRound() != nil && slices.Contains(o.DecidedTransactions, lease.EarlyTransactionID(a))
}

// isCommit reports whether an entry has committed a transaction.
func isCommit(cmd *leasepb.Command, o *lease.Outcome) bool {
	if d := cmd.GetDecide(); d != nil {
		return d.Verdict == leasepb.Verdict_VERDICT_COMMIT && len(o.DecidedTransactions) > 0
	}
	return isEarlyCommit(cmd, o)
}

// precedesRecord reports whether a Prepare, which may be nil, is of an early round whose acquire is not applied.
func (w *referenceModel) precedesRecord(p *leasepb.Prepare) bool {
	return isEarlyRound(p.GetTransaction()) && !recordOf(w.earlyRounds, lease.TransactionIDOf(p.Transaction)).hasEntry
}

func (w *referenceModel) followEarlyRounds(r *groupRecord, cmd *leasepb.Command, o *lease.Outcome) {
	counts := w.sim.eventCounts
	switch {
	case cmd.GetAcquire().GetEarlyRound() != nil:
		w.countEarlyAcquire(r, cmd, o)
	case isEarlyRound(cmd.GetPrepare().GetTransaction()):
		recordOf(w.earlyRounds, lease.TransactionIDOf(cmd.GetPrepare().Transaction))
	case isEarlyRound(cmd.GetFinish().GetTransaction()):
		finish := cmd.GetFinish()
		delete(recordOf(w.earlyRounds, lease.TransactionIDOf(finish.Transaction)).unfinished, finish.Namespace)
	case isEarlyRound(cmd.GetDecide().GetTransaction()) && cmd.GetDecide().Detail == datagroup.WithdrawnDetail:
		counts["early rounds: withdrawn"]++
	case cmd.GetRelease() != nil:
		for _, e := range o.Events {
			wasIntent := w.intentsBeforeEntry[grantKey{lockName{e.Namespace, e.Lock}, e.Lease, e.Token}]
			if wasIntent && e.Type == leasepb.EventType_EVENT_ACQUIRED {
				counts["releases that replace a Finish"]++
			}
		}
	case o.ActiveRangesChanged:
		for _, round := range w.earlyRounds {
			round.metMove = round.metMove || !round.hasEntry
		}
		if w.frozenByEntry != nil {
			counts["moved: intents of early rounds"] += len(earlyIntentsOf(w.frozenByEntry))
		}
	}
}

func (w *referenceModel) countEarlyAcquire(r *groupRecord, cmd *leasepb.Command, o *lease.Outcome) {
	a, id := cmd.GetAcquire(), lease.EarlyTransactionID(cmd.GetAcquire())
	round := recordOf(w.earlyRounds, id)
	round.hasEntry = true
	isCommitted, isContinued := isEarlyCommit(cmd, o), slices.Contains(o.TransactionsToCoordinate, id)
	if isCommitted {
		round.unfinished = make(map[string]bool)
		for _, v := range a.EarlyRound.Votes {
			round.unfinished[v.Namespace] = true
		}
	}
	for name, applies := range map[string]bool{
		"committed":               isCommitted,
		"continued":               isContinued,
		"aborted":                 !isCommitted && !isContinued,
		"with a key":              cmd.Key != nil,
		"of a repeated request":   w.sim.trackedAcquire(a.OneShot.Owner).mayHaveEarlierAttempt,
		"of a duplicated request": strings.HasSuffix(a.OneShot.Owner, duplicatedSuffix),
		"withdrawn":               o.Result.Code == leasepb.Code_WITHDRAWN,
		"during a move":           round.metMove,
		"during a backup":         w.sim.now < r.heldUntil,
	} {
		if applies {
			w.sim.eventCounts["early rounds: "+name]++
		}
	}
}

// countOmittedFinishes is called when the record of a committed transaction is removed.
func (w *referenceModel) countOmittedFinishes(id lease.TransactionID) {
	if round := w.earlyRounds[id]; round != nil {
		w.sim.eventCounts["early rounds: omitted Finishes"] += len(round.unfinished)
	}
}

// countLostEarlyRounds counts the intents of early rounds that a lost group has, or whose home it is.
func (w *referenceModel) countLostEarlyRounds(lost *lease.State) {
	for _, r := range w.groupRecords {
		for _, x := range earlyIntentsOf(r.fullState) {
			if r.fullState == lost || lost.OwnsHash(x.Transaction.HomeHash) {
				w.sim.eventCounts["early rounds: intents at a reset"]++
			}
		}
	}
}

func earlyIntentsOf(state *lease.State) []lease.Intent {
	isOrdinary := func(x lease.Intent) bool { return !isEarlyRound(x.Transaction.Message()) }
	return slices.DeleteFunc(slices.Collect(state.Intents), isOrdinary)
}
