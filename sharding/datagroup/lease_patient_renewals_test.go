package datagroup

import (
	"testing"
	"time"

	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

func backgroundKeepaliveOf(n int) *shardpb.KeepaliveQuery {
	k := keepaliveOf(n)
	k.InBackground = true
	return k
}

func TestPatienceIsASmallPartOfTheTimeLeft(t *testing.T) {
	for _, c := range []struct{ ttl, age, want time.Duration }{
		{12 * time.Second, 4 * time.Second, 200 * time.Millisecond},
		{3 * time.Second, time.Second, 50 * time.Millisecond},
		{time.Minute, 20 * time.Second, 250 * time.Millisecond},
		{12 * time.Second, 2 * time.Second, 0},
		{12 * time.Second, 6 * time.Second, 0},
	} {
		r := newRig(t)
		r.create(1, c.ttl, 0)
		if got := r.s.patience(r.now+c.age, backgroundKeepaliveOf(1)); got != c.want {
			t.Errorf("%v into a TTL of %v: got %v, want %v", c.age, c.ttl, got, c.want)
		}
	}
}

func TestRenewalsWithoutPatience(t *testing.T) {
	type query = shardpb.KeepaliveQuery
	for name, change := range map[string]func(*rig, *query){
		"in the foreground": func(_ *rig, k *query) { k.InBackground = false },
		"with a check":      func(_ *rig, k *query) { k.Locks = []*leasepb.ReleaseRef{{}} },
		"of two leases":     func(_ *rig, k *query) { k.Leases = append(k.Leases, k.Leases...) },
		"of no known lease": func(_ *rig, k *query) { k.Leases = keepaliveOf(2).Leases },
		"after one that is still unconfirmed": func(r *rig, k *query) {
			r.now += time.Second
			r.s.ExpectQuery(r.now, k)
		},
		"at a new leader": func(r *rig, _ *query) { r.replaceLeader() },
		"at a follower":   func(r *rig, _ *query) { r.depose() },
	} {
		r, k := newRig(t), backgroundKeepaliveOf(1)
		r.create(1, 12*time.Second, 0)
		change(r, k)
		if got := r.s.patience(r.now+4*time.Second, k); got != 0 {
			t.Errorf("a renewal %s may wait for %v", name, got)
		}
	}
}
