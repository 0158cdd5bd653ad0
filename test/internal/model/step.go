package model

import (
	"fmt"
	"strings"
)

// A Step describes one step. In its text, {T} stands for the transaction, {P} for the
// participant and {n} for the token. {G} stands for the same place as {P}, but is shown
// as a group. In package moves, {L} and {X} stand for a lease and its lock.
type Step struct {
	Text        string
	Transaction uint8
	At          uint8
	Token       uint8
	// Chosen marks steps of clients and failures, which may never happen. All other steps
	// happen sooner or later, as long as they change the state.
	Chosen bool
}

// String returns the text with the names filled in.
func (s Step) String() string {
	letter := func(names string) string {
		if int(s.Transaction) >= len(names) {
			return fmt.Sprint(names[:1], s.Transaction+1)
		}
		return names[s.Transaction : s.Transaction+1]
	}
	return strings.NewReplacer(
		"{T}", fmt.Sprint("T", s.Transaction+1),
		"{P}", fmt.Sprint("P", s.At+1),
		"{G}", string(rune('A'+s.At)),
		"{n}", fmt.Sprint(s.Token),
		"{L}", letter("LK"),
		"{X}", letter("YX"),
	).Replace(s.Text)
}

// Chosen returns a step that may never happen.
func Chosen(text string) Step { return Step{Text: text, Chosen: true} }

// A Stepper emits the steps that are possible in one state.
type Stepper[S any] struct {
	From S
	emit func(Step, S)
}

// NewStepper returns a Stepper for the arguments of Model.NextSteps.
func NewStepper[S any](from S, emit func(Step, S)) Stepper[S] { return Stepper[S]{from, emit} }

// Step emits a step if it is possible. change turns a copy of From into the state after the step.
func (x *Stepper[S]) Step(isPossible bool, step Step, change func(*S)) {
	if isPossible {
		next := x.From
		change(&next)
		x.emit(step, next)
	}
}
