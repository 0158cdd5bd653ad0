package sharding

import (
	"context"
	"iter"
	"strings"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/datagroup"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// WatchEvents implements the Service of the REST API. It reads the feed of this node's
// replica, or asks the leader of the group if there is none. When the namespace moves, it
// continues with the feed of the new group, which does not have the earlier events.
func (r *Router) WatchEvents(ctx context.Context, read api.EventsRead) (iter.Seq2[*leasepb.Event, bool], error) {
	if _, err := r.awaitTopology(ctx); err != nil {
		return nil, err
	}
	if read.After == api.LastIndex {
		now, err := r.eventsAfter(ctx, read.Namespace, read.After, 0)
		if err != nil {
			return nil, err
		}
		read.After = now.Last
		if read.BeganAfter != nil {
			*read.BeganAfter = now.Last
		}
	}
	if read.Until > 0 {
		return r.eventsUntil(ctx, read), nil
	}
	return func(yield func(*leasepb.Event, bool) bool) {
		f := &namespaceFollower{router: r, namespace: read.Namespace, afterIndex: read.After}
		f.subscribe()
		defer f.unsubscribe()
		told := r.core.Now()
		for ctx.Err() == nil && !isChannelClosed(r.stopping) {
			events, lost := f.nextEvents(ctx, told+read.IdleInterval-r.core.Now())
			if lost && !yield(nil, true) {
				return
			}
			for _, e := range events {
				if !strings.HasPrefix(e.Lock, read.Prefix) {
					continue
				}
				if !yield(e, false) {
					return
				}
				told = r.core.Now()
			}
			if events != nil || lost || ctx.Err() != nil || r.core.Now() < told+read.IdleInterval {
				continue
			}
			if !yield(nil, false) {
				return
			}
			told = r.core.Now()
		}
	}, nil
}

// eventsUntil returns the events up to an index that have happened by now. This node's replica may
// lag behind, so the leader is asked. If it does not answer, they count as lost.
func (r *Router) eventsUntil(ctx context.Context, read api.EventsRead) iter.Seq2[*leasepb.Event, bool] {
	return func(yield func(*leasepb.Event, bool) bool) {
		for after := read.After; after < read.Until; {
			got, err := r.eventsAfter(ctx, read.Namespace, after, 0)
			if (err != nil || got.Lost) && !yield(nil, true) || err != nil || got.Events == nil && !got.Lost {
				return
			}
			after = got.Last
			for _, e := range got.Events {
				if e.Index > read.Until || strings.HasPrefix(e.Lock, read.Prefix) && !yield(e, false) {
					return
				}
			}
		}
	}
}

// eventsAfter asks the group's leader for events after an index, and lets it wait for
// them.
func (r *Router) eventsAfter(ctx context.Context, namespace string, after uint64, wait time.Duration) (*shardpb.Events, error) {
	atOnce := &shardpb.EventsQuery{Namespace: namespace, After: after}
	if wait <= 0 {
		return r.queryNamespace[*shardpb.Events](ctx, namespace, atOnce)
	}
	j := &routing.BlockingQuery{ImmediateQuery: atOnce, WaitUntil: r.core.Now() + wait}
	j.Query = &shardpb.EventsQuery{Namespace: namespace, After: after, Wait: true}
	return r.awaitAnswer[*shardpb.Events](ctx, r.core.NewBlockingRequest(lease.HashNamespace(namespace), j), &j.QueryRequest)
}

// followRetryPause is the pause of a namespaceFollower after a query has failed.
const followRetryPause = 200 * time.Millisecond

// namespaceFollower reads the events of a namespace from the group that has the namespace.
type namespaceFollower struct {
	router          *Router
	namespace       string
	afterIndex      uint64                  // up to which it has read all events
	topologyChanged <-chan struct{}         // closed when there is a newer topology
	shard           *datagroup.Shard        // nil while this node has no replica of the group
	subscription    *datagroup.Subscription // to the feed of shard
}

// subscribe subscribes to the feed of the group that has the namespace now, if this node has a replica.
func (f *namespaceFollower) subscribe() {
	t, changed := f.router.core.AdoptedTopology.Watch()
	f.topologyChanged = changed
	sh := f.router.core.FindShard(t.Ring.GroupForHash(lease.HashNamespace(f.namespace)))
	if sh == f.shard {
		return
	}
	f.unsubscribe()
	if f.shard = sh; sh != nil {
		f.subscription = sh.EventFeed.Subscribe(f.namespace, f.afterIndex)
	}
}

func (f *namespaceFollower) unsubscribe() {
	if f.subscription != nil {
		f.subscription.Close()
		f.subscription = nil
	}
}

// NextEvents returns new events, or nil after wait at the latest. lost is as in
// subscription.NextEvents.
func (f *namespaceFollower) nextEvents(ctx context.Context, wait time.Duration) (events []*leasepb.Event, lost bool) {
	if isChannelClosed(f.topologyChanged) {
		f.subscribe()
	}
	if f.subscription == nil {
		return f.queryLeader(ctx, wait)
	}
	events, lost = f.subscription.NextEvents()
	f.afterIndex = f.subscription.AfterIndex
	if events != nil || lost {
		return events, lost
	}
	select {
	case <-f.subscription.EventsReady:
	case <-f.topologyChanged:
	case <-time.After(wait):
	case <-ctx.Done():
	case <-f.router.stopping:
	}
	return nil, false
}

// queryLeader is NextEvents on a node without a replica of the group.
func (f *namespaceFollower) queryLeader(ctx context.Context, wait time.Duration) (events []*leasepb.Event, lost bool) {
	got, err := f.router.eventsAfter(ctx, f.namespace, f.afterIndex, wait)
	if err != nil {
		pause(ctx, f.router.stopping, followRetryPause) // the group has no leader, or is overloaded
		return nil, false
	}
	f.afterIndex = got.Last
	return got.Events, got.Lost
}
