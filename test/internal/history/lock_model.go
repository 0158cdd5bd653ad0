package history

import (
	"cmp"
	"fmt"
	"hash/maphash"
	"slices"
	"strings"

	"github.com/anishathalye/porcupine"
)

// lockState is the state of one lock in the model, with its holds in order of token. It
// is immutable.
type lockState struct {
	currentHolds []modelHold
	// lastKnownGrant is the token of the last grant. tokenFloor is the highest token that
	// a grant or a read has shown; the next token must be greater.
	lastKnownGrant, tokenFloor int64
}

type modelHold struct {
	token         int64
	lease         string
	requestedMode RequestedMode
	slots         Slots
	pool          []string
}

func (s *lockState) String() string {
	var parts []string
	for _, h := range s.currentHolds {
		text := fmt.Sprintf("%s:%d %s", h.lease, h.token, h.requestedMode.Mode)
		if h.requestedMode.Mode == ModePermit {
			text += fmt.Sprintf(" %d/%d", h.requestedMode.Permits, h.requestedMode.PermitLimit)
		}
		if len(h.slots.Numbers) > 0 {
			text += fmt.Sprint(" slots ", h.slots.Numbers)
		}
		parts = append(parts, text)
	}
	return fmt.Sprintf("held by (%s), last token %d", strings.Join(parts, ", "), s.tokenFloor)
}

func (s *lockState) isEqualTo(o *lockState) bool {
	return s.lastKnownGrant == o.lastKnownGrant && s.tokenFloor == o.tokenFloor &&
		slices.EqualFunc(s.currentHolds, o.currentHolds, func(a, b modelHold) bool { return a.token == b.token })
}

var hashSeed = maphash.MakeSeed()

func (s *lockState) hashValue() uint64 {
	h := maphash.Comparable(hashSeed, [2]int64{s.lastKnownGrant, s.tokenFloor})
	for _, held := range s.currentHolds {
		h = h*31 + maphash.Comparable(hashSeed, held.token)
	}
	return h
}

// hasRoomFor reports whether a new hold would be compatible with the current ones.
func (s *lockState) hasRoomFor(w RequestedMode) bool {
	used := w.Permits
	for _, h := range s.currentHolds {
		used += h.requestedMode.Permits
		held := h.requestedMode
		areKnown := held.Mode != "" && w.Mode != ""
		if areKnown && (held.Mode != w.Mode || w.Mode == ModeExclusive || w.Mode == ModePermit && held.PermitLimit != w.PermitLimit) {
			return false
		}
	}
	return w.Mode != ModePermit || used <= w.PermitLimit
}

// hasHold reports whether a lease holds the lock with a token. lease is "" for any, and token 0.
func (s *lockState) hasHold(lease string, token int64) bool {
	return slices.ContainsFunc(s.currentHolds, func(h modelHold) bool { return (lease == "" || h.lease == lease) && (token == 0 || h.token == token) })
}

// modelStep is an operation in the model. nextState returns the state after the step, or
// nil if the step is impossible in s.
type modelStep struct {
	text      string
	granted   *modelHold // nil unless the step is a grant
	nextState func(s *lockState) *lockState
}

// grantStep is a grant. previousToken is the token of the previous known grant, because
// grants happen in the order of their tokens.
func grantStep(hold modelHold, previousToken int64) modelStep {
	text := fmt.Sprintf("grant %s:%d %s", hold.lease, hold.token, hold.requestedMode.Mode)
	return modelStep{text: text, granted: &hold, nextState: func(s *lockState) *lockState {
		if s.lastKnownGrant != previousToken || hold.token <= s.tokenFloor || !s.hasRoomFor(hold.requestedMode) {
			return nil
		}
		if !s.hasSlotsFor(hold) {
			return nil
		}
		return &lockState{append(slices.Clip(s.currentHolds), hold), hold.token, hold.token}
	}}
}

