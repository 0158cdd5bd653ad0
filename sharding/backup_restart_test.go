package sharding

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"lockd/lease/leasepb"
)

// slowDownload calls meanwhile when it gets its first bytes.
type slowDownload struct {
	archive   []byte
	meanwhile func()
}

func (d *slowDownload) Write(b []byte) (int, error) {
	if d.archive == nil {
		d.meanwhile()
	}
	d.archive = append(d.archive, b...)
	return len(b), nil
}

// takeRandomLocks takes locks in all groups, with names that do not compress well.
func takeRandomLocks(t *testing.T, n *Node, count int) {
	t.Helper()
	for i := range count {
		name := rand.Text() + rand.Text() + rand.Text() + rand.Text() + rand.Text() + rand.Text()
		acquire := &leasepb.Acquire{
			Locks:   []*leasepb.LockRequest{{Namespace: fmt.Sprint("ns", i), Lock: name, Permits: 1}},
			OneShot: &leasepb.NewLease{TtlMs: 60_000},
		}
		cmd := &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: acquire}}
		if _, err := n.ExecuteCommand(t.Context(), cmd); err != nil {
			t.Fatal(err)
		}
	}
}

func TestBackupSurvivesAChangeOfLeader(t *testing.T) {
	const lastGroup, locksBefore, locksMeanwhile = 2, 120, 10
	handOver := func(t *testing.T, _, serving *Node) error {
		return serving.TransferLeadership(t.Context(), lastGroup, serving.cfg.Name)
	}
	for name, c := range map[string]struct {
		disturb func(t *testing.T, leader, serving *Node) error
		want    error
	}{
		"a hand-over":     {handOver, nil},
		"the leader dies": {func(_ *testing.T, leader, _ *Node) error { return leader.Close() }, nil},
		"but hands out no newer secret": {func(t *testing.T, leader, serving *Node) error {
			_, err := serving.RotateLeaseKey(t.Context(), time.Hour)
			return errors.Join(err, handOver(t, leader, serving))
		}, errAccessChanged},
	} {
		test := func(t *testing.T) {
			nodes := startNodes(t, 3)
			takeRandomLocks(t, nodes[0], locksBefore)
			i := slices.IndexFunc(nodes, func(n *Node) bool { return n.raftNode.Group(lastGroup).Status().IsLeading })
			leader, serving := nodes[i], nodes[(i+1)%len(nodes)]
			d := &slowDownload{meanwhile: func() {
				takeRandomLocks(t, serving, locksMeanwhile)
				if err := c.disturb(t, leader, serving); err != nil {
					t.Fatal(err)
				}
			}}
			if err := mustBackUp(t, serving)(d); !errors.Is(err, c.want) {
				t.Fatalf("got %v, want %v", err, c.want)
			}
			if c.want != nil {
				return
			}
			_, all, err := readBackup(t.Context(), bytes.NewReader(d.archive), int64(len(d.archive)),
				counterSource{now: time.Now()}, RestoreOptions{})
			if err != nil {
				t.Fatal(err)
			}
			// S5: no group may keep its earlier snapshot.
			if got := all.Stats().HeldLocks; got != locksBefore+locksMeanwhile {
				t.Errorf("the backup has %d locks, want %d", got, locksBefore+locksMeanwhile)
			}
		}
		t.Run(name, func(t *testing.T) { inBubble(t, test) })
	}
}
