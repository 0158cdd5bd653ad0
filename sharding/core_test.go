package sharding

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"lockd/consensus"
	"lockd/consensus/storage"
	"lockd/consensus/storage/memstore"
	"lockd/internal/formats"
	"lockd/sharding/ring"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// recordingStore has data of some groups, and records the changes that a Core makes.
type recordingStore struct {
	storage.Store
	groups []storage.GroupState
	did    *[]string
}

func (s recordingStore) GroupStates() ([]storage.GroupState, error) { return s.groups, nil }
func (s recordingStore) DropGroup(id uint64) error                  { return s.record("delete %d", id) }
func (s recordingStore) SetNodeRecord(_ string, index []byte) error {
	return s.record("keep %d", index[7])
}

func (s recordingStore) record(format string, args ...any) error {
	*s.did = append(*s.did, fmt.Sprintf(format, args...))
	return nil
}

// recordingHost returns a host with data of the stored groups, which appends its actions to did.
func recordingHost(did *[]string, stored ...uint64) ReplicaHost {
	s := recordingStore{did: did}
	for _, id := range stored {
		s.groups = append(s.groups, storage.GroupState{Group: id})
	}
	return ReplicaHost{
		StartReplica: func(id consensus.GroupID, replica consensus.ReplicaID, _ []consensus.NodeID, _ consensus.StateMachine) error {
			return s.record("start %d/%d", id, replica>>32)
		},
		StopReplica: func(id consensus.GroupID) error { return s.record("stop %d", id) },
		SetMembers:  func([]routing.Member, map[consensus.NodeID]string) error { return nil },
		Store:       s,
	}
}

// A node that restarts reads the system group's log again. It must not adopt the older
// topologies in it: it would start removed groups anew.
func TestOlderTopologyIsNotAdoptedAgain(t *testing.T) {
	core := NewCore(CoreConfig{Requests: routing.Config{Self: 1, Now: func() time.Duration { return 0 }}, AdoptedIndex: 9})
	var did []string
	host := recordingHost(&did, 0, 1, 2, 3, 5)
	group := func(id uint64) *shardpb.Group {
		return &shardpb.Group{Group: id, Founders: []uint64{1}, Replicas: []uint64{1}}
	}
	nodes := []*shardpb.Node{{Id: 1}}
	old := &routing.Topology{SystemLogIndex: 8, DataGroups: []*shardpb.Group{group(1)}, LastGroupID: 1, Ring: ring.New(nil), Nodes: nodes}
	if err := core.AdoptTopology(old, host); err != nil || len(did) != 0 || core.Topology() != nil {
		t.Errorf("did %v with an older topology: %v", did, err)
	}
	now := &routing.Topology{SystemLogIndex: 10, ClusterFormat: formats.Oldest, DataGroups: []*shardpb.Group{group(2), {Group: 3, Founders: []uint64{2}, Replicas: []uint64{2}}, group(4)}, LastGroupID: 4, Ring: ring.New(nil), Nodes: nodes}
	if err := core.AdoptTopology(now, host); err != nil || core.Topology() != now {
		t.Fatal(err)
	}
	// Group 5 is newer than this topology, and must not be removed.
	if want := []string{"keep 10", "start 2/0", "start 4/0", "delete 1", "delete 3"}; !slices.Equal(did, want) {
		t.Errorf("did %v, want %v", did, want)
	}
	failing := errors.New("disk")
	store := memstore.New()
	store.InjectFaults(func(memstore.Failpoint) error { return failing })
	host.Store, did = store, nil
	if err := core.AdoptTopology(&routing.Topology{SystemLogIndex: 11, Ring: ring.New(nil), LastGroupID: 4, Nodes: nodes}, host); !errors.Is(err, failing) || len(did) != 0 {
		t.Errorf("did %v after %v", did, err)
	}
}
