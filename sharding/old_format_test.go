package sharding

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"lockd/api"
	"lockd/consensus"
	"lockd/internal/access"
	"lockd/internal/formats"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// sendRecorder is a leader on another node that never responds.
type sendRecorder struct {
	*world
	requests chan []byte
}

func (s sendRecorder) Call(_ consensus.NodeID, payload []byte, _ func([]byte, error)) func() {
	s.requests <- payload
	return func() {}
}

// newOldCluster returns the router of a node that has just started on the directory of an older release, and a
// function that raises the cluster's format.
func newOldCluster(t *testing.T) (r *Router, sent chan []byte, raise func()) {
	w, sent := newWorld(t), make(chan []byte, 100)
	w.router.core.Peers = sendRecorder{w, sent}
	publish := func(format uint64) {
		topology := *w.router.Topology()
		topology.ClusterFormat, topology.AccessPolicy = format, &access.Policy{}
		w.router.core.AdoptedTopology.Publish(&topology)
	}
	publish(formats.Oldest - 1)
	return w.router, sent, func() { publish(formats.Oldest) }
}

func TestCommandsWaitUntilAnOldFormatIsRaised(t *testing.T) {
	for name, call := range map[string]func(context.Context, *Router) error{
		"an acquire with a rank": func(ctx context.Context, r *Router) error {
			cmd := withLease(0)
			cmd.GetAcquire().Supersede, cmd.GetAcquire().Rank = true, 1
			_, err := r.ExecuteCommand(ctx, cmd)
			return err
		},
		"a long lease (R26)": func(ctx context.Context, r *Router) error {
			id, long := leaseID(1), &leasepb.NewLease{TtlMs: api.MaxLongTTL.Milliseconds()}
			create := &leasepb.CreateLease{Lease: id[:], Namespace: "jobs", New: long}
			_, err := r.ExecuteCommand(ctx, &leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: create}})
			return err
		},
		"a batch": func(ctx context.Context, r *Router) error {
			id := leaseID(1)
			operations := []*leasepb.BatchOperation{{Namespace: "jobs", Lock: "x", Lease: id[:], IsRelease: true}}
			batch := &leasepb.Batch{Operations: operations}
			_, err := r.ExecuteBatch(ctx, &leasepb.Command{Op: &leasepb.Command_Batch{Batch: batch}})
			return err
		},
		"a new TTL": func(ctx context.Context, r *Router) error { return r.ChangeTTL(ctx, leaseID(1), time.Minute) },
		"an issuer": func(ctx context.Context, r *Router) error {
			_, err := r.ChangeAccess(ctx, access.Change{Issuer: &access.Issuer{Name: "ci"}})
			return err
		},
		"the cancellation of a change": func(ctx context.Context, r *Router) error {
			_, err := r.CancelChange(ctx, formatChangeID(1))
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				r, sent, raise := newOldCluster(t)
				if err := call(t.Context(), r); !errors.Is(err, routing.ErrNoCluster) || len(sent) > 0 {
					t.Fatalf("in the old format: %v after %d requests", err, len(sent))
				}
				ended := make(chan error, 1)
				go func() { ended <- call(t.Context(), r) }()
				synctest.Wait()
				raise()
				select {
				case err := <-ended:
					t.Fatalf("ended with %v, and has sent nothing", err)
				case <-sent:
					<-ended
				}
			})
		})
	}
}

// The simulator and programs with a Core of their own make requests without a Router.
func TestCoreRefusesCommandsInAnOldFormat(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		r, _, _ := newOldCluster(t)
		_, _, commandErr := r.core.NewCommand(withLease(0))
		_, batchErr := r.core.NewBatch(&leasepb.Command{})
		_, _, ttlErr := r.core.NewTTLChange(leaseID(1), time.Minute)
		_, _, systemErr := r.core.NewSystemRequest(&shardpb.SystemCommand{})
		for i, err := range []error{commandErr, batchErr, ttlErr, systemErr} {
			if !errors.Is(err, routing.ErrNoCluster) {
				t.Errorf("request %d: %v", i, err)
			}
		}
	})
}

// A data group can have a leader, which expires leases, while the system group has none that could raise the format.
func TestKeepaliveDoesNotWaitForTheFormat(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		r, sent, _ := newOldCluster(t)
		if r.Keepalive(t.Context(), []lease.ID{leaseID(1)}); len(sent) == 0 {
			t.Error("the keepalive was not sent")
		}
	})
}
