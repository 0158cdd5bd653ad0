package sharding

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/api"
	"lockd/internal/access"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
	"lockd/sharding/systemgroup"
)

func leaseSet(firstBytes ...byte) (set access.LeaseSet) {
	for _, b := range firstBytes {
		id := lease.ID{b}
		set = append(set, id[:]...)
	}
	return set
}

func TestLeaseKeysAfterARestore(t *testing.T) {
	var backup backupManifest
	backup.setLeaseKeys(&access.LeaseKeys{
		Newest: access.LeaseKey{Number: 4, Secret: []byte{4}},
		Old: []access.LeaseKey{
			{Number: 0, Secret: []byte{0}, Leases: leaseSet(1), HasNoGrace: true}, // its lease has ended
			{Number: 1, Secret: []byte{1}, Leases: leaseSet(1, 2), HasNoGrace: true},
			{Number: 2, Secret: []byte{2}, Leases: leaseSet(2, 3)}, // restored with a grace
			{Number: 3, Secret: []byte{3}},                         // replaced by a rotation
		},
	})
	encoded, err := json.Marshal(&backup)
	var m backupManifest
	if err := errors.Join(err, json.Unmarshal(encoded, &m)); err != nil {
		t.Fatal(err)
	}
	leases := leaseSet(2, 3, 4)
	const ttl = time.Minute
	for grace, wantGraces := range map[time.Duration][4]time.Duration{
		0:             {0, time.Hour, time.Hour, 0},
		time.Second:   {ttl, ttl, ttl, ttl},
		2 * time.Hour: {2 * time.Hour, 2 * time.Hour, 2 * time.Hour, 2 * time.Hour},
	} {
		var want []*shardpb.LeaseKey
		for i, proven := range []access.LeaseSet{leaseSet(2), leaseSet(2, 3), leases, leases} {
			want = append(want, &shardpb.LeaseKey{
				Number: uint64(i + 1), Secret: []byte{byte(i + 1)}, Leases: proven, GraceMs: wantGraces[i].Milliseconds(),
			})
		}
		var r systemgroup.RestoredCluster
		restoreLeaseKeys(&r, &m, leases, grace, ttl)
		isEqual := func(a, b *shardpb.LeaseKey) bool { return proto.Equal(a, b) }
		if r.LeaseKey <= 4 || !slices.EqualFunc(r.OldLeaseKeys, want, isEqual) {
			t.Errorf("with the grace %v, restored as %d, %v", grace, r.LeaseKey, r.OldLeaseKeys)
		}
	}
	var empty systemgroup.RestoredCluster
	if restoreLeaseKeys(&empty, &m, nil, 0, 0); len(empty.OldLeaseKeys) > 0 {
		t.Errorf("without leases, the old keys are %v", empty.OldLeaseKeys)
	}
}

func TestGraceIsAtLeastTheLongestTTL(t *testing.T) { inBubble(t, testGraceIsAtLeastTheLongestTTL) }

func testGraceIsAtLeastTheLongestTTL(t *testing.T) {
	nodes := startNodes(t, 3)
	var longest lease.ID
	for i, ttl := range []time.Duration{time.Second * 30, time.Hour, time.Minute} {
		id := lease.NewID(string(rune('a'+i)), [12]byte{byte(i)})
		if ttl == time.Hour {
			longest = id
		}
		if _, err := nodes[0].ExecuteCommand(t.Context(), &leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: &leasepb.CreateLease{
			Lease: id[:], Namespace: string(rune('a' + i)), New: &leasepb.NewLease{TtlMs: ttl.Milliseconds()},
		}}}); err != nil {
			t.Fatal(err)
		}
	}
	rotate := func(grace time.Duration) (err error) {
		within(t, 20*time.Second, "a new lease key", func() bool {
			var names []string
			names, err = nodes[1].RotateLeaseKey(t.Context(), grace)
			if unavailable := (*api.UnavailableError)(nil); errors.As(err, &unavailable) {
				return false // until all nodes have reported their format
			}
			return err != nil || len(names) == len(nodes)
		})
		return err
	}
	var invalid *api.InvalidError
	if err := rotate(time.Hour - time.Second); !errors.As(err, &invalid) || !strings.Contains(err.Error(), longest.String()) {
		t.Errorf("a grace that is too short: %v", err)
	}
	if err := rotate(time.Hour); err != nil {
		t.Error(err)
	}
	for _, n := range nodes {
		if keys, err := n.LeaseKeys(t.Context()); err != nil || keys.Newest.Number == 0 || len(keys.Old) == 0 {
			t.Errorf("%s has %+v, %v", n.cfg.Name, keys, err)
		}
	}
}
