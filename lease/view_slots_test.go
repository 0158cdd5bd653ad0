package lease

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"lockd/lease/leasepb"
)

func TestViewsShowSlots(t *testing.T) {
	s := runLines(t, "acquire jobs/p:pool:1/a+b+c a oneshot", "acquire jobs/p:pool:2/a+b+c b oneshot")
	lock := s.state.Lock("jobs", "p")
	if !slices.Equal(lock.Pool, []string{"a", "b", "c"}) {
		t.Errorf("the lock has the pool %q", lock.Pool)
	}
	lease, _ := s.state.Lease(s.leases["b"])
	remote, _ := s.state.RemoteLease(s.leases["b"], "jobs")
	type withSlots interface {
		GetSlots() []int32
		GetResources() []string
	}
	for name, view := range map[string]withSlots{
		"lock": lock.Holders[1], "lease": lease.Locks[0], "remote lease": remote[0],
		"event": s.state.outcome.Events[0].Message(),
	} {
		if got := slotsText(view.GetSlots(), view.GetResources()); got != "@1=b+2=c" {
			t.Errorf("the %s shows %q", name, got)
		}
	}
}

// Large pools count towards the size of a group, but enlarge neither a lease's view without bound, nor a release.
func TestLargePoolsStayWithinBounds(t *testing.T) {
	const locks = 400
	s, id := loaded(1, 0), numberedLease(0)
	pool := numberedNames(MaxSlotsPerHolder, MaxResourceBytes)
	empty := s.Stats().Bytes
	for i := range locks {
		cmd := slotCommand(0, MaxSlotsPerHolder, MaxSlotsPerHolder)
		a := cmd.GetAcquire()
		a.OneShot, a.Locks[0].Lock, a.Locks[0].Pool = nil, fmt.Sprint(i), pool
		s.Apply(1, 1, cmd)
	}
	if size := s.Stats().Bytes - empty; size < locks*2*MaxSlotsPerHolder*MaxResourceBytes {
		t.Errorf("the pools and resources count as %d bytes", size)
	}
	v, _ := s.Lease(id)
	remote, _ := s.RemoteLease(id, "")
	for _, grants := range [][]*leasepb.Grant{v.Locks, remote} {
		size := proto.Size(&leasepb.LeaseView{Locks: grants})
		if len(grants) != locks || len(grants[0].Resources) == 0 || size > maxListedSlotBytes+100*locks {
			t.Errorf("%d locks are listed in %d bytes", len(grants), size)
		}
	}
	release, hash := releaseCommand(id, ""), hashText("k")
	release.GetRelease().Locks, release.GetRelease().Multi = nil, true
	release.Key = &leasepb.IdempotencyKey{Hash: hash[:], BodyHash: hash[:]}
	if r := s.Apply(1, 1, release).Result; len(r.Released) != locks || proto.Size(r) > 100*locks {
		t.Errorf("%d released locks in %d bytes", len(r.Released), proto.Size(r))
	}
	if stats := s.Stats(); stats.Bytes != empty || stats.KeyBytes > lockEntryBytes*locks {
		t.Errorf("after the release: %+v", stats)
	}
}

// The view shows the pool only once, so the waiters' copies of it must not use up the room for the queue.
func TestLargePoolDoesNotShortenTheListOfWaiters(t *testing.T) {
	pool := strings.Join(numberedNames(MaxSlotsPerHolder, MaxResourceBytes), "+")
	acquireAll := fmt.Sprintf("acquire jobs/p:pool:%d/%s", MaxSlotsPerHolder, pool)
	lines := []string{acquireAll + " holder oneshot"}
	for i := range MaxListed {
		lines = append(lines, fmt.Sprintf("%s w%d oneshot wait=1m attempt=1/%d", acquireAll, i, i+1))
	}
	if v := runLines(t, lines...).state.Lock("jobs", "p"); len(v.Queue) != MaxListed {
		t.Errorf("the view lists %d of %d waiters, want %d", len(v.Queue), v.QueueLength, MaxListed)
	}
}

func TestHolderWithTokenFindsNoOtherHolder(t *testing.T) {
	s := runLines(t, "acquire jobs/pool:pool:1/a+b a oneshot", "acquire jobs/plain b oneshot")
	token := s.state.Lock("jobs", "pool").Holders[0].Token
	plainToken := s.state.Lock("jobs", "plain").Holders[0].Token
	if h := s.state.HolderWithToken("jobs", "pool", token); !slices.Equal(h.GetResources(), []string{"a"}) {
		t.Errorf("the holder of the pool is %v", h)
	}
	if h := s.state.HolderWithToken("jobs", "plain", plainToken); h.GetToken() != plainToken {
		t.Errorf("the holder without slots is %v", h)
	}
	for _, lock := range []string{"pool", "free"} {
		if h := s.state.HolderWithToken("jobs", lock, plainToken); h != nil {
			t.Errorf("the token of another lock finds %v in %s", h, lock)
		}
	}
}
