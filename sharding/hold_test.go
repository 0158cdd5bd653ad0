package sharding

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"lockd/api"
	"lockd/consensus"
	"lockd/consensus/storage"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// testHold exceeds the least pause after a restore, which would otherwise hide a bound that lacks it.
const testHold = 3 * time.Hour

// jobWithHold returns an acquire of the lock "job" in some namespaces, whose TTL is far below its hold.
func jobWithHold(namespaces ...string) *leasepb.Command {
	cmd := oneShot(namespaces[0], "job", time.Minute, 0)
	a := cmd.GetAcquire()
	a.OneShot.HoldMs = testHold.Milliseconds()
	for _, namespace := range namespaces[1:] {
		a.Locks = append(a.Locks, &leasepb.LockRequest{Namespace: namespace, Lock: "job", Permits: 1})
	}
	return cmd
}

func revocationOf(id []byte) *leasepb.Command {
	return &leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: id}}}
}

func executeAll(t *testing.T, n *Node, cmds ...*leasepb.Command) (last *leasepb.Result) {
	t.Helper()
	for _, cmd := range cmds {
		last = orFail(n.ExecuteCommand(t.Context(), cmd))(t)
	}
	return last
}

func requireClosedFor(t *testing.T, n *Node, namespace string, want time.Duration) {
	t.Helper()
	v := readLockByName(t, n, namespace+"/job")
	left := time.Duration(v.LockDelayLeftMs) * time.Millisecond
	if len(v.Holders) > 0 || (left-want).Abs() > 5*time.Second {
		t.Errorf("%s/job has %d holders, and is closed for %v, want %v", namespace, len(v.Holders), left, want)
	}
}

// Each end follows the grant immediately, so it comes before the delayed Finish of an early round (R45).
func TestR52MultiLockAcrossGroups(t *testing.T) {
	releaseAll := func(ending *leasepb.Ending) func(*leasepb.Result) []*leasepb.Command {
		return func(r *leasepb.Result) []*leasepb.Command {
			op := &leasepb.Release{Lease: r.Lease, Multi: true}
			for _, g := range r.Grants {
				op.Locks = append(op.Locks, &leasepb.ReleaseRef{Namespace: g.Namespace, Lock: g.Lock, Token: g.Token})
			}
			return []*leasepb.Command{{Ending: ending, Op: &leasepb.Command_Release{Release: op}}}
		}
	}
	for name, test := range map[string]struct {
		end  func(*leasepb.Result) []*leasepb.Command
		want time.Duration
	}{
		"released":     {releaseAll(nil), testHold},
		"lock-delay 0": {releaseAll(&leasepb.Ending{EndsHold: true}), 0},
		"revoked": {
			func(r *leasepb.Result) []*leasepb.Command { return []*leasepb.Command{revocationOf(r.Lease)} }, testHold,
		},
		"taken back": {func(r *leasepb.Result) []*leasepb.Command { return lease.UndoGrant(r, true, 1) }, 0},
	} {
		for round, mode := range map[string]leasepb.Mode{
			"early": leasepb.Mode_MODE_EXCLUSIVE, "ordinary": leasepb.Mode_MODE_SHARED,
		} {
			runInBubble(t, name+"/"+round, func(t *testing.T) {
				n := startNodes(t, 1)[0]
				home, away := namespacesOnPath(1, 1)[0], namespacesOnPath(1, 2)[0]
				cmd := jobWithHold(home, away)
				cmd.GetAcquire().Locks[1].Mode = mode
				granted := executeAll(t, n, cmd)
				if promised := time.Duration(granted.ExpiresInMs) * time.Millisecond; promised < testHold-time.Second {
					t.Errorf("the grant promises %v", promised)
				}
				executeAll(t, n, test.end(granted)...)
				requireClosedFor(t, n, home, test.want)
				requireClosedFor(t, n, away, test.want)
			})
		}
	}
}

func TestR52LaterLockGetsTheHoldInAnotherGroup(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		n := startNodes(t, 1)[0]
		home, away := namespacesOnPath(1, 1)[0], namespacesOnPath(1, 2)[0]
		id := executeAll(t, n, jobWithHold(home)).Lease
		time.Sleep(20 * time.Second)
		later := jobWithHold(away)
		later.GetAcquire().OneShot, later.GetAcquire().Lease = nil, id
		executeAll(t, n, later, revocationOf(id))
		requireClosedFor(t, n, home, testHold-20*time.Second)
		requireClosedFor(t, n, away, testHold)
	})
}

func TestR52MoveContinuesTheHoldOfARunningJob(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newMoveCheckTest(t, startNodes(t, 1)[0])
		stays, moves := namespacesOnPath(1, 1, 1)[0], namespacesOnPath(1, 1, 3)[0]
		granted := executeAll(t, c.node, jobWithHold(stays, moves))
		opensAt := time.Now().Add(testHold)
		time.Sleep(20 * time.Second)
		c.awaitDone(c.mustQueue(addOneGroup, nil))
		executeAll(t, c.node, release(granted.Grants[1]), release(granted.Grants[0]))
		requireClosedFor(t, c.node, stays, time.Until(opensAt))
		requireClosedFor(t, c.node, moves, time.Until(opensAt))
	})
}

