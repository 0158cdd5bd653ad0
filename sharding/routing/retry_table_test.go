package routing

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"lockd/api"
	"lockd/consensus"
	"lockd/consensus/transport"
	"lockd/lease"
)

var stateNames = [finished]string{
	sending: "sending", inDoubt: "inDoubt",
	registering: "registering", registeringInDoubt: "registeringInDoubt", confirming: "confirming",
	confirmingInDoubt: "confirmingInDoubt", undoing: "undoing",
	verifying: "verifying", cancelling: "cancelling", reading: "reading", updating: "updating",
	updateInDoubt: "updateInDoubt", delivering: "delivering",
}

var kindNames = [responseKinds]string{
	result: "result", ambiguous: "ambiguous", replayed: "replayed", rejected: "rejected", notApplied: "notApplied",
	unsupported: "unsupported", overloaded: "overloaded", wrongGroup: "wrongGroup", spansGroups: "spansGroups",
	unblocked: "unblocked", blocked: "blocked", needsTransaction: "needsTransaction", lost: "lost",
	movedInQueue: "movedInQueue", unexpected: "unexpected", abandoned: "abandoned", interrupted: "interrupted",
	waitOver: "waitOver", unconfirmed: "unconfirmed", leaseEnded: "leaseEnded", registered: "registered",
	needsRegistration: "needsRegistration",
}

// forEachCombination calls f with each state and kind of response, whether or not the table has a row for them.
func forEachCombination(f func(name string, from state, kind responseKind)) {
	for from := sending; from < finished; from++ {
		for kind := range responseKinds {
			f(fmt.Sprintf("%s (%d) on %s (%d)", stateNames[from], from, kindNames[kind], kind), from, kind)
		}
	}
}

func TestRetryTableHasOneRowForEachCombination(t *testing.T) {
	forEachCombination(func(name string, from state, kind responseKind) {
		rows := 0
		for _, row := range retryTable {
			if slices.Contains(row.states, from) && slices.Contains(row.responses, kind) {
				rows++
			}
		}
		if rows != 1 {
			t.Errorf("%s has %d rows", name, rows)
		}
	})
}

// Each row leads to the next state, and to the retry that its action describes.
func TestEveryRowOfTheRetryTable(t *testing.T) {
	const now = time.Minute
	leader := consensus.ReplicaStatus{Leader: there, Term: 2}
	forEachCombination(func(name string, from state, kind responseKind) {
		// The search for a leader has used up its time.
		s := &leaderSearch{requests: routingCore(nil), deadline: time.Hour, isSearching: true}
		st, r := from, response{kind: kind, from: s.knownLeader(leader), err: ErrNoResponse}
		a := st.advance(now, s, r)
		if isLast := a >= complete; isLast != (st == finished) {
			t.Errorf("%s: action %d leads to state %d", name, a, st)
		}
		target, _, err := s.nextTarget(now, leader)
		switch a {
		case resend:
			if target != r.from {
				t.Errorf("%s: not sent again immediately", name)
			}
		case findLeader:
			if err == nil {
				t.Errorf("%s: the search outlives its time", name)
			}
		case failOver, followMove:
			if target.Node != 0 || err != nil {
				t.Errorf("%s: no pause before the retry: %v, %v", name, target, err)
			}
			if _, _, err := s.nextTarget(2*now, consensus.ReplicaStatus{}); (err == nil) != (a == followMove) {
				t.Errorf("%s: a minute later, the search ends with %v", name, err)
			}
		}
		want := map[action]error{
			fail: ErrNoResponse, failUnknown: api.ErrOutcomeUnknown, detach: api.ErrOutcomeUnknown,
		}[a]
		if r.errorFor(a) != want {
			t.Errorf("%s: the error is %v, want %v", name, r.errorFor(a), want)
		}
		if r.isAbandonment() && st != finished && a != cancelAcquire {
			t.Errorf("%s: the request continues after its end", name)
		}
	})
}

// R20, R27: no sequence of responses leads from a send that may have had an effect to "not done", or lets the group
// forget the outcome. The test tracks the doubt itself, and does not rely on the meaning of the states.
func TestR20NoPathFromALostResponseToNotDone(t *testing.T) {
	type position struct {
		state     state
		isLost    bool // a send may have had an effect, or may still arrive
		isGranted bool // a send has certainly had an effect
	}
	seen := make(map[position]bool)
	var visit func(at position, path string)
	visit = func(at position, path string) {
		if at.state == finished || seen[at] {
			return
		}
		seen[at] = true
		for kind := range responseKinds {
			row, path, next := transitions[at.state][kind], path+" "+kindNames[kind], at
			if !slices.Contains(in{registering, registeringInDoubt, confirming, confirmingInDoubt}, at.state) {
				next.isLost = at.isLost || slices.Contains(on{lost, movedInQueue, unexpected, interrupted}, kind)
				next.isGranted = at.isGranted || kind == replayed || kind == unconfirmed
			}
			// The group itself says that the acquire was never granted, or that the change is impossible.
			isRefusal := at.state == cancelling && kind == result || kind == rejected || kind == unsupported
			switch {
			case row.action == fail && (next.isLost || next.isGranted) && !isRefusal:
				t.Errorf("%s: reported as not done", path)
			case row.action == acknowledge && (next.isLost || kind == unconfirmed):
				t.Errorf("%s: the group may forget the outcome", path)
			case row.action == complete && next.isLost && kind == ambiguous && at.state != undoing:
				t.Errorf("%s: the refusal is returned", path)
			}
			next.state = row.next
			visit(next, path)
		}
	}
	for _, first := range []state{sending, updating} {
		visit(position{state: first}, stateNames[first]+":")
	}
}

func TestKindsOfErrors(t *testing.T) {
	for err, want := range map[error]responseKind{
		&consensus.NotLeaderError{}: notApplied, consensus.ErrUnreachable: notApplied, consensus.ErrStopped: notApplied,
		consensus.ErrNoGroup: notApplied, ErrExpiring: notApplied, ErrMalformed: unsupported,
		consensus.ErrOverloaded: overloaded, transport.ErrOverloaded: overloaded, lease.ErrWrongGroup: wrongGroup,
		ErrSettled: unblocked, ErrReserved: blocked, lease.ErrLeaseNotFound: rejected, ErrBackupBusy: rejected,
		ErrNamespaceMoving: movedInQueue, ErrLeaderChanged: lost, consensus.ErrLinkLost: lost,
		consensus.ErrOutcomeUnknown: lost, errors.New("an error of a later version"): lost,
	} {
		if got := newResponse(Target{}, nil, err).kind; got != want {
			t.Errorf("%v is %s, want %s", err, kindNames[got], kindNames[want])
		}
	}
}
