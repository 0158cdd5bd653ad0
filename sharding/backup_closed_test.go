package sharding

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"lockd/api"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// R26: the holders of the lost locks may still work when the backup is restored.
func TestBackupWhileAGroupIsClosed(t *testing.T) { inBubble(t, testBackupWhileAGroupIsClosed) }

func testBackupWhileAGroupIsClosed(t *testing.T) {
	nodes := startReplicas(t, 3, 1)
	lost := nodes[0].core.Topology().Group(1).Replicas[0]
	n := nodes[lost%3]
	for i := range 16 { // some have locks in both groups
		if _, _, err := pair(n, i); err != nil {
			t.Fatal(err)
		}
	}
	if err := nodes[lost-1].Close(); err != nil {
		t.Fatal(err)
	}
	groups := len(n.core.Topology().DataGroups)
	reset := api.GroupReset{Group: 1, Lost: []string{nodes[lost-1].cfg.Name}, ClosedFor: 3 * time.Hour}
	within(t, time.Minute, "the reset", func() bool {
		_, err := n.ResetGroup(t.Context(), reset, nil)
		return err == nil
	})
	var archive bytes.Buffer
	within(t, time.Minute, "a backup", func() bool {
		archive.Reset()
		write, err := n.StartBackup(t.Context())
		return err == nil && write(&archive) == nil
	})
	for chosen, want := range map[*time.Duration]time.Duration{nil: 3 * time.Hour, new(time.Minute): time.Minute} {
		got, err := restoreInto(restoredConfig(t, vfs.NewMem(), "data"), bytes.NewReader(archive.Bytes()),
			int64(archive.Len()), RestoreOptions{GrantPause: chosen})
		if err != nil || got.GrantPause != want || got.SourceGrantPause != 3*time.Hour {
			t.Fatalf("closed for %v: %+v, %v", want, got, err)
		}
		if got.SourceGroups != groups || got.SourceReplicas != 1 {
			t.Errorf("%d groups with %d replicas, want %d with 1", got.SourceGroups, got.SourceReplicas, groups)
		}
		if got.Leases == 0 || got.Leases == 16 || got.Locks != 2*got.Leases {
			t.Errorf("%d leases with %d locks, want only those that have lost none", got.Leases, got.Locks)
		}
		if got.FencedLeases != got.Leases {
			t.Errorf("closed for %v: %d of %d leases are fenced", want, got.FencedLeases, got.Leases)
		}
		if first := greatestFirstCounter(n.core.Topology()); got.Counter <= first {
			t.Errorf("S2: the counter %d is not above the closed group's, %d", got.Counter, first)
		}
	}
}

func TestNoBackupUntilLostLeasesHaveEnded(t *testing.T) {
	pauses := routing.GrantPauses{Open: []*shardpb.GrantPause{{Group: 3, LeftMs: 60_000, Waits: true}}}
	err := new(clusterBackup).recordGrantPauses(&routing.Topology{GrantPauses: pauses})
	if e, ok := errors.AsType[*api.UnavailableError](err); !ok || !strings.Contains(e.Reason, "group 3 is closed") {
		t.Errorf("got %v", err)
	}
}