// endStep ends several holds at the same time. If endsAllHolds is set, no other hold may
// remain.
func endStep(tokens []int64, endsAllHolds bool) modelStep {
	return modelStep{text: fmt.Sprint("end ", tokens), nextState: func(s *lockState) *lockState {
		left := slices.DeleteFunc(slices.Clone(s.currentHolds), func(h modelHold) bool { return slices.Contains(tokens, h.token) })
		if len(left) != len(s.currentHolds)-len(tokens) || endsAllHolds && len(left) > 0 {
			return nil
		}
		return &lockState{left, s.lastKnownGrant, s.tokenFloor}
	}}
}

// factStep is an answer that is possible only in some states.
func factStep(text string, isTrue func(s *lockState) bool) modelStep {
	return modelStep{text: text, nextState: func(s *lockState) *lockState {
		if !isTrue(s) {
			return nil
		}
		return s
	}}
}

// holdExists is shown by an answer that a token is valid.
func holdExists(token int64) modelStep {
	return factStep(fmt.Sprint("holds ", token), func(s *lockState) bool { return s.hasHold("", token) })
}

// leaseHoldsNothing is an answer that a lease does not hold the lock, or not with this
// token. lease is "" for any, and token 0.
func leaseHoldsNothing(lease string, token int64) modelStep {
	return factStep(fmt.Sprintf("%s does not hold %d", lease, token), func(s *lockState) bool { return !s.hasHold(lease, token) })
}

// refusalStep is an acquire without a wait that was refused because of the holders alone, so
// the current holds must explain the refusal. A hold of the same lease does not: the lease would
// get its token again.
func refusalStep(lease string, requested RequestedMode) modelStep {
	return factStep(fmt.Sprintf("refuse %s %s", lease, requested.Mode), func(s *lockState) bool {
		isVague := slices.ContainsFunc(s.currentHolds, func(h modelHold) bool { return h.requestedMode.Mode == "" })
		holdsIt := slices.ContainsFunc(s.currentHolds, func(h modelHold) bool { return lease != "" && h.lease == lease && h.requestedMode == requested })
		return (isVague || !s.hasRoomFor(requested)) && !holdsIt
	})
}

// readStep is an answer with all holders. lastToken may be greater than the last grant,
// because a lock that was forgotten can return with a greater one, but never smaller.
// It is 0 if the answer has none.
func readStep(holders []Holder, lastToken int64) modelStep {
	holders = slices.SortedFunc(slices.Values(holders), func(a, b Holder) int { return cmp.Compare(a.Token, b.Token) })
	return modelStep{text: fmt.Sprintf("read %v last %d", holders, lastToken), nextState: func(s *lockState) *lockState {
		same := slices.EqualFunc(holders, s.currentHolds, func(h Holder, held modelHold) bool {
			return h.Token == held.token && h.Lease == held.lease && (held.requestedMode.Mode == "" ||
				h.Mode == held.requestedMode.Mode && (h.Mode != ModePermit || h.Permits == held.requestedMode.Permits))
		})
		if !same || (lastToken != 0 && lastToken < s.tokenFloor) {
			return nil
		}
		return &lockState{s.currentHolds, s.lastKnownGrant, max(s.tokenFloor, lastToken)}
	}}
}

// lockModel is the model of one lock for porcupine.
var lockModel = porcupine.Model{
	Init: func() any { return &lockState{} },
	Step: func(state, input, _ any) (bool, any) {
		next := input.(modelStep).nextState(state.(*lockState))
		return next != nil, next
	},
	Equal:             func(a, b any) bool { return a.(*lockState).isEqualTo(b.(*lockState)) },
	Hash:              func(state any) uint64 { return state.(*lockState).hashValue() },
	DescribeOperation: func(input, _ any) string { return input.(modelStep).text },
	DescribeState:     func(state any) string { return state.(*lockState).String() },
	DescribeOperationMetadata: func(metadata any) string {
		var lines []string
		for _, op := range metadata.([]Operation) {
			lines = append(lines, op.String())
		}
		return strings.Join(lines, "\n")
	},
}
