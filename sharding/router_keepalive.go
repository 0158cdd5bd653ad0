package sharding

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"time"

	"lockd/api"
	"lockd/consensus"
	"lockd/lease"
	"lockd/sharding/routing"
)

// Keepalive implements the Service of the REST API. It sends one query to each group, all at the same time. Once a
// lease is renewed, the others get only a limited time: a client that gives up on the response loses the locks of
// all groups. A lease that is left out gets api.ErrOutcomeUnknown.
func (r *Router) Keepalive(ctx context.Context, ids []lease.ID) []lease.KeepaliveResult {
	if len(ids) == 1 {
		return []lease.KeepaliveResult{r.KeepaliveLocks(ctx, ids[0], nil)}
	}
	out := routing.NewKeepaliveResults(ids)
	topology, err := r.awaitTopology(ctx)
	if err != nil {
		for i := range out {
			out[i].Err = err
		}
		return out
	}
	batches := routing.SplitByGroup(topology.Ring, out)
	// Queries that outlast this call still write to out, so the response is a copy.
	finished := r.collectRenewals(ctx, batches, len(ids))
	response := routing.NewKeepaliveResults(ids)
	for i, id := range ids {
		if result := finished[id]; result != nil {
			response[i] = *result
		} else {
			response[i].Err = api.ErrOutcomeUnknown
		}
	}
	return response
}

// KeepaliveInBackground implements the Service of the REST API.
func (r *Router) KeepaliveInBackground(ctx context.Context, id lease.ID) lease.KeepaliveResult {
	return r.renewLease(ctx, singleRenewal{lease: id, inBackground: true})
}

// singleRenewal is a keepalive of one lease. Its options are those of routing.KeepaliveBatch.
type singleRenewal struct {
	lease        lease.ID
	checks       []*lease.LockCheck
	inBackground bool
}

func (r *Router) renewLease(ctx context.Context, renewal singleRenewal) lease.KeepaliveResult {
	topology, err := r.awaitTopology(ctx)
	if err != nil {
		return lease.KeepaliveResult{Lease: renewal.lease, Err: err}
	}
	out := routing.NewKeepaliveResults([]lease.ID{renewal.lease})
	b := routing.SplitByGroup(topology.Ring, out)[0]
	b.Checks = renewal.checks
	b.InBackground = renewal.inBackground
	if err := r.runRequest(ctx, r.core.NewRequestByHash(b.Hash(), b)); err != nil {
		b.FailRemaining(err)
	}
	return out[0]
}

// renewalReport has final results of some leases of one group.
type renewalReport struct {
	group   consensus.GroupID
	results []*lease.KeepaliveResult
}

// collectRenewals runs the batches, and returns the results that arrive in time. The remaining queries continue until
// their own time limit, which shows whether their groups are slow or down.
func (r *Router) collectRenewals(
	ctx context.Context, batches []*routing.KeepaliveBatch, leaseCount int,
) map[lease.ID]*lease.KeepaliveResult {
	began := time.Now()
	reports := make(chan renewalReport, leaseCount) // each report has at least one lease, so no send blocks
	pending := make(map[consensus.GroupID]*pendingRenewals, len(batches))
	for _, b := range batches {
		group, leases := b.Group(), b.Leases()
		first := slices.MinFunc(leases, func(a, b lease.ID) int { return bytes.Compare(a[:], b[:]) })
		pending[group] = &pendingRenewals{count: len(leases), firstLease: first}
		b.OnResults = func(results []*lease.KeepaliveResult, roundTrip time.Duration) {
			r.core.renewalPace.noteRoundTrip(group, roundTrip)
			reports <- renewalReport{group, results}
		}
		r.core.Run(r.core.NewRequestByHash(b.Hash(), b), func(err error) {
			if err != nil {
				b.FailRemaining(err)
			}
		})
	}

	finished := make(map[lease.ID]*lease.KeepaliveResult, leaseCount)
	timeout := maxClientTimeout
	var cutoff <-chan time.Time // nil until there is a renewal to lose
	isExtended := false
	for len(pending) > 0 {
		select {
		case report := <-reports:
			for _, result := range report.results {
				finished[result.Lease] = result
				if result.Err == nil && !isExtended && (cutoff == nil || result.TTL/clientTimeoutsPerTTL < timeout) {
					timeout = min(timeout, result.TTL/clientTimeoutsPerTTL)
					cutoff = time.After(timeout/2 - time.Since(began))
				}
			}
			pending[report.group].count -= len(report.results)
			if pending[report.group].count == 0 {
				delete(pending, report.group)
			}
		case <-cutoff:
			switch {
			case len(reports) > 0: // results that have arrived are never left out
				cutoff = time.After(0)
			case isExtended:
				return finished
			default:
				isExtended = true
				cutoff = time.After(r.core.renewalPace.extendedWait(pending, timeout) - time.Since(began))
			}
		case <-ctx.Done():
			return finished
		}
	}
	return finished
}

// The Go and Python clients wait for a keepalive for a sixth of the TTL, and at most for maxClientTimeout. A batch
// normally uses half of that time, and leaves the rest to the network.
const (
	clientTimeoutsPerTTL = 6
	maxClientTimeout     = 3 * time.Second
)

// pendingRenewals are the leases of a batch for which one group has no result yet.
type pendingRenewals struct {
	count      int
	firstLease lease.ID // the lowest id, by which a retry of the batch is recognized
}

// maxSkippedBatches bounds renewalPace.skipped.
const maxSkippedBatches = 4096

// renewalPace distinguishes slow groups from those that are down. Without it, every batch would leave out the leases
// of a group behind a slow link. The zero value is ready for concurrent use.
type renewalPace struct {
	mu         sync.Mutex
	roundTrips map[consensus.GroupID]time.Duration // of the last query; 0 if it failed
	skipped    map[lease.ID]bool                   // by firstLease: batches that last did not wait for a group
}

func (p *renewalPace) noteRoundTrip(group consensus.GroupID, roundTrip time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.roundTrips == nil {
		p.roundTrips = make(map[consensus.GroupID]time.Duration)
	}
	p.roundTrips[group] = roundTrip
}

// extendedWait returns for how long after its arrival a batch waits for groups that have missed the usual cutoff.
//
// A group gets somewhat more than its last round trip, as far as that fits into the client's timeout. If the round trip
// itself does not fit, no single response suits everybody: a client with that timeout needs the other leases now, and
// a more patient one needs this group too. Such a batch therefore waits every second time.
func (p *renewalPace) extendedWait(
	pending map[consensus.GroupID]*pendingRenewals, clientTimeout time.Duration,
) (wait time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.skipped == nil || len(p.skipped) >= maxSkippedBatches {
		p.skipped = make(map[lease.ID]bool)
	}
	inTime := clientTimeout * 5 / 6
	for group, batch := range pending {
		switch roundTrip := p.roundTrips[group]; {
		case roundTrip <= inTime:
			wait = max(wait, min(roundTrip*3/2, inTime))
		case p.skipped[batch.firstLease]:
			delete(p.skipped, batch.firstLease)
			wait = max(wait, roundTrip*3/2)
		default:
			p.skipped[batch.firstLease] = true
		}
	}
	return wait
}
