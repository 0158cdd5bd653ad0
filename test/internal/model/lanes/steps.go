package lanes

import (
	"fmt"

	"lockd/test/internal/model"
)

// Explore visits all states of the model without a rule, or with all rules if without is "".
func Explore(without Rule) model.Report {
	arrivals := allArrivals()
	return model.Model[state]{CheckState: checkState, NextSteps: func(s state, emit func(model.Step, state)) {
		x := stepper{model.NewStepper(s, emit), without}
		x.clientSteps()
		for _, a := range arrivals {
			x.arrivalSteps(a)
		}
		x.moveSteps()
		x.timeSteps()
	}}.Explore()
}

type stepper struct {
	model.Stepper[state]
	without Rule
}

type describedArrival struct {
	arrival
	lost, received model.Step
}

func allArrivals() (all []describedArrival) {
	for sequence := uint8(1); sequence <= batchCount; sequence++ {
		for position, name := range [...]string{acquire: "acquire", release: "release"} {
			for g := range uint8(2) {
				for _, c := range circumstances {
					text := fmt.Sprintf("the %s of batch %d reaches %c, %s", name, sequence, 'A'+g, c.text)
					all = append(all, describedArrival{
						arrival{sequence, uint8(position), g, c},
						model.Chosen(text + "; the response is lost"),
						model.Chosen(text + "; the client gets the response"),
					})
				}
			}
		}
	}
	return all
}

func (s *state) currentBatch() *batch { return &s.batches[s.sequence-1] }

// isOpen reports whether the client waits for a final result of an operation.
func (s *state) isOpen(position uint8) bool {
	return s.sequence > 0 && s.currentBatch().operations[position].told == none
}

func (x *stepper) clientSteps() {
	from := &x.From
	isOpen := from.isOpen(acquire) || from.isOpen(release)
	x.Step(!isOpen && from.sequence < batchCount, model.Chosen("the client sends its next batch"), func(s *state) {
		s.sequence++
		s.currentBatch().flightLeft = flightMinutes
	})
	// Within the first minute, another send adds nothing to the copies that are in flight.
	x.Step(isOpen && x.without == Abandons, model.Chosen("the client sends its batch again"), func(s *state) {
		s.currentBatch().flightLeft = flightMinutes
	})
	trustsRefusal := from.isOpen(release) && x.without == WholeIsNoEnd
	x.Step(trustsRefusal, model.Chosen("a node refuses the request"), func(s *state) {
		s.currentBatch().operations[release].told = refused
	})
	for i, b := range from.batches {
		x.Step(b.operations[acquire].isHeld, model.Step{Text: "the grant of batch {n} ends", Token: uint8(i + 1)},
			func(s *state) { s.batches[i].operations[acquire].isHeld = false })
	}
}

func (x *stepper) arrivalSteps(a describedArrival) {
	from := &x.From
	if from.batches[a.sequence-1].flightLeft == 0 {
		return
	}
	x.Step(true, a.lost, func(s *state) { s.apply(a.arrival, x.without) })
	x.Step(a.sequence == from.sequence && from.isOpen(a.position), a.received, func(s *state) {
		s.receive(a.arrival, s.apply(a.arrival, x.without), x.without)
	})
}

// receive gives a response to the client.
func (s *state) receive(a arrival, response outcome, without Rule) {
	op := s.operation(a)
	switch {
	case response == wrongGroup && s.owners[a.position] == a.group:
		s.wrongResponse = neverFinishes
	case response == wrongGroup:
	case response == none && without == AwaitsFinal && op.effects == 0:
		// The client has had a response to each of its sends, but a proxy has made a copy of its own.
		s.takeEffect(a)
		op.told = done
	case response == done && a.position == acquire && op.effects > 0 && !op.isHeld:
		s.wrongResponse = falseHolder
	default:
		op.told = response
	}
}

func (x *stepper) moveSteps() {
	from := &x.From
	mayFreeze := from.moveCount < maxMoves && from.owners[acquire] != frozen && from.owners[release] != frozen
	for namespace, owner := range from.owners {
		freeze := [...]string{"{G} freezes the namespace of the acquires", "{G} freezes the namespace of the releases"}
		x.Step(mayFreeze, model.Step{Text: freeze[namespace], At: owner, Chosen: true}, func(s *state) {
			s.moveCount++
			s.owners[namespace], s.target = frozen, 1-owner
			if x.without != MoveCopies {
				s.exported = s.groups[owner].record
				s.exported.age = 0
			}
			if x.without == SourceKeeps {
				s.groups[owner] = group{}
			}
		})
		x.Step(owner == frozen, model.Step{Text: "{G} activates the namespace", At: from.target}, func(s *state) {
			s.groups[s.target].merge(s.exported, x.without)
			s.owners[namespace], s.target, s.exported = s.target, 0, record{}
		})
	}
}

func (x *stepper) timeSteps() {
	x.Step(true, model.Step{Text: "a minute begins"}, func(s *state) {
		for i := range s.batches {
			if b := &s.batches[i]; b.flightLeft > 0 && x.without != BoundsFlight {
				b.flightLeft--
			}
		}
		for i := range s.groups {
			if r := &s.groups[i].record; r.sequence > 0 {
				r.age = min(r.age+1, recordMinutes)
			}
		}
	})
	for i, g := range x.From.groups {
		isDue := g.record.age == recordMinutes || g.record.age > 0 && x.without == KeepsTwoMinutes
		x.Step(isDue, model.Step{Text: "the leader of {G} proposes the expiry", At: uint8(i)}, func(s *state) {
			s.groups[i].isExpiryProposed = true
		})
		x.Step(g.isExpiryProposed, model.Step{Text: "{G} applies the expiry", At: uint8(i)}, func(s *state) {
			s.groups[i] = group{}
		})
	}
}
