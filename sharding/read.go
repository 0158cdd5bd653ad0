package sharding

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/api"
	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/datagroup"
	"lockd/sharding/ring"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// ReadLock implements the Service of the REST API.
func (r *Router) ReadLock(ctx context.Context, read api.LockRead) (*leasepb.LockView, time.Duration, error) {
	if !read.IsUrgent {
		r.turnstile.Enter()
		defer r.turnstile.Leave()
	}
	topology, err := r.awaitTopology(ctx)
	if err != nil {
		return nil, 0, err
	}
	id := topology.Ring.GroupForHash(lease.HashNamespace(read.Namespace))
	if g, ok := r.core.FindGroup(id).(*consensus.Group); ok && read.Stale {
		view, staleFor, err := readStaleLock(ctx, g, read)
		if !errors.Is(err, lease.ErrWrongGroup) {
			return view, staleFor, err
		}
	}
	e, answer, err := r.core.NewLockRead(read)
	v, err := finishRequest(ctx, r, e, answer, err)
	if read.Wait > 0 && errors.Is(err, routing.ErrStopping) {
		// The present state ends the wait. After an error, clients of Consul would give up their locks.
		read.AfterIndex, read.Wait = 0, 0
		return r.ReadLock(ctx, read)
	}
	if err == nil && needsFenceCheck(topology, v) {
		v, err = r.withFenceFromHome(ctx, v)
	}
	// The check of one grant shows no times, and must not wait for other groups to get them.
	isCheck := read.Token != 0 || read.Lease != lease.ID{}
	if err == nil && !isCheck && !read.Stale {
		v = r.withHolderTimes(ctx, []*leasepb.LockView{v})[0]
	}
	return v, -1, err
}

// readStaleLock reads a lock from this node's replica, and returns for how long the replica
// has had no contact with its leader.
func readStaleLock(ctx context.Context, g *consensus.Group, read api.LockRead) (*leasepb.LockView, time.Duration, error) {
	staleFor := g.SinceLastContact()
	var view *leasepb.LockView
	answered := make(chan error, 1)
	c := &routing.ReplicaCall{Respond: func(answer proto.Message, err error) {
		view, _ = answer.(*leasepb.LockView)
		answered <- err
	}}
	g.QueryStale(datagroup.StaleLockQuery{Namespace: read.Namespace, Lock: read.Lock, HoldersAfter: read.HoldersAfter}, c.Applied)
	var err error
	select {
	case err = <-answered:
	case <-time.After(routing.ResponseTimeout):
		return nil, 0, routing.ErrNoResponse
	case <-ctx.Done():
		return nil, 0, ctx.Err()
	}
	switch {
	case routing.IsOverloaded(err):
		err = routing.ErrOverloaded
	case errors.Is(err, consensus.ErrStopped):
		err = routing.ErrStopping
	}
	return view, staleFor, err
}

// ReadHistory implements the Service of the REST API.
func (r *Router) ReadHistory(ctx context.Context, namespace, lock string) (*leasepb.LockHistory, error) {
	r.turnstile.Enter()
	defer r.turnstile.Leave()
	if _, err := r.awaitTopology(ctx); err != nil {
		return nil, err
	}
	q := &shardpb.HistoryQuery{Namespace: namespace, Lock: lock}
	return r.queryNamespace[*leasepb.LockHistory](ctx, namespace, q)
}

func (r *Router) queryGroup[T proto.Message](ctx context.Context, id consensus.GroupID, q proto.Message) (T, error) {
	j := &routing.QueryRequest{Query: q}
	return r.awaitAnswer[T](ctx, r.core.NewLeaderRequest(id, j), j)
}

func (r *Router) queryNamespace[T proto.Message](ctx context.Context, namespace string, q proto.Message) (T, error) {
	j := &routing.QueryRequest{Query: q}
	return r.awaitAnswer[T](ctx, r.core.NewRequestByHash(lease.HashNamespace(namespace), j), j)
}

func (r *Router) awaitAnswer[T proto.Message](ctx context.Context, e *routing.LeaderRequest, j *routing.QueryRequest) (T, error) {
	if err := r.runQuery(ctx, e, j.Query); err != nil {
		j.Err = err
	}
	return routing.TypedResponse[T](e.Group(), j)
}

// ReadLease implements the Service of the REST API.
func (r *Router) ReadLease(ctx context.Context, id lease.ID) (*leasepb.LeaseView, error) {
	topology, err := r.awaitTopology(ctx)
	if err != nil {
		return nil, err
	}
	v, err := r.ReadHomeLease(ctx, id)
	if err != nil {
		return nil, err
	}
	if alive, err := r.addRemoteLocks(ctx, topology.Ring, []*leasepb.LeaseView{v}); len(alive) == 0 {
		return nil, cmp.Or(err, error(lease.ErrLeaseNotFound))
	}
	return v, nil
}

