package sim

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
	"lockd/test/internal/history"
)

// A fault of a leader between two steps must not leave a move unfinished: the leader of
// the system group, of the old group or of the new group is killed, paused, cut off or
// loses its leadership. Afterwards all changes must end, and no group may keep a part of
// the move (R1, R23).
func TestEveryStepOfAMove(t *testing.T) {
	runs := uint64(0)
	for _, step := range moveSteps {
		for _, a := range stepFaults {
			for _, of := range moveFaultTargets {
				if runs++; runs%uint64(*strikesFlag) != 0 {
					continue
				}
				t.Run(fmt.Sprintf("%s of the %s at %s", a.name, of, step), func(t *testing.T) {
					a.stepName, a.faultTarget, a.needsUsedNamespace = step, of, true
					hitStep(t, Config{Seed: 100 * runs, GroupCount: 2}, a, func(s *Sim) {
						s.changeGroupsOnce()
						s.scheduleAfter(time.Second, s.changeGroupsOnce)
					})
				})
			}
		}
	}
}

// In a cluster without faults, moves must not disturb clients: every request gets a
// certain answer, no lease ends late, decisions arrive in time, and all changes are
// carried out.
func TestChangesInAHealthyCluster(t *testing.T) {
	total := make(history.Counts)
	for seed := range seedCount(10) {
		r, err := simulate(t, Config{Seed: 200 + seed, FaultDuration: 30 * time.Second, WithoutFaults: true, changesGroups: true})
		if err != nil {
			report(t, r, err)
			continue
		}
		total.Add(r.EventCounts)
		if n := r.EventCounts["unanswered"]; n > 0 {
			t.Errorf("seed %d: %d requests got no answer", seed, n)
		}
		if n := r.EventCounts["moves cancelled"] - r.EventCounts["moves thawed"]; n > 0 {
			t.Errorf("seed %d: %d moves were cancelled and froze nothing", seed, n)
		}
	}
	counters := []string{"changes: CHANGE_DONE"}
	if seedDivisor == 1 {
		counters = append(counters,
			"moved: locks", "moved: queue entries", "grants that reached other groups", "nodes that joined", "nodes that retired")
	}
	for _, counter := range counters {
		if total[counter] == 0 {
			t.Errorf("no run had: %s", counter)
		}
	}
}

// The reference model must notice a hash with two owners or none, and a move that adds or
// loses a holder or a waiting lease.
func TestReferenceModelReportsWrongMoves(t *testing.T) {
	half := uint64(1) << 63
	own := func(first, last uint64) *leasepb.Command {
		return &leasepb.Command{Format: lease.Format, Op: &leasepb.Command_ClaimInitialRanges{ClaimInitialRanges: &leasepb.ClaimInitialRanges{Ranges: []*leasepb.HashRange{{First: first, Last: last}}}}}
	}
	all := &leasepb.Move{Number: 1, Ranges: []*leasepb.HashRange{{First: 0, Last: ^uint64(0)}}}
	for name, do := range map[string]func(*Sim){
		"two owners of a range": func(s *Sim) {
			s.reference.groupRecord(1).fullState.Apply(1, 1, own(0, half))
			s.reference.groupRecord(2).fullState.Apply(1, 1, own(half, ^uint64(0)))
			s.reference.checkHashOwnership()
		},
		"a range without an owner": func(s *Sim) {
			s.reference.groupRecord(1).fullState.Apply(1, 1, own(0, half-1))
			s.reference.groupRecord(2).fullState.Apply(1, 1, own(half+1, ^uint64(0)))
			s.reference.checkHashOwnership()
		},
		"the last range without an owner": func(s *Sim) {
			s.reference.groupRecord(1).fullState.Apply(1, 1, own(0, half))
			s.reference.checkHashOwnership()
		},
		"a move loses a holder": func(s *Sim) {
			grantAll(s.reference.groupRecord(1))
			s.reference.lockHistories[lockName{"jobs", "a"}] = &lockHistory{holders: map[lease.ID]*lockHolder{{1}: {mode: leasepb.Mode_MODE_EXCLUSIVE}}}
			s.reference.checkMovedLocks(&leasepb.Command{Op: &leasepb.Command_Thaw{Thaw: &leasepb.Thaw{Move: all}}})
		},
		"a move loses a queue entry": func(s *Sim) {
			grantAll(s.reference.groupRecord(1))
			s.reference.lockHistories[lockName{"jobs", "a"}] = &lockHistory{queue: []queueEntry{{lease: lease.ID{1}}}}
			s.reference.checkMovedLocks(&leasepb.Command{Op: &leasepb.Command_Thaw{Thaw: &leasepb.Thaw{Move: all}}})
		},
		"a step of an unknown move": func(s *Sim) {
			r := s.reference.groupRecord(1)
			s.reference.applyNewEntry(r, consensus.Entry{Index: 1, Term: 1, Data: marshal(t, own(0, ^uint64(0)))})
			s.reference.applyNewEntry(r, consensus.Entry{Index: 2, Term: 1, Data: marshal(t, &leasepb.Command{Op: &leasepb.Command_Freeze{Freeze: &leasepb.Freeze{Move: all}}})})
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSimulation(Config{})
			s.reference = newReferenceModel(s)
			s.reference.topology = &routing.Topology{DataGroups: []*shardpb.Group{{Group: 1}, {Group: 2}}}
			if do(s); s.violation == nil {
				t.Error("the reference model reported no violation")
			}
		})
	}
}

func marshal(t *testing.T, cmd *leasepb.Command) []byte {
	t.Helper()
	data, err := proto.Marshal(cmd)
	if err != nil {
		t.Fatal(err)
	}
	return data
}
