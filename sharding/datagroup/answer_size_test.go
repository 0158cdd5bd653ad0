package datagroup

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/api"
	"lockd/consensus/transport"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// All answers to other nodes are far smaller than the maximum size of a message, even with
// the largest data that clients can store.
func TestAnswersHaveAGreatestSize(t *testing.T) {
	r := newRig(t)
	var answer any
	var err error
	answered := func(got proto.Message, failed error) {
		raw := routing.EncodeResponse(got, failed)
		if len(raw) > transport.MaxResponseBytes*2/3 {
			t.Errorf("%T has %d bytes", got, len(raw))
		}
		answer, err = routing.DecodeResponse(1, raw)
	}
	command := func(cmd *leasepb.Command) (any, error) {
		r.s.ServeCommand(r, shardpb.MustMarshal(cmd), 0, answered)
		r.pass(0) // some answers need several entries
		return answer, err
	}
	query := func(q proto.Message) (any, error) {
		routing.QueryReplica(r, q, (&routing.ReplicaCall{Replica: r, Respond: answered}).Applied)
		r.pass(0)
		return answer, err
	}
	var all []*leasepb.LockRequest
	leases := 0
	share := func(lock string, holders, metadata int) {
		for range holders {
			cmd := r.acquire(leases, lock, time.Hour, 0)
			leases++
			op := cmd.GetAcquire()
			op.Owner, op.Locks[0].Mode = strings.Repeat("o", 256), leasepb.Mode_MODE_SHARED
			op.Metadata = []*leasepb.MetadataPair{{Key: "k", Value: strings.Repeat("v", metadata)}}
			if rep := r.do(cmd); rep.code() != leasepb.Code_OK {
				t.Fatal(rep.result, rep.err)
			}
		}
	}
	for i := range 64 {
		lock := fmt.Sprintf("%02d-%s", i, strings.Repeat("l", 500))
		share(lock, 80, 4000)
		all = append(all, &leasepb.LockRequest{Namespace: "jobs", Lock: lock, Permits: 1})
	}
	many := strings.Repeat("m", 512)
	share(many, lease.MaxReleased+1, 0)

	try := r.acquire(leases, "", time.Hour, 0)
	try.GetAcquire().Locks = all
	if got, err := command(try); err != nil || len(got.(*leasepb.Result).BlockingLocks) != len(all) {
		t.Errorf("a refused multi-lock: %v, %v", got, err)
	}
	page, err := query(&shardpb.LocksQuery{Namespace: "jobs", Limit: api.MaxPageItems})
	if p, ok := page.(*shardpb.Page); err != nil || !ok || len(p.Locks) == 0 || !p.More {
		t.Errorf("a page of locks: %v", err)
	}
	holder := leaseID(leases - 1)
	q := &shardpb.LockQuery{Namespace: "jobs", Lock: many, Lease: holder[:]}
	if v, err := query(q); err != nil || !v.(*leasepb.LockView).Found {
		t.Errorf("the last of many holders is not found: %v", err)
	}
	force := &leasepb.ForceRelease{Lock: &leasepb.LockRef{Namespace: "jobs", Lock: many}, Reason: "test"}
	got, err := command(&leasepb.Command{Op: &leasepb.Command_ForceRelease{ForceRelease: force}})
	if res, ok := got.(*leasepb.Result); err != nil || !ok || len(res.Released) != lease.MaxReleased || res.ReleasedCount != lease.MaxReleased+1 {
		t.Errorf("force-release of many holders: %d listed of %d, %v", len(res.GetReleased()), res.GetReleasedCount(), err)
	}
}
