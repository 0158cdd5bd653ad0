package systemgroup

import (
	"bytes"
	"path/filepath"
	"testing"

	"lockd/consensus"
	"lockd/internal/testing/recording"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// Each rule holds in the last format that had it, and not in the next one.
func TestOldRulesEndWithTheirFormat(t *testing.T) {
	for _, c := range []struct {
		rule       string
		lastFormat uint64
		isFollowed func(s *StateMachine) bool
	}{
		{"oldLastStoreWins", 1, func(s *StateMachine) bool {
			s.findNode(1).Store = "first"
			return s.registerNode(&shardpb.Node{Id: 1, Name: "n1", Store: "second"}).Refused == ""
		}},
		{"oldLateCancels", 2, func(s *StateMachine) bool {
			s.State.Groups = append(s.State.Groups, &shardpb.Group{Group: 9})
			return s.dropGroup(9).Refused == ""
		}},
		{"oldUncountedTTLs", 2, func(s *StateMachine) bool {
			b := testFounding()
			b.LongestTtlMs, b.Nodes = 0, []*shardpb.Node{{Id: 1, Name: "n1", Format: s.State.Format}}
			s.State = &shardpb.SystemState{}
			s.bootstrap(b)
			return !s.State.CountedAllTtls
		}},
		{"oldUnnumberedReplicas", 4, func(s *StateMachine) bool {
			s.recordPlacement(&shardpb.PlaceReplica{Group: 1, Node: 2, Removed: true})
			s.recordPlacement(&shardpb.PlaceReplica{Group: 1, Node: 2})
			return len(s.findGroup(1).ReplicaIds) == 0
		}},
		{"oldSerialChanges", 5, func(s *StateMachine) bool {
			return s.blocksMove(&shardpb.Move{From: 1, To: 2}, 3, 4)
		}},
		{"oldLastingInvitations", 5, func(s *StateMachine) bool {
			s.State.Invitations = []*shardpb.Invitation{{}}
			s.replaceAuthority(&shardpb.Authority{KeyHash: []byte("new")})
			return len(s.State.Invitations) > 0
		}},
		{"oldOneIssuerPerURL", 6, func(s *StateMachine) bool {
			a := &shardpb.Access{Issuers: []*shardpb.AccessIssuer{{Name: "a", Url: "url", Audience: "a"}}}
			twin := &shardpb.AccessIssuer{Name: "b", Url: "url", Audience: "b"}
			return s.changeIssuers(a, &shardpb.ChangeAccess{Issuer: twin}) != nil
		}},
		{"oldCoarseTTLSteps", 9, func(s *StateMachine) bool {
			raise := &shardpb.SystemCommand_RaiseLongestTtl{RaiseLongestTtl: &shardpb.RaiseLongestTTL{TtlMs: 3_660_000}}
			applyAll(s, shardpb.MustMarshal(&shardpb.SystemCommand{Op: raise}))
			return s.State.LongestTtlMs == MaxTTLBound.Milliseconds()
		}},
		{"oldCoarseTTLSteps in a restore", 9, func(s *StateMachine) bool {
			b := testFounding()
			b.LongestTtlMs, b.Nodes = 3_660_000, []*shardpb.Node{{Id: 1, Name: "n1", Format: s.State.Format}}
			s.State = &shardpb.SystemState{}
			s.bootstrap(b)
			return s.State.LongestTtlMs == MaxTTLBound.Milliseconds()
		}},
		{"oldNoZones", 10, func(s *StateMachine) bool {
			s.registerNode(&shardpb.Node{Id: 1, Name: "n1", Zone: "a"})
			return s.findNode(1).Zone == ""
		}},
		{"oldNoZones in a join", 10, func(s *StateMachine) bool {
			n := &shardpb.Node{Name: "new", Nonce: []byte("key"), Format: s.State.Format, Zone: "a"}
			return s.findNode(s.admitNode(9, &shardpb.AddNode{Node: n}, 0).Node).Zone == ""
		}},
		{"oldUnmarkedCancels", 10, func(s *StateMachine) bool {
			s.cancelChange(s.queueChange(9, removeNode("n2"), 0).Change, 0)
			return !s.findNode(2).RemovalCancelled
		}},
		{"oldNoTokenTTLs", 14, func(s *StateMachine) bool {
			s.changeAccess(9, &shardpb.ChangeAccess{Token: &shardpb.AccessToken{Id: "id", TtlMs: 1000}}, 0)
			return s.State.Access.Tokens[0].TtlMs == 0
		}},
		{"oldNoGathering", 15, func(s *StateMachine) bool {
			applyAll(s, shardpb.MustMarshal(newSpreadCommand(&shardpb.LeaderSpread{})))
			return s.State.LeaderSpread == nil
		}},
	} {
		for _, format := range []uint64{c.lastFormat, c.lastFormat + 1} {
			s, _, _ := founded(t)
			s.State.Format = format
			if got, want := c.isFollowed(s), format == c.lastFormat; got != want {
				t.Errorf("format %d follows %s: %t, want %t", format, c.rule, got, want)
			}
		}
	}
}

// TestRecordedLogs replays what the code of each release did, and compares the state after every entry.
// test/upgrade records the files.
func TestRecordedLogs(t *testing.T) {
	paths, err := filepath.Glob("testdata/formats/*.json.gz")
	if err != nil || len(paths) == 0 {
		t.Fatalf("no recordings: %v", err)
	}
	for _, path := range paths {
		t.Run(filepath.Base(path), func(t *testing.T) {
			logs, err := recording.Read(path)
			if err != nil {
				t.Fatal(err)
			}
			for i, l := range logs {
				replayRecorded(t, i, l)
			}
		})
	}
}

func replayRecorded(t *testing.T, number int, l recording.Log) {
	s := testSystem(routing.NewTopologyCache())
	if l.Snapshot != nil {
		install, err := s.Restore(bytes.NewReader(l.Snapshot))
		if err != nil {
			t.Fatalf("log %d: %v", number, err)
		}
		install()
	}
	for i, e := range l.Entries {
		s.Apply(0, consensus.Entry{Index: e.Index, Term: e.Term, Data: e.Command})
		if recording.Hash(shardpb.MustMarshal(s.State)) != e.StateHash {
			t.Fatalf("log %d, entry %d gives another state under format %d", number, i, s.State.Format)
		}
	}
}
