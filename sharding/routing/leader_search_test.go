package routing

import (
	"testing"
	"time"

	"lockd/consensus"
	"lockd/sharding/shardpb"
)

// A request that was sent to a dead leader by an old hint must find the new leader.
func TestStaleLeaderHintIsReplaced(t *testing.T) {
	core := NewRequests(Config{Self: 4, Now: func() time.Duration { return 0 }})
	core.AdoptedTopology.Publish(&Topology{DataGroups: []*shardpb.Group{{Group: 1, Replicas: []uint64{1, 2, 3}}}})
	r := RemoteGroup{requests: core, id: 1}
	s := leaderSearch{requests: core, group: 1, deadline: time.Minute, patience: time.Minute}
	asked := map[consensus.NodeID]int{}
	for now := time.Duration(0); now < 30*time.Second; now += 5 * time.Millisecond {
		tg, _, err := s.nextTarget(now, r.Status())
		if err != nil {
			t.Fatal(err)
		}
		if tg.Node == 0 {
			continue
		}
		asked[tg.Node]++
		if tg.Node == 2 { // died, and is silent
			s.noteFailure(now, tg, consensus.ErrUnreachable)
			continue
		}
		if now > 5*time.Second && tg.Node == 3 {
			return
		}
		if now <= 5*time.Second { // 2 leads, as 1 and 3 think
			s.noteFailure(now, tg, &consensus.NotLeaderError{Leader: 2, Term: 7})
			continue
		}
		s.noteFailure(now, tg, &consensus.NotLeaderError{Leader: 3, Term: 8})
	}
	t.Errorf("30 s later the request has not reached the leader, node 3: asked %v", asked)
}

// A node that reaches no other node guesses the leader of a remote group again and again,
// but with pauses.
func TestWrongLeaderGuessesAreFollowedByAPause(t *testing.T) {
	core := NewRequests(Config{Self: 4, Now: func() time.Duration { return 0 }})
	core.AdoptedTopology.Publish(&Topology{DataGroups: []*shardpb.Group{{Group: 1, Replicas: []uint64{1, 2, 3}}}})
	r := RemoteGroup{requests: core, id: 1}
	s := leaderSearch{requests: core, group: 1, deadline: time.Minute}
	guesses := map[consensus.NodeID]int{}
	for now := time.Duration(0); now < 2*RetryPause; now += RetryPause {
		for range 100 {
			target, again, err := s.nextTarget(now, r.Status())
			if err != nil {
				t.Fatal(err)
			}
			if target.Node == 0 {
				if again != now+RetryPause {
					t.Errorf("at %s it wants to wake up at %s", now, again)
				}
				break
			}
			guesses[target.Node]++
			s.noteFailure(now, target, consensus.ErrUnreachable)
		}
	}
	if len(guesses) != 3 || guesses[1]+guesses[2]+guesses[3] != 2*maxGuesses {
		t.Errorf("in two rounds it asked %v", guesses)
	}
}

func TestReplacementIsNoMember(t *testing.T) {
	if IsMember(here, consensus.ReplicaStatus{Voters: []consensus.NodeID{here, there}, IsReplacement: true}) {
		t.Error("requests would be routed by a replica that no leader knows")
	}
}
