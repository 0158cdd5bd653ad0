package lease

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"lockd/lease/leasepb"
)

// successorText is what a script prints of a SUPERSEDED result.
func (s *script) successorText(r *leasepb.Result) string {
	if r.SupersededBy == nil {
		return ""
	}
	text := fmt.Sprintf(" by=%s:%q", s.names[IDFromBytes(r.SupersededBy.Lease)], r.SupersededBy.Owner)
	if r.SupersededBy.Rank != 0 {
		text += fmt.Sprintf(" rank=%d", r.SupersededBy.Rank)
	}
	return text
}

// execute applies a line of a script, and checks the state.
func (s *script) execute(line string) Outcome {
	s.index++
	o := s.applied(s.index, s.build(parseCall(s.t, line)))
	if err := s.state.Check(); err != nil {
		s.t.Fatalf("after %q: %v", line, err)
	}
	return o
}

func (s *script) queueOf(namespace, lock string) (names []string) {
	for _, w := range s.state.Lock(namespace, lock).Queue {
		names = append(names, s.names[IDFromBytes(w.Lease)])
	}
	return names
}

// The queue of a lock is a slice or a tree, depending on its length.
func TestR33SuccessorTakesThePlaceInAnyQueue(t *testing.T) {
	for _, length := range []int{1, 3, maxSliceEntries, maxSliceEntries + 1, maxSliceEntries + 9} {
		for _, place := range []int{0, length / 2, length - 1} {
			s := newScript(t)
			s.execute("acquire jobs/x h oneshot")
			for i := range length {
				line := fmt.Sprintf("acquire jobs/x w%d oneshot wait=9s attempt=1/%d", i, i+1)
				if i == place {
					line += " supersede"
				}
				s.execute(line)
			}
			want := s.queueOf("jobs", "x")
			want[place] = "new"
			before := s.state.Snapshot()
			s.execute("acquire jobs/x new oneshot supersede wait=9s attempt=2/1")
			if got := s.queueOf("jobs", "x"); !slices.Equal(got, want) {
				t.Errorf("place %d of %d: the queue is %v, want %v", place, length, got, want)
			}
			if s.state.scratch.touchedRecords > 9 {
				t.Errorf("place %d of %d: touched %d records", place, length, s.state.scratch.touchedRecords)
			}
			if s.state = decodedSnapshot(t, before); s.queueOf("jobs", "x")[place] == "new" {
				t.Errorf("place %d of %d: an earlier snapshot has changed", place, length)
			}
		}
	}
}

func decodedSnapshot(t *testing.T, snapshot *Snapshot) *State {
	var encoded bytes.Buffer
	if err := snapshot.Encode(&encoded); err != nil {
		t.Fatal(err)
	}
	s, err := DecodeSnapshot(&encoded)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestR33OlderFormatRefusesSupersede(t *testing.T) {
	s := newScript(t)
	s.state.format = uint64(oldNoSupersede)
	if r := s.execute("acquire jobs/x a oneshot supersede").Result; r.Code != leasepb.Code_INVALID {
		t.Errorf("got %v", r)
	}
}

// deploy is a client that sends one superseding acquire again and again.
type deploy struct {
	name       string
	isNumbered bool
	sends      int
	age        int // the order of first sends
	successor  *SupersededError
}

func (d *deploy) nextSend() string {
	d.sends++
	line := fmt.Sprintf("acquire jobs/x %s-%d oneshot supersede wait=9s owner=%s", d.name, d.sends, d.name)
	if d.isNumbered {
		return fmt.Sprintf("%s numbered attempt=%d/1 try=%d", line, d.age, d.sends)
	}
	return fmt.Sprintf("%s attempt=%d/%d key=%s", line, d.age, d.sends, d.name)
}

// R33: in any order of retries, ended waits, releases and snapshots, a request is superseded only by a younger one,
// always by the same, and is never queued or granted afterwards.
func TestR33OnlyYoungerRequestsSupersede(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		s := newScript(t)
		var deploys []*deploy // by age, from 1
		note := func(d *deploy, r *leasepb.Result) {
			by, isSuperseded := errors.AsType[*SupersededError](ResultError(r))
			switch {
			case d.successor != nil && (!isSuperseded || *by != *d.successor):
				rt.Fatalf("%s was superseded by %v, and now gets %v", d.name, d.successor, r)
			case !isSuperseded:
			case !slices.ContainsFunc(deploys[d.age:], func(younger *deploy) bool { return younger.name == by.Owner }):
				rt.Fatalf("%s is superseded by %s", d.name, by.Owner)
			default:
				d.successor = by
			}
		}
		execute := func(line string) *leasepb.Result {
			o := s.execute(line)
			rt.Logf("%s: %s", line, s.result(o.Result))
			for _, a := range o.AttemptResults {
				note(deploys[a.Attempt.Boot-1], a.Result())
			}
			if queue := s.queueOf("jobs", "x"); len(queue) > 1 {
				rt.Fatalf("%v wait together", queue)
			}
			return o.Result
		}
		rt.Repeat(map[string]func(*rapid.T){
			"new": func(rt *rapid.T) {
				age := len(deploys) + 1
				d := &deploy{name: fmt.Sprint("d", age), age: age, isNumbered: rapid.Bool().Draw(rt, "numbered")}
				deploys = append(deploys, d)
				if r := execute(d.nextSend()); ResultError(r) != nil {
					rt.Fatalf("the youngest request is refused: %v", r)
				}
			},
			"retry": func(rt *rapid.T) {
				if len(deploys) > 0 {
					d := deploys[len(deploys)-1-rapid.IntRange(0, len(deploys)-1).Draw(rt, "younger")]
					note(d, execute(d.nextSend()))
				}
			},
			"end the waits": func(rt *rapid.T) {
				reason := rapid.SampledFrom([]string{"wait", "client", "node"}).Draw(rt, "reason")
				for _, w := range slices.Collect(s.state.WaitingAttempts) {
					execute(fmt.Sprintf("cancel jobs/x %s attempt=%d/%d try=%d reason=%s",
						s.names[w.Lease], w.Attempt.Boot, w.Attempt.Number, w.SendCount, reason))
				}
			},
			"release":  func(*rapid.T) { execute("force jobs/x delay=0s") },
			"snapshot": func(*rapid.T) { s.snapshot() },
		})
	})
}
