package sharding

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// Nodes without a replica of the group return the same events as the others, and answer
// blocking reads.
func TestNodesWithoutAReplica(t *testing.T) { inBubble(t, testNodesWithoutAReplica) }

func testNodesWithoutAReplica(t *testing.T) {
	nodes := startReplicas(t, 3, 1)
	group := nodes[0].core.Topology().Ring.GroupForHash(lease.HashNamespace("jobs"))
	var told [3][]string
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done, without := make(chan struct{}), 0
	for i, n := range nodes {
		if n.core.FindShard(group) == nil {
			without++
		}
		events, err := n.WatchEvents(ctx, api.EventsRead{Namespace: "jobs", Prefix: "watched/", After: api.LastIndex, IdleInterval: time.Minute})
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			for e, lost := range events {
				if lost || e == nil {
					t.Errorf("lost %v, event %v", lost, e)
					continue
				}
				told[i] = append(told[i], fmt.Sprintf("%d %v %s", e.Index, e.Type, e.Lock))
				if len(told[i]) == 6 {
					break
				}
			}
			done <- struct{}{}
		}()
	}
	if without != 2 {
		t.Fatalf("%d nodes have no replica", without)
	}
	for i := range 3 {
		for _, lock := range []string{"watched/l", "other"} {
			before, _, err := nodes[i].ReadLock(t.Context(), api.LockRead{Namespace: "jobs", Lock: lock})
			if err != nil {
				t.Fatal(err)
			}
			changed := make(chan *leasepb.LockView)
			go func() {
				next, _, err := nodes[i].ReadLock(ctx, api.LockRead{Namespace: "jobs", Lock: lock, AfterIndex: before.Index, Wait: time.Minute})
				if err != nil {
					t.Error(err)
				}
				changed <- next
			}()
			r, err := nodes[i].ExecuteCommand(t.Context(), oneShot("jobs", lock, time.Minute, 0))
			if err != nil {
				t.Fatal(err)
			}
			if v := <-changed; v.GetIndex() <= before.Index {
				t.Errorf("a reader got %v after %v", v, before)
			}
			if _, err := nodes[i].ExecuteCommand(t.Context(), release(r.Grants[0])); err != nil {
				t.Fatal(err)
			}
		}
	}
	for range nodes {
		<-done
	}
	if !slices.Equal(told[0], told[1]) || !slices.Equal(told[0], told[2]) {
		t.Errorf("told %v\n%v\n%v", told[0], told[1], told[2])
	}
	// An event from before the watch, also on nodes without a replica.
	first := greatestFirstCounter(nodes[0].Topology()) + 1
	for _, n := range nodes {
		events, err := n.WatchEvents(ctx, api.EventsRead{Namespace: "jobs", After: first, IdleInterval: time.Minute})
		if err != nil {
			t.Fatal(err)
		}
		for e, lost := range events {
			if lost || e.GetIndex() != first+1 {
				t.Errorf("after %d: %v, lost %v", first, e, lost)
			}
			break
		}
		// Up to an index, without those of other locks behind it.
		events, err = n.WatchEvents(ctx, api.EventsRead{Namespace: "jobs", Prefix: "watched/", After: first, Until: first + 2})
		if err != nil {
			t.Fatal(err)
		}
		for e := range events {
			if e == nil || e.Index > first+2 {
				t.Errorf("up to %d: %v", first+2, e)
				break
			}
		}
	}
}