// ReadHomeLease reads a lease from its home group, without its locks in other groups.
func (r *Router) ReadHomeLease(ctx context.Context, id lease.ID) (*leasepb.LeaseView, error) {
	if _, err := r.awaitTopology(ctx); err != nil {
		return nil, err
	}
	j := &routing.QueryRequest{Query: &shardpb.LeaseQuery{Lease: id[:]}}
	return r.awaitAnswer[*leasepb.LeaseView](ctx, r.core.NewRequestByHash(id.HomeHash(), j), j)
}

// addRemoteLocks adds the locks that leases have in other groups than their home group. It
// omits leases that have ended meanwhile: otherwise a lease could be shown as alive but
// without locks, a state that never existed.
func (r *Router) addRemoteLocks(ctx context.Context, ring *ring.Ring, leases []*leasepb.LeaseView) (alive []*leasepb.LeaseView, err error) {
	type remoteRead struct {
		of         *leasepb.LeaseView
		group      consensus.GroupID
		namespaces []string // of the group
		answer     *leasepb.LeaseView
	}
	var remoteReads []*remoteRead
	for _, v := range leases {
		from := len(remoteReads)
		for _, namespace := range v.RemoteNamespaces {
			group := ring.GroupForHash(lease.HashNamespace(namespace))
			at := slices.IndexFunc(remoteReads[from:], func(read *remoteRead) bool { return read.group == group })
			if at < 0 {
				at = len(remoteReads) - from
				remoteReads = append(remoteReads, &remoteRead{of: v, group: group})
			}
			remoteReads[from+at].namespaces = append(remoteReads[from+at].namespaces, namespace)
		}
	}
	errs := mapParallel(remoteReads, func(read *remoteRead) (err error) {
		read.answer, err = r.queryNamespace[*leasepb.LeaseView](ctx, read.namespaces[0], &shardpb.RemoteLeaseQuery{
			Lease: read.of.Lease, Namespaces: read.namespaces,
		})
		return err
	})
	for i, read := range remoteReads {
		if errs[i] != nil {
			return nil, fmt.Errorf("read the lease's locks in group %d: %w", read.group, errs[i])
		}
		read.of.Locks = append(read.of.Locks, read.answer.GetLocks()...)
		read.of.Waiting = append(read.of.Waiting, read.answer.GetWaiting()...)
	}
	errs = mapParallel(leases, func(v *leasepb.LeaseView) (err error) {
		if len(v.RemoteNamespaces) > 0 {
			_, err = r.readLeaseTimes(ctx, lease.IDFromBytes(v.Lease))
		}
		return err
	})
	for i, v := range leases {
		switch {
		case errors.Is(errs[i], lease.ErrLeaseNotFound):
			continue
		case errs[i] != nil:
			return nil, errs[i]
		case len(v.RemoteNamespaces) > 0:
			byName := func(a, b *leasepb.Grant) int {
				return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Lock, b.Lock))
			}
			slices.SortFunc(v.Locks, byName)
			slices.SortFunc(v.Waiting, byName)
		}
		alive = append(alive, v)
	}
	return alive, nil
}

// maxParallelQueries is the maximum number of queries that one request sends at the same time.
const maxParallelQueries = 32

// mapParallel returns the results of f for all items, in their order. Up to maxParallelQueries calls
// run at the same time.
func mapParallel[T, R any](items []T, f func(T) R) []R {
	results := make([]R, len(items))
	var next atomic.Int64
	var asking sync.WaitGroup
	for range min(len(items), maxParallelQueries) {
		asking.Go(func() {
			for i := next.Add(1) - 1; i < int64(len(items)); i = next.Add(1) - 1 {
				results[i] = f(items[i])
			}
		})
	}
	asking.Wait()
	return results
}

// ListLocks implements the Service of the REST API.
func (r *Router) ListLocks(ctx context.Context, page api.LocksPage) (locks []*leasepb.LockView, next string, err error) {
	if _, err := r.awaitTopology(ctx); err != nil {
		return nil, "", err
	}
	got, err := r.queryNamespace[*shardpb.Page](ctx, page.Namespace, &shardpb.LocksQuery{
		Namespace: page.Namespace, Prefix: page.Prefix, After: page.After, HeldOnly: page.HeldOnly, Limit: int64(page.Limit),
		Contains: page.Contains, IgnoreCase: page.IgnoreCase,
	})
	if err != nil {
		return nil, "", err
	}
	if got.More && len(got.Locks) > 0 {
		next = got.Locks[len(got.Locks)-1].Lock
	}
	return r.withHolderTimes(ctx, got.Locks), next, nil
}

func patternMessages(patterns []lease.LockPattern) (messages []*shardpb.LockPattern) {
	for _, p := range patterns {
		messages = append(messages, &shardpb.LockPattern{Namespace: p.Namespace, Lock: p.Lock})
	}
	return messages
}

