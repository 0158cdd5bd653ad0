package history

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// Counts counts events of a run by their names, so that tests can assert that the run was not
// trivial.
type Counts map[string]int

// Add adds the counts of another run.
func (c Counts) Add(o Counts) {
	for name, n := range o {
		c[name] += n
	}
}

// CheckLocks checks each lock by itself. The error is a *Violation, or wraps ErrUndecided
// if the search took longer than timeout. covered counts the facts that the check used.
func CheckLocks(ops []Operation, timeout time.Duration) (covered Counts, undecided error) {
	deadline := time.Now().Add(timeout)
	b := newIndexedHistory(ops)
	if err := cmp.Or(b.checkLeases(), b.checkLongLeases(), b.checkKeys(), b.checkAlternatives()); err != nil {
		return b.covered, err
	}
	for _, name := range b.sortedLocks() {
		f, err := newLockHistory(b, name.Namespace, name.Lock)
		if err != nil {
			return b.covered, err
		}
		if err := searchOrder(f.modelSteps, name, deadline); errors.Is(err, ErrUndecided) {
			undecided = err
		} else if err != nil {
			return b.covered, err
		}
	}
	return b.covered, undecided
}

// searchOrder searches for an order of the steps that explains all answers.
func searchOrder(steps []porcupine.Operation, name HoldRef, deadline time.Time) error {
	switch porcupine.CheckOperationsTimeout(lockModel, steps, max(time.Until(deadline), time.Nanosecond)) {
	case porcupine.Illegal:
		return explainFailure(steps, name)
	case porcupine.Unknown:
		return fmt.Errorf("%s/%s, %d operations: %w", name.Namespace, name.Lock, len(steps), ErrUndecided)
	}
	return nil
}

// VisualizeFile writes porcupine's HTML page about one lock. It shows the possible time of
// each operation, and the longest orders that explain the answers.
func VisualizeFile(path string, ops []Operation, namespace, lock string) error {
	b := newIndexedHistory(ops)
	f, err := newLockHistory(b, namespace, lock)
	if err != nil {
		return fmt.Errorf("the violation was found without a search: %w", err)
	}
	_, info := porcupine.CheckOperationsVerbose(lockModel, f.modelSteps, visualizeLimit)
	return porcupine.VisualizePath(lockModel, info, path)
}

// visualizeLimit limits the search for the page. The page shows the results up to this
// time.
const visualizeLimit = 10 * time.Second

// checkKeys finds requests that were granted twice with one idempotency key (R8).
func (b *indexedHistory) checkKeys() error {
	granted := map[keyedRequest]Operation{}
	for _, op := range b.operations {
		if op.IdempotencyKey == "" || op.Kind != KindAcquire || op.Outcome != OutcomeGranted {
			continue
		}
		first, again := granted[keyedRequestOf(op)]
		if again && first.Token != op.Token && !b.wasKeyForgotten(first, op) {
			return &Violation{Namespace: op.Namespace, Lock: op.Lock, Rule: "R8",
				Description: "one request was granted twice", Operations: []Operation{first, op}}
		}
		granted[keyedRequestOf(op)] = op
	}
	return nil
}

// wasKeyForgotten reports whether the key of a granted acquire was lost before its retry returned.
func (b *indexedHistory) wasKeyForgotten(first, retry Operation) bool {
	return first.IsOneShot && slices.ContainsFunc(b.leaseLifetime(first.Lease).operations, func(op Operation) bool {
		return op.ForgetsKey && op.CalledAt <= retry.ReturnedAt
	})
}

// explainFailure returns a Violation with the first operations that the longest possible
// order leaves out.
func explainFailure(steps []porcupine.Operation, name HoldRef) error {
	_, info := porcupine.CheckOperationsVerbose(lockModel, steps, 0)
	longest := slices.MaxFunc(append(info.PartialLinearizations()[0], nil), func(a, b []int) int { return cmp.Compare(len(a), len(b)) })
	state := lockModel.Init()
	for _, i := range longest {
		_, state = lockModel.Step(state, steps[i].Input, nil)
	}
	var left []porcupine.Operation
	for i, o := range steps {
		if !slices.Contains(longest, i) {
			left = append(left, o)
		}
	}
	slices.SortFunc(left, func(a, b porcupine.Operation) int { return cmp.Compare(a.Return, b.Return) })
	v := &Violation{Namespace: name.Namespace, Lock: name.Lock, Rule: "S6"}
	if hold := left[0].Input.(modelStep).granted; hold != nil && !state.(*lockState).hasRoomFor(hold.requestedMode) {
		v.Rule = "S1"
	} else if hold != nil && !state.(*lockState).hasSlotsFor(*hold) {
		v.Rule = "R32"
	} else if hold != nil {
		v.Rule = "S2"
	}
	v.Description = fmt.Sprintf("no order of the operations explains the answers: after %d of %d the lock is %s, and these operations do not fit",
		len(longest), len(steps), state)
	for _, o := range left {
		if o.Call > left[0].Return || len(v.Operations) >= maxShownOperations {
			break
		}
		v.Operations = append(v.Operations, o.Metadata.([]Operation)...)
	}
	return v
}

// maxShownOperations limits the operations in a Violation that the search has found.
const maxShownOperations = 10
