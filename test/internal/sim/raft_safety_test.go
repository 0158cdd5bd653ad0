package sim

import (
	"cmp"
	"strings"
	"testing"

	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus/storage"
)

// safetyScript feeds a raftSafety with a group of replicas 1 to 5, and keeps the first violation.
type safetyScript struct {
	safety   *raftSafety
	members  raftpb.ConfState
	replicas map[uint64]*storedReplica
	err      error
}

func newSafetyScript(members raftpb.ConfState) *safetyScript {
	s := &safetyScript{safety: newRaftSafety(), members: members, replicas: make(map[uint64]*storedReplica)}
	for id := uint64(1); id <= 5; id++ {
		s.replicas[id] = s.safety.addReplica(id)
		s.store(id, 1, 1)
	}
	return s
}

// newLog returns a log with the first snapshot, and entries of the given terms from index 2 on.
func (s *safetyScript) newLog(term, commit uint64, entryTerms ...uint64) durableLog {
	log := durableLog{GroupState: storage.GroupState{
		HardState:  raftpb.HardState{Term: term, Commit: commit},
		Snapshot:   storage.SnapshotMeta{Index: 1, Term: 1, ConfState: s.members},
		FirstIndex: 2, LastIndex: 1, PreviousTerm: 1,
	}}
	for _, entryTerm := range entryTerms {
		log.LastIndex++
		log.entries = append(log.entries, raftpb.Entry{Index: log.LastIndex, Term: entryTerm})
	}
	return log
}

func (s *safetyScript) storeLog(id uint64, log durableLog) {
	s.err = cmp.Or(s.err, s.safety.noteDisk(s.replicas[id], log))
}

func (s *safetyScript) store(id, term, commit uint64, entryTerms ...uint64) {
	s.storeLog(id, s.newLog(term, commit, entryTerms...))
}

func (s *safetyScript) lead(id, term uint64) {
	s.err = cmp.Or(s.err, s.safety.noteLeader(s.replicas[id], term))
}

func (s *safetyScript) apply(id, index, term uint64) {
	r, entry := s.replicas[id], storage.EntryID{Index: index, Term: term}
	s.err = cmp.Or(s.err, s.safety.noteAppliedEntry(r, entry, nil, r.log.HardState.Term))
}

// commitOnTwo commits an entry of term 2 that only replicas 1 and 2 have.
func (s *safetyScript) commitOnTwo() {
	s.store(2, 2, 1, 2)
	s.store(1, 2, 2, 2)
}

// reachFigure8 stores an entry of term 2 on a majority, and one of term 3 in its place on replica 3.
func (s *safetyScript) reachFigure8() {
	s.store(3, 3, 1, 3)
	s.store(1, 4, 1, 2)
	s.store(2, 4, 1, 2, 4)
}

func TestRaftSafety(t *testing.T) {
	three := raftpb.ConfState{Voters: []uint64{1, 2, 3}}
	others := raftpb.ConfState{Voters: []uint64{3, 4, 5}}
	for _, c := range []struct {
		name    string
		members raftpb.ConfState
		run     func(*safetyScript)
		want    string // the start of the violation; "": none
	}{
		{"two leaders of a term", three, func(s *safetyScript) {
			s.lead(1, 2)
			s.lead(2, 2)
		}, "election safety"},
		{"two votes in a term", three, func(s *safetyScript) {
			log := s.newLog(2, 1)
			for log.HardState.Vote = 1; log.HardState.Vote <= 2; log.HardState.Vote++ {
				s.storeLog(3, log)
			}
		}, "election safety"},
		{"a leader removes an entry", three, func(s *safetyScript) {
			s.store(1, 2, 1, 2, 2)
			s.lead(1, 2)
			s.store(1, 2, 1, 2)
		}, "leader append-only"},
		{"a deposed leader replaces an entry", three, func(s *safetyScript) {
			s.store(1, 2, 1, 2, 2)
			s.lead(1, 2)
			s.store(1, 3, 1, 2, 3)
		}, ""},
		{"one entry after different ones", three, func(s *safetyScript) {
			s.store(1, 4, 1, 2, 4)
			s.store(2, 4, 1, 3, 4)
		}, "log matching"},
		{"different data at one index and term", three, func(s *safetyScript) {
			s.store(1, 2, 1, 2)
			log := s.newLog(2, 1, 2)
			log.entries[0].Data = []byte("other")
			s.storeLog(2, log)
		}, "log matching"},
		{"a leader lacks a committed entry", three, func(s *safetyScript) {
			s.commitOnTwo()
			s.lead(3, 3)
		}, "leader completeness"},
		{"a late leader lacks an entry of a later term", three, func(s *safetyScript) {
			s.store(2, 3, 1, 3)
			s.store(1, 3, 2, 3)
			s.lead(3, 2)
		}, ""},
		{"Figure 8, before the leader's entry is on a majority", three, func(s *safetyScript) {
			s.reachFigure8()
			s.apply(1, 2, 2)
		}, "leader completeness"},
		{"Figure 8, after the leader's entry is on a majority", three, func(s *safetyScript) {
			s.reachFigure8()
			s.store(1, 4, 1, 2, 4)
			s.apply(1, 2, 2)
		}, ""},
		{"a commit without the voters", others, (*safetyScript).commitOnTwo, "leader completeness"},
		{"an election needs the outgoing voters too",
			raftpb.ConfState{Voters: others.Voters, VotersOutgoing: three.Voters}, (*safetyScript).commitOnTwo, ""},
		{"deleted replicas do not vote", others, func(s *safetyScript) {
			s.safety.removeReplica(s.replicas[4])
			s.safety.removeReplica(s.replicas[5])
			s.commitOnTwo()
		}, ""},
		{"another entry is applied", three, func(s *safetyScript) {
			s.commitOnTwo()
			s.apply(3, 2, 3)
		}, "state machine safety"},
		{"another entry is stored as committed", three, func(s *safetyScript) {
			s.commitOnTwo()
			s.store(3, 3, 2, 3)
		}, "state machine safety"},
		{"a snapshot of an uncommitted entry", three, func(s *safetyScript) {
			log := s.newLog(2, 1, 2)
			log.Snapshot.Index, log.Snapshot.Term = 2, 2
			s.storeLog(1, log)
		}, "state machine safety"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newSafetyScript(c.members)
			c.run(s)
			if (s.err == nil) != (c.want == "") || s.err != nil && !strings.HasPrefix(s.err.Error(), c.want) {
				t.Errorf("got the violation %v, want %q", s.err, c.want)
			}
		})
	}
}
