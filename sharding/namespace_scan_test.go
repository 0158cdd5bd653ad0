package sharding

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"lockd/api"
	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/ring"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// listed is a cluster of two groups, with one namespace in each quarter of the hash space.
// The third one moves from group 1 to group 2.
type listed struct {
	*world
	core   *Core
	names  []string // by quarter
	active map[consensus.GroupID][]int
}

func newListed(t *testing.T) *listed {
	l := &listed{world: newWorld(t), names: make([]string, 4), active: map[consensus.GroupID][]int{1: {0, 2}, 2: {1, 3}}}
	l.leads(here, 5)
	for i := 0; slices.Contains(l.names, ""); i++ {
		name := fmt.Sprint("n", i)
		l.names[lease.HashNamespace(name)>>62] = name
	}
	l.core = l.router.core
	l.publish(1, 2, 1, 2)
	groups := map[consensus.GroupID]routing.GroupClient{}
	for id := range l.active {
		groups[id] = &answering{world: l.world, query: func(any) any { return l.page(id) }}
	}
	l.core.LocalReplica = func(id consensus.GroupID) routing.GroupClient { return groups[id] }
	return l
}

func quarter(i int) *leasepb.HashRange {
	return &leasepb.HashRange{First: uint64(i) << 62, Last: uint64(i)<<62 | math.MaxUint64>>2}
}

func (l *listed) publish(groups ...consensus.GroupID) {
	var segments []ring.Segment
	for i, g := range groups {
		segments = append(segments, ring.Segment{LastHash: quarter(i).Last, Group: g})
	}
	l.core.AdoptedTopology.Publish(&routing.Topology{Ring: ring.FromSegments(segments)})
}

func (l *listed) page(of consensus.GroupID) *shardpb.Page {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := &shardpb.Page{}
	for _, i := range l.active[of] {
		p.Namespaces, p.Ranges = append(p.Namespaces, l.names[i]), append(p.Ranges, quarter(i))
	}
	return p
}

func (l *listed) own(of consensus.GroupID, quarters ...int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.active[of] = quarters
}

// A list waits for a namespace that moves and is active in no group, and contains it once.
func TestListWaitsForMoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newListed(t)
		l.own(1, 0) // the third quarter is frozen
		time.AfterFunc(100*time.Millisecond, func() { l.publish(1, 2, 2, 2) })
		time.AfterFunc(200*time.Millisecond, func() { l.own(2, 1, 2, 3) })
		want := slices.Sorted(slices.Values(l.names))
		if names, next, err := l.router.ListNamespaces(t.Context(), "", 10); err != nil || next != "" || !slices.Equal(names, want) {
			t.Errorf("listed %v, %q, %v, want %v", names, next, err, want)
		}
	})
}

// If a move does not end in time, the list fails. An incomplete list would look like a complete one.
func TestListIsNeverCutShort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newListed(t)
		l.own(1, 0)
		began := time.Now()
		names, _, err := l.router.ListNamespaces(t.Context(), "", 10)
		var unavailable *api.UnavailableError
		if !errors.As(err, &unavailable) || time.Since(began) > routing.ResponseTimeout {
			t.Errorf("listed %v, %v after %v", names, err, time.Since(began))
		}
	})
}