// ListLeases implements the Service of the REST API. Without a namespace, it merges the pages of all groups.
func (r *Router) ListLeases(
	ctx context.Context, o lease.ListOptions,
) (leases []*leasepb.LeaseView, next string, err error) {
	topology, err := r.awaitTopology(ctx)
	if err != nil {
		return nil, "", err
	}
	q := &shardpb.LeasesQuery{
		Namespace: o.Namespace, Limit: int64(o.Limit), DayOnly: o.DayOnly, LongOnly: o.LongOnly,
		Owner: o.Owner, IgnoreCase: o.IgnoreCase, Patterns: patternMessages(o.Patterns),
	}
	if o.After != "" {
		id, err := lease.ParseID(o.After)
		if err != nil {
			return nil, "", err
		}
		q.After = id[:]
	}
	pages, err := r.queryPages(ctx, o.Namespace, q)
	if err != nil {
		return nil, "", err
	}
	byID := func(a, b *leasepb.LeaseView) int { return bytes.Compare(a.Lease, b.Lease) }
	leases, more := routing.MergePages(pages, (*shardpb.Page).GetLeases, byID, o.Limit)
	if more {
		next = lease.IDFromBytes(leases[len(leases)-1].Lease).String()
	}
	leases, err = r.addRemoteLocks(ctx, topology.Ring, leases)
	return leases, next, err
}

// queryPages returns the page of a namespace's group, or the pages of all groups if namespace is "".
func (r *Router) queryPages(ctx context.Context, namespace string, q proto.Message) ([]*shardpb.Page, error) {
	if namespace == "" {
		return r.scanAllGroups[*shardpb.Page](ctx, q)
	}
	page, err := r.queryNamespace[*shardpb.Page](ctx, namespace, q)
	return []*shardpb.Page{page}, err
}

// ListNamespaces implements the Service of the REST API. It merges the pages of all groups.
func (r *Router) ListNamespaces(ctx context.Context, after string, limit int) (names []string, next string, err error) {
	pages, err := r.scanAllGroups[*shardpb.Page](ctx, &shardpb.NamespacesQuery{After: after, Limit: int64(limit)})
	if err != nil {
		return nil, "", err
	}
	names, next = routing.MergeNamespaces(pages, limit)
	return names, next, nil
}

// ListTransactions implements the Service of the REST API.
func (r *Router) ListTransactions(ctx context.Context) (v api.Transactions, err error) {
	parts, err := r.scanAllGroups[*shardpb.InFlight](ctx, &shardpb.TransactionsQuery{})
	if err != nil {
		return v, err
	}
	var all shardpb.InFlight
	for _, part := range parts {
		all.Transactions = append(all.Transactions, part.Transactions...)
		all.Intents = append(all.Intents, part.Intents...)
	}
	byID := func(a, b *shardpb.InFlightTransaction) int {
		return cmp.Or(cmp.Compare(a.Home, b.Home), cmp.Compare(a.Number, b.Number))
	}
	for _, t := range sortDistinct(all.Transactions, byID) {
		v.Transactions = append(v.Transactions, transactionView(t))
	}
	byLock := func(a, b *shardpb.InDoubt) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Lock, b.Lock))
	}
	for _, intent := range sortDistinct(all.Intents, byLock) {
		v.Intents = append(v.Intents, api.Intent{
			Transaction: transactionName(intent.Home, intent.Number), LeaseID: lease.IDFromBytes(intent.Lease).String(),
			Namespace: intent.Namespace, Lock: intent.Lock, AgeMillis: knownAgeMillis(&intent.AgeMs),
		})
	}
	return v, nil
}

// sortDistinct sorts the items of several groups, and keeps one of those that are equal: during a move,
// two groups can return the same item.
func sortDistinct[T any](items []T, compare func(a, b T) int) []T {
	slices.SortFunc(items, compare)
	return slices.CompactFunc(items, func(a, b T) bool { return compare(a, b) == 0 })
}

func transactionView(t *shardpb.InFlightTransaction) api.Transaction {
	view := api.Transaction{
		ID: transactionName(t.Home, t.Number), LeaseID: lease.IDFromBytes(t.Lease).String(), State: api.TransactionPending,
		Round: t.Round, WaitingFor: t.WaitingFor, AgeMillis: knownAgeMillis(&t.AgeMs),
	}
	if t.Committed {
		view.State = api.TransactionCommitted
	}
	for _, lock := range t.Locks {
		view.Locks = append(view.Locks, api.LockName{Namespace: lock.Namespace, Lock: lock.Lock})
	}
	return view
}

func transactionName(home, number uint64) string { return fmt.Sprintf("%016x-%d", home, number) }

// knownAgeMillis returns nil for an age that the leader does not know.
func knownAgeMillis(millis *int64) *int64 {
	if *millis < 0 {
		return nil
	}
	return millis
}

func (r *Router) runNamespaceScans(ctx context.Context, query proto.Message) []*routing.NamespaceScan {
	requests, scans := r.core.NewNamespaceScans(query)
	run := func(e *routing.LeaderRequest) error { return r.runQuery(ctx, e, query) }
	for i, err := range mapParallel(requests, run) {
		scans[i].Err = cmp.Or(err, scans[i].Err)
	}
	return scans
}

func (r *Router) scanAllGroups[T proto.Message](ctx context.Context, query proto.Message) ([]T, error) {
	if _, err := r.awaitTopology(ctx); err != nil {
		return nil, err
	}
	return routing.ScanResponses[T](r.runNamespaceScans(ctx, query))
}
