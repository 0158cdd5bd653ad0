package sharding

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"lockd/consensus"
	"lockd/consensus/storage"
	"lockd/internal/misconfig"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

const (
	membersKey  = "members"
	foundersKey = "founders" // names of the members at the first start

	nameSeparator = ", "
)

// checkedMembers returns the stored members. On the first start it stores the given ones. Their raft
// ids follow the alphabetical order of their names, so that all first nodes assign the same ones.
func checkedMembers(store storage.Store, members, given []routing.Member) ([]routing.Member, error) {
	if members != nil {
		founders, err := store.NodeRecord(foundersKey)
		if err != nil {
			return nil, fmt.Errorf("first members of the cluster: %w", err)
		}
		if string(founders) == memberNames(given) {
			return members, nil // the flags are those of the first start
		}
		return members, checkSameCluster(members, given)
	}
	members = slices.Clone(given)
	slices.SortFunc(members, func(a, b routing.Member) int { return cmp.Compare(a.Name, b.Name) })
	for i := range members {
		members[i].ID = consensus.NodeID(i + 1)
	}
	if err := ExpectMembers(store, members); err != nil {
		return nil, err
	}
	return members, PersistMembers(store, members)
}

// ExpectMembers stores the initial members with which the node may always start, whichever members its cluster has.
// Those that the cluster lacks, as after a restore, join it when they start with the same list and no data.
func ExpectMembers(store storage.Store, members []routing.Member) error {
	if err := store.SetNodeRecord(foundersKey, []byte(memberNames(members))); err != nil {
		return fmt.Errorf("first members of the cluster: %w", err)
	}
	return nil
}

// checkSameCluster refuses to start a node if its data is of a cluster without any of the
// other given members. Two clusters that both use this node would grant the same locks.
func checkSameCluster(stored, given []routing.Member) error {
	common := 0
	for _, g := range given {
		if slices.ContainsFunc(stored, func(s routing.Member) bool { return s.Name == g.Name }) {
			common++
		}
	}
	if len(given) == 1 || common > 1 {
		return nil
	}
	return misconfig.Errorf("the data is of a cluster of %s, and --cluster names %s: start the node as it was "+
		"started first, or give it another --data-dir", memberNames(stored), memberNames(given))
}

func memberNames(members []routing.Member) string {
	var all []string
	for _, m := range members {
		all = append(all, m.Name)
	}
	slices.Sort(all)
	return strings.Join(all, nameSeparator)
}

// withGivenAddresses returns the members with their given addresses, if there are any. All
// nodes may have got new addresses while they were down.
func withGivenAddresses(members, given []routing.Member) []routing.Member {
	if len(given) == 1 {
		return members // given has only this node. Its stored address is where another node may be now.
	}
	members = slices.Clone(members)
	for i := range members {
		for _, g := range given {
			if g.Name == members[i].Name {
				members[i].PeerAddr = g.PeerAddr
			}
		}
	}
	return members
}

// PersistMembers stores the members of the cluster.
func PersistMembers(store storage.Store, members []routing.Member) error {
	return storage.SaveRecord(store, membersKey, members)
}

const adoptedKey = "adopted"

// LoadAdoptedIndex returns the index that persistAdoptedIndex has stored, or 0.
func LoadAdoptedIndex(store storage.Store) (uint64, error) {
	raw, err := store.NodeRecord(adoptedKey)
	switch {
	case err != nil:
		return 0, fmt.Errorf("index of the adopted topology: %w", err)
	case raw == nil:
		return 0, nil
	case len(raw) != 8:
		return 0, fmt.Errorf("index of the adopted topology: %w: %d bytes", storage.ErrCorrupt, len(raw))
	}
	return binary.BigEndian.Uint64(raw), nil
}

// persistAdoptedIndex stores the index of the newest topology that the node has adopted.
func persistAdoptedIndex(store storage.Store, index uint64) error {
	if err := store.SetNodeRecord(adoptedKey, binary.BigEndian.AppendUint64(nil, index)); err != nil {
		return fmt.Errorf("index of the adopted topology: %w", err)
	}
	return nil
}

// CommitAdoptedEntries raises the stored commit index of the system group to the adopted index. Call it before the
// replica starts, and after the store has recorded this process.
//
// A replica stores its commit index only together with its next write, and otherwise learns it again from a leader.
// Without a majority of the system group, the node would thus never get back to the topology that it had adopted, and
// would start none of its data groups. The entry at the adopted index was applied here, so it is committed, and the
// log has it durably (R2).
func CommitAdoptedEntries(store storage.Store, adopted uint64) error {
	states, err := store.GroupStates()
	if err != nil {
		return err
	}
	for _, st := range states {
		if st.Group != uint64(routing.SystemGroup) || adopted <= st.HardState.Commit || adopted > st.LastIndex {
			continue
		}
		st.HardState.Commit = adopted
		if err := store.Write([]storage.GroupWrite{{Group: st.Group, HardState: st.HardState}}, true); err != nil {
			return fmt.Errorf("commit index of the system group: %w", err)
		}
	}
	return nil
}

func membersOf(nodes []*shardpb.Node) []routing.Member {
	var members []routing.Member
	for _, n := range nodes {
		members = append(members, routing.Member{ID: consensus.NodeID(n.Id), Name: n.Name, PeerAddr: n.PeerListen, StoreID: n.Store})
	}
	return members
}

// errSeveralFounders: the first node makes the CA for the certificates of the others.
var errSeveralFounders = misconfig.Errorf("a node without data cannot use --cluster with --secure, unless all nodes " +
	"have a CA of your own (--peer-ca). To add it to a running cluster, replace --cluster with --join and " +
	"LOCKD_INVITATION (lockd access invite). To create a cluster, start one node without --cluster, and invite " +
	"the others")

func hasSeveralSecuredFounders(cfg *Config) bool {
	return cfg.RequireTLS && !cfg.Certificates.ProveNames() && len(cfg.Cluster.InitialMembers) > 1
}

// checkSecuredFounder refuses a first start before its members are stored. They would override the settings of the
// next start.
func checkSecuredFounder(cfg *Config) error {
	if !hasSeveralSecuredFounders(cfg) {
		return nil
	}
	members, err := cfg.Store.NodeRecord(membersKey)
	if err != nil || members != nil {
		return err
	}
	return errSeveralFounders
}
