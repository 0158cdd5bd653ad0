package routing

import (
	"fmt"
	"time"

	"lockd/lease"
)

// This file decides what a request does with each response: retry, complete, report "certainly not done" or report
// "unknown" (R20). A job classifies its responses (leader_response.go) and carries out the actions that need its data.
// Some jobs decide more. A Message never repeats an acquire that may have been applied (message.go). A release in
// several parts uses the table for each part, and itself decides what their results mean for the whole (release_*.go).
//
// A row of retryTable reads: in one of these states, on one of these kinds of response, take this action and enter this
// state. The states exist to remember one fact: whether an earlier send may have had an effect. An overloaded leader,
// for example, fails a request that is sending. The same response only makes a request that is inDoubt retry, because
// "not done" could be untrue, and would leave a lock with a holder that does not know of it.

// state is what a request is sending, and what its earlier sends may have done.
type state uint8

const (
	// sending: a client's command, of which no send has had an effect.
	sending state = iota + 1
	// inDoubt: a client's command that may have been applied, because a response was lost. The group remembers the
	// outcome under the command's key or number, so a retry is a lookup (R8, R27).
	inDoubt
	// registering: the Register that the group of the locks has demanded, at the home of the lease (R29). It may be
	// applied twice, and grants nothing.
	registering
	// registeringInDoubt: the same for an acquire that is in doubt.
	registeringInDoubt
	// confirming: the read at the home of a remote lease, without which the result of an acquire does not count (R29).
	confirming
	// confirmingInDoubt: the same for an acquire that is in doubt.
	confirmingInDoubt
	// verifying: a query whether another group still has the grants that the home group has replayed.
	verifying
	// cancelling: the Cancel of an acquire that may be queued or granted.
	cancelling
	// undoing: such a Cancel when the client's response is settled already.
	undoing
	// reading: a query without an effect.
	reading
	// updating: a change that may be applied twice, namely a keepalive, a TTL change or a command of the system group.
	updating
	// updateInDoubt: such a change after a lost response.
	updateInDoubt
	// delivering: a Message between groups. Its sender assumes nothing if it fails.
	delivering

	// finished is the final state. It has no rows.
	finished
	// unchanged is not a state. As the next state of a row, it keeps the current one.
	unchanged
)

// action is what a request does with a response.
type action uint8

const (
	// resend sends the next request immediately.
	resend action = iota + 1
	// findLeader retries at another replica, or at the same one after a pause.
	findLeader
	// failOver is findLeader after the loss of a leader that had accepted the command. The search gets its full time
	// again, and an acquire searches until the end of its wait, because it may have a place in a queue.
	failOver
	// followMove retries until the deadline, because a move takes longer than an election.
	followMove
	// register sends Register to the home of the lease.
	register
	// sendRegistered sends the acquire to the group of its locks again, with the registration.
	sendRegistered
	// sendHome sends the acquire to the home of the lease, which alone can decide it, as when it stores the key.
	sendHome
	// confirmLease reads the lease at its home.
	confirmLease
	// revokeGrant cancels a grant whose lease has ended. A client with a key gets its refusal immediately.
	revokeGrant
	// verifyGrants continues with the next group whose grants are not verified.
	verifyGrants
	// readNow replaces a blocking query with one that returns immediately.
	readNow
	// cancelAcquire sends a Cancel. A command that has none fails as with failUnknown.
	cancelAcquire

	// complete returns the response.
	complete
	// acknowledge is complete, and lets the group forget the outcome. That is safe only if no earlier send, and no
	// Cancel, can still arrive (R27).
	acknowledge
	// fail returns the error of the response, which tells the client that the request was refused or not done.
	fail
	// failUnknown returns api.ErrOutcomeUnknown.
	failUnknown
	// detach is failUnknown, but the Cancel of a one-shot acquire continues in the background.
	detach
)

type (
	in []state
	on []responseKind
)

