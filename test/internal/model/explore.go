// Package model explores small models of lockd's protocols. It visits every state that a
// model can reach, in breadth-first order, and reports the first bad state with a
// shortest sequence of steps to it. The models are in packages of their own:
//
//   - twopc: two-phase commit
//   - early: a multi-lock whose Prepares precede its record
//   - moves: ranges that move between groups
//   - registration: a lease that acquires locks in another group
//   - forced: the read at home, and the forced release of such a lock
//   - sessions: requests that are sent again
//   - lanes: batches that are sent again
//   - waits: the end of a wait, and its withdrawal
//   - checkpoints: the remaining time of a lease
package model

import (
	"fmt"
	"hash/maphash"
	"reflect"
	"strings"
)

// A Model is a state machine with comparable states.
type Model[S comparable] struct {
	// StartState is the first state.
	StartState S
	// NextSteps calls emit for every possible step in s, with the state after it.
	NextSteps func(s S, emit func(Step, S))
	// CheckState describes the fault of a bad state, and returns "" for a good one. A
	// state is quiet if only chosen steps lead to other states; the system can then stay
	// in that state forever.
	CheckState func(s S, quiet bool) string
}

// A Report is the result of an exploration.
type Report struct {
	// StateCount is the number of different states that were reached.
	StateCount int
	// QuietStates is the number of quiet states among them.
	QuietStates int
	// Violation describes the fault of the first bad state. It is "" if there is none.
	Violation string
	// Trace is a shortest sequence of steps to that state, one step per line.
	Trace []string
}

// exploration is one breadth-first search. It knows states by their hashes. With a million states,
// two have the same 64-bit hash in one of thirty million runs.
type exploration[S comparable] struct {
	Model[S]
	hashSeed maphash.Seed
	parents  map[uint64]uint64 // the state from which each one was first reached; 0 for the start
}

// Explore visits every reachable state in breadth-first order. It stops at the first bad
// one.
func (m Model[S]) Explore() Report {
	x := exploration[S]{Model: m, hashSeed: maphash.MakeSeed(), parents: map[uint64]uint64{}}
	x.parents[maphash.Comparable(x.hashSeed, m.StartState)] = 0
	var report Report
	for queue := []S{m.StartState}; len(queue) > 0 && report.Violation == ""; queue = queue[1:] {
		s := queue[0]
		at, quiet := maphash.Comparable(x.hashSeed, s), true
		m.NextSteps(s, func(step Step, to S) {
			if to == s {
				return
			}
			quiet = quiet && step.Chosen
			hash := maphash.Comparable(x.hashSeed, to)
			if _, known := x.parents[hash]; !known {
				x.parents[hash] = at
				queue = append(queue, to)
			}
		})
		if quiet {
			report.QuietStates++
		}
		if report.Violation = m.CheckState(s, quiet); report.Violation != "" {
			_, report.Trace = x.traceTo(at)
		}
	}
	report.StateCount = len(x.parents)
	return report
}

// traceTo repeats the steps from the start to a visited state. It returns that state, and a
// description of the steps.
func (x *exploration[S]) traceTo(at uint64) (to S, lines []string) {
	if x.parents[at] == 0 {
		return x.StartState, nil
	}
	from, before := x.traceTo(x.parents[at])
	x.NextSteps(from, func(step Step, next S) {
		if lines == nil && maphash.Comparable(x.hashSeed, next) == at {
			to = next
			lines = append(before, fmt.Sprintf("%2d. %v\n      %v", len(before)+1, step, describeState(reflect.ValueOf(&to).Elem())))
		}
	})
	return to, lines
}

// describeState returns the names and values of all fields that are not zero. v must be
// addressable.
func describeState(v reflect.Value) string {
	if text, ok := v.Interface().(fmt.Stringer); ok {
		return text.String()
	}
	var parts []string
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			if field := v.Field(i); !field.IsZero() {
				field = reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem() // it may not be exported
				parts = append(parts, v.Type().Field(i).Name+" "+describeState(field))
			}
		}
	case reflect.Array:
		for i := range v.Len() {
			if !v.Index(i).IsZero() {
				parts = append(parts, fmt.Sprintf("%d: %s", i+1, describeState(v.Index(i))))
			}
		}
	default:
		return fmt.Sprint(v)
	}
	return "(" + strings.Join(parts, ", ") + ")"
}

// A DescentSearch searches for cycles of steps that are not chosen. During the search,
// knownToEnd is false for the states on the present path.
type DescentSearch[S comparable] struct {
	exploredModel Model[S]
	knownToEnd    map[S]bool
}

// NewDescent returns a search that has visited no states yet.
func (m Model[S]) NewDescent() DescentSearch[S] { return DescentSearch[S]{m, map[S]bool{}} }

// AlwaysEnds reports whether every sequence of steps from s ends, if no chosen steps are
// taken.
func (d DescentSearch[S]) AlwaysEnds(s S) bool {
	if done, seen := d.knownToEnd[s]; seen {
		return done
	}
	d.knownToEnd[s] = false
	all := true
	d.exploredModel.NextSteps(s, func(step Step, to S) {
		if to != s && !step.Chosen {
			all = all && d.AlwaysEnds(to)
		}
	})
	d.knownToEnd[s] = all
	return all
}