func TestR52ResetOutlastsTheHold(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		nodes := startReplicas(t, 3, 1)
		topology := nodes[0].core.Topology()
		lost, survivor := topology.Group(1).Replicas[0], nodes[topology.Group(2).Replicas[0]-1]
		home, away := namespacesOnPath(1, 1)[0], namespacesOnPath(1, 2)[0]
		executeAll(t, survivor, jobWithHold(home, away))
		if err := nodes[lost-1].Close(); err != nil {
			t.Fatal(err)
		}
		reset := api.GroupReset{Group: 1, Lost: []string{topology.NodeName(consensus.NodeID(lost))}}
		time.Sleep(5 * time.Second) // the system group may need another leader
		orFail(survivor.ResetGroup(t.Context(), reset, nil))(t)
		within(t, time.Minute, "the pause begins", func() bool {
			pauses := survivor.core.Topology().GrantPauses.Open
			return len(pauses) > 0 && !pauses[0].Waits
		})
		if pause := survivor.core.Topology().GrantPauses.Open[0]; pause.LeftMs < testHold.Milliseconds() {
			t.Errorf("the lost group is closed for %d ms", pause.LeftMs)
		}
		if v := readLockByName(t, survivor, away+"/job"); v.LockDelayLeftMs < testHold.Milliseconds() {
			t.Errorf("the lock in the surviving group is %v", v)
		}
	})
}

func TestR52RestoreKeepsTheHold(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		n := startNodes(t, 1)[0]
		home, away := namespacesOnPath(1, 1)[0], namespacesOnPath(1, 2)[0]
		granted := executeAll(t, n, jobWithHold(home, away))
		executeAll(t, n, release(granted.Grants[0]))
		var archive bytes.Buffer
		if err := mustBackUp(t, n)(&archive); err != nil {
			t.Fatal(err)
		}
		disk, from := vfs.NewMem(), bytes.NewReader(archive.Bytes())
		summary := orFail(restoreInto(restoredConfig(t, disk, "data"), from, from.Size(), RestoreOptions{}))(t)
		if summary.GrantPause < testHold {
			t.Errorf("a pause of %v does not cover the holds that began after the backup", summary.GrantPause)
		}
		restored := orFail(Open(t.Context(), restoredConfig(t, disk, "data")))(t)
		defer restored.Close()
		within(t, time.Minute, "the restored cluster", func() bool {
			return restored.core.Topology() != nil && len(restored.NotReadyGroups()) == 0
		})
		executeAll(t, restored, release(granted.Grants[1]))
		requireClosedFor(t, restored, home, testHold)
		requireClosedFor(t, restored, away, testHold)
	})
}

// One disk of three may lack entries, so the restore drops the leases and their holds. Only its pause is left.
func TestR52RestoreWithoutLeasesOutlastsTheHold(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		disk := storage.PebbleConfig{
			FS: vfs.NewMem(), Dir: "n1", NewestFormat: lease.Format, OnFatal: func(err error) { t.Error(err) },
		}
		nodes := startConfigured(t, 3, func(c *Config) {
			if c.Name == "n1" {
				c.Store = orFail(storage.OpenPebble(disk))(t)
			}
		})
		home, away := namespacesOnPath(1, 1)[0], namespacesOnPath(1, 2)[0]
		granted := executeAll(t, nodes[0], jobWithHold(home, away))
		executeAll(t, nodes[0], release(granted.Grants[0]))
		time.Sleep(time.Second) // the disk may belong to a follower
		if err := nodes[0].Close(); err != nil {
			t.Fatal(err)
		}
		survivor := orFail(storage.OpenReadOnly(disk))(t)
		plan := orFail(PlanRestoreFromDataDirs([]DataDir{{Path: "n1", Store: survivor}}, RestoreOptions{}))(t)
		config := restoredConfig(t, vfs.NewMem(), "data")
		summary, err := plan.Write(t.Context(), config.Store, config.Cluster)
		if err := errors.Join(err, survivor.Close(), config.Store.Close(), config.Listener.Close()); err != nil {
			t.Fatal(err)
		}
		if !summary.AreLeasesEnded || summary.Locks != 0 || summary.GrantPause < testHold {
			t.Errorf("got %+v, want no locks and a pause of at least %v", summary, testHold)
		}
	})
}

func TestR52HoldNeedsItsFormat(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		w := newWorld(t, step{})
		topology := *w.router.Topology()
		topology.ClusterFormat = lease.HoldFormat - 1
		w.router.core.AdoptedTopology.Publish(&topology)
		_, err := w.router.ExecuteCommand(t.Context(), jobWithHold("jobs"))
		if invalid, isInvalid := errors.AsType[*api.InvalidError](err); !isInvalid || invalid.Field != "hold" {
			t.Errorf("got %v", err)
		}
		if len(w.asked) > 0 {
			t.Fatalf("sent %v", w.asked[0].cmd)
		}
		upgraded := topology
		upgraded.ClusterFormat, upgraded.LongestTTL = lease.HoldFormat, testHold
		w.router.core.AdoptedTopology.Publish(&upgraded)
		orFail(w.router.ExecuteCommand(t.Context(), jobWithHold("jobs")))(t)
		if got := w.asked[0].cmd.Format; got != lease.HoldFormat {
			t.Errorf("the acquire has format %d, so a group that lags would ignore the hold", got)
		}
	})
}