// retryTable has exactly one row for each combination of a state and a kind of response.
var retryTable = []struct {
	states    in
	responses on
	action    action
	next      state
}{
	// A client's command. Once it is in doubt, only its group can say that it was not done.
	{in{sending}, on{result, ambiguous}, acknowledge, finished},
	{in{sending}, on{overloaded, blocked, spansGroups, abandoned}, fail, finished},
	{in{sending, inDoubt}, on{replayed}, verifyGrants, verifying},
	{in{sending, inDoubt}, on{unblocked}, resend, unchanged},
	{in{sending, inDoubt}, on{notApplied, unsupported}, findLeader, unchanged},
	{in{sending, inDoubt}, on{wrongGroup}, followMove, unchanged},
	{in{sending, inDoubt}, on{movedInQueue}, followMove, inDoubt},
	{in{sending, inDoubt}, on{lost, rejected}, failOver, inDoubt},
	{in{sending, inDoubt}, on{interrupted}, cancelAcquire, cancelling},
	{in{sending, inDoubt}, on{unexpected}, failUnknown, finished},
	{in{inDoubt}, on{result}, complete, finished},
	{in{inDoubt}, on{overloaded}, findLeader, unchanged},
	{in{inDoubt}, on{blocked, spansGroups}, failUnknown, finished},
	{in{inDoubt}, on{ambiguous, abandoned}, cancelAcquire, cancelling},

	// An acquire under a remote lease is registered once for each namespace, and confirmed each time (R29).
	{in{sending}, on{needsRegistration}, register, registering},
	{in{inDoubt}, on{needsRegistration}, register, registeringInDoubt},
	{in{sending, registering}, on{needsTransaction}, sendHome, sending},
	{in{inDoubt, registeringInDoubt}, on{needsTransaction}, sendHome, inDoubt},
	{in{sending}, on{unconfirmed}, confirmLease, confirming},
	{in{inDoubt}, on{unconfirmed}, confirmLease, confirmingInDoubt},

	{in{registering}, on{registered}, sendRegistered, sending},
	{in{registering}, on{overloaded, abandoned, interrupted}, fail, finished},
	{in{registeringInDoubt}, on{registered}, sendRegistered, inDoubt},
	{in{registeringInDoubt}, on{overloaded}, findLeader, unchanged},
	{in{registeringInDoubt}, on{abandoned, interrupted}, cancelAcquire, cancelling},
	{in{registering, registeringInDoubt}, on{result}, complete, finished},
	{in{registering, registeringInDoubt}, on{wrongGroup}, followMove, unchanged},
	{in{registering, registeringInDoubt}, on{notApplied, unsupported, unblocked, blocked}, findLeader, unchanged},
	{in{registering, registeringInDoubt}, on{lost, movedInQueue, rejected, unexpected}, failOver, unchanged},

	// The group must remember the outcome until the read has succeeded, because the Cancel needs it.
	{in{confirming}, on{result}, acknowledge, finished},
	{in{confirmingInDoubt}, on{result}, complete, finished},
	{in{confirming, confirmingInDoubt}, on{leaseEnded}, revokeGrant, undoing},
	{in{confirming, confirmingInDoubt}, on{unconfirmed}, resend, unchanged},
	{in{confirming, confirmingInDoubt}, on{wrongGroup}, followMove, unchanged},
	{in{confirming, confirmingInDoubt}, on{notApplied, unsupported, overloaded, unblocked}, findLeader, unchanged},
	{in{confirming, confirmingInDoubt}, on{blocked, lost, movedInQueue, rejected, unexpected}, findLeader, unchanged},
	{in{confirming, confirmingInDoubt}, on{abandoned, interrupted}, cancelAcquire, cancelling},

	// The acquire was granted once, so a failure of the query never means "not done".
	{in{verifying}, on{result}, complete, finished},
	{in{verifying}, on{replayed}, verifyGrants, unchanged},
	{in{verifying}, on{wrongGroup}, followMove, unchanged},
	{in{verifying}, on{notApplied, unsupported, overloaded, unblocked, blocked}, findLeader, unchanged},
	{in{verifying}, on{lost, movedInQueue, rejected, unexpected}, findLeader, unchanged},
	{in{verifying}, on{ambiguous, abandoned, interrupted}, cancelAcquire, cancelling},

	// The acquire was not done only if the result of its Cancel says that it was never granted.
	{in{cancelling}, on{result}, fail, finished},
	{in{cancelling}, on{ambiguous, unexpected}, failUnknown, finished},
	{in{cancelling}, on{abandoned, interrupted}, detach, finished},
	{in{undoing}, on{result, ambiguous, unexpected, abandoned, interrupted}, complete, finished},
	{in{cancelling, undoing}, on{unblocked}, resend, unchanged},
	{in{cancelling, undoing}, on{wrongGroup}, followMove, unchanged},
	{in{cancelling, undoing}, on{notApplied, unsupported, overloaded, blocked}, findLeader, unchanged},
	{in{cancelling, undoing}, on{lost, movedInQueue, rejected}, findLeader, unchanged},

	// Queries, and changes that may be applied twice.
	{in{reading, updating, updateInDoubt}, on{result}, complete, finished},
	{in{reading, updating, updateInDoubt}, on{rejected, unsupported}, fail, finished},
	{in{reading, updating, updateInDoubt}, on{wrongGroup}, followMove, unchanged},
	{in{reading, updating, updateInDoubt}, on{notApplied, unblocked, blocked}, findLeader, unchanged},
	{in{reading}, on{lost, movedInQueue}, findLeader, unchanged},
	{in{reading}, on{overloaded, unexpected, abandoned, interrupted}, fail, finished},
	{in{reading}, on{waitOver}, readNow, unchanged},
	{in{updating, updateInDoubt}, on{lost, movedInQueue, unexpected}, findLeader, updateInDoubt},
	{in{updating, updateInDoubt}, on{interrupted}, failUnknown, finished},
	{in{updating}, on{overloaded, abandoned}, fail, finished},
	{in{updateInDoubt}, on{overloaded, abandoned}, failUnknown, finished},

	// Messages between groups are retried until their deadline.
	{in{delivering}, on{result}, complete, finished},
	{in{delivering}, on{unexpected, abandoned, interrupted}, fail, finished},
	{in{delivering}, on{unblocked}, resend, unchanged},
	{in{delivering}, on{wrongGroup}, followMove, unchanged},
	{in{delivering}, on{notApplied, unsupported, overloaded, blocked}, findLeader, unchanged},
	{in{delivering}, on{lost, movedInQueue, rejected}, findLeader, unchanged},

	// No job classifies a response like this in these states.
	{in{sending, inDoubt}, on{registered, leaseEnded, waitOver}, failUnknown, finished},
	{
		in{registering, registeringInDoubt},
		on{ambiguous, replayed, unconfirmed, leaseEnded, spansGroups, needsRegistration, waitOver},
		failUnknown, finished,
	},
	{
		in{confirming, confirmingInDoubt, verifying, cancelling, undoing},
		on{registered, spansGroups, needsRegistration, needsTransaction, waitOver}, failUnknown, finished,
	},
	{in{confirming, confirmingInDoubt}, on{ambiguous, replayed}, failUnknown, finished},
	{in{verifying}, on{unconfirmed, leaseEnded}, failUnknown, finished},
	{in{cancelling, undoing}, on{replayed, unconfirmed, leaseEnded}, failUnknown, finished},
	{in{updating, updateInDoubt, delivering}, on{waitOver}, failUnknown, finished},
	{
		in{reading, updating, updateInDoubt, delivering},
		on{ambiguous, replayed, unconfirmed, leaseEnded, registered, spansGroups, needsRegistration, needsTransaction},
		failUnknown, finished,
	},
}

// transition is the right half of a row of retryTable.
type transition struct {
	action action
	next   state
}

// transitions is retryTable, indexed by state and kind of response.
var transitions = func() (index [finished][responseKinds]transition) {
	for _, row := range retryTable {
		for _, from := range row.states {
			next := row.next
			if next == unchanged {
				next = from
			}
			for _, kind := range row.responses {
				index[from][kind] = transition{row.action, next}
			}
		}
	}
	return index
}()

// advance enters the next state and returns the action for a response. It carries out the part of the action that
// concerns the search for a leader. The rest is up to the job.
func (st *state) advance(now time.Duration, s *leaderSearch, r response) action {
	t := transitions[*st][r.kind]
	*st = t.next
	switch t.action {
	case 0:
		panic(fmt.Sprintf("routing: the retry table has no row for a response of kind %d", r.kind))
	case resend:
		s.noteResponse()
	case findLeader:
		s.noteFailure(now, r.from, r.err)
	case failOver:
		s.noteResponse()
		s.noteFailure(now, r.from, r.err)
	case followMove:
		s.noteFailure(now, r.from, lease.ErrWrongGroup)
		s.patience = s.deadline
	}
	return t.action
}
