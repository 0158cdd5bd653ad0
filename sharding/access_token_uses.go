package sharding

import (
	"context"
	"maps"
	"sync"
	"time"

	"lockd/consensus"
	"lockd/internal/access"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

const (
	// tokenUsesTimeout is how long a list of tokens waits for a node. It is short, because people list tokens to revoke
	// one in an emergency.
	tokenUsesTimeout = time.Second
	// tokenUseResolution lets most requests of a busy token get by with a read lock.
	tokenUseResolution = time.Second
)

// tokenUseTable remembers when this process last accepted each token. It is in memory only, so that a request costs
// neither a log entry nor a write. It is safe for concurrent use.
type tokenUseTable struct {
	mu         sync.RWMutex
	since      time.Time
	lastUnixMs map[string]int64 // by the id of the token
}

// start must be called before note. A Core has no clock, so its Router does that.
func (u *tokenUseTable) start(now time.Time) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.since, u.lastUnixMs = now, make(map[string]int64)
}

// note records a use. It keeps the table within twice the size of the policy.
func (u *tokenUseTable) note(id access.TokenID, now time.Time, p *access.Policy) {
	at := now.Truncate(tokenUseResolution).UnixMilli()
	u.mu.RLock()
	isKnown := u.lastUnixMs[string(id)] >= at
	u.mu.RUnlock()
	if isKnown {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.lastUnixMs[string(id)] = max(at, u.lastUnixMs[string(id)])
	if len(u.lastUnixMs) > 2*len(p.Tokens) {
		maps.DeleteFunc(u.lastUnixMs, func(id string, _ int64) bool { return p.FindToken(access.TokenID(id)) == nil })
	}
}

// last returns the time of a token's last use, or the zero time.
func (u *tokenUseTable) last(id access.TokenID) time.Time {
	u.mu.RLock()
	defer u.mu.RUnlock()
	if unixMs, isKnown := u.lastUnixMs[string(id)]; isKnown {
		return time.UnixMilli(unixMs)
	}
	return time.Time{}
}

func (u *tokenUseTable) report() *shardpb.TokenUses {
	u.mu.RLock()
	defer u.mu.RUnlock()
	return &shardpb.TokenUses{SinceUnixMs: u.since.UnixMilli(), LastUnixMs: maps.Clone(u.lastUnixMs)}
}

// NoteTokenUse records that this node has accepted a token.
func (r *Router) NoteTokenUse(id access.TokenID) {
	if t := r.Topology(); t != nil {
		r.core.tokenUses.note(id, time.Now(), r.core.declared.over(t.AccessPolicy))
	}
}

// FirstTokenExpiry is access.Policy.FirstExpiry with the uses at this node. It returns the zero time while the node
// knows no cluster.
func (r *Router) FirstTokenExpiry() time.Time {
	t := r.Topology()
	if t == nil {
		return time.Time{}
	}
	return t.AccessPolicy.FirstExpiry(time.Now(), r.core.tokenUses.last)
}

// TokenUses merges what all nodes have recorded with NoteTokenUse since they started. It needs no leader.
func (r *Router) TokenUses(ctx context.Context) (*access.TokenUses, error) {
	t, err := r.awaitTopology(ctx)
	if err != nil {
		return nil, err
	}
	// A silent node uses the whole timeout, which must stay below the client's.
	ctx, cancel := context.WithTimeout(ctx, min(r.core.ScaleTimeout(tokenUsesTimeout), adoptionTimeout))
	defer cancel()
	reports := mapParallel(t.Nodes, func(n *shardpb.Node) *shardpb.TokenUses {
		id := consensus.NodeID(n.Id)
		return r.queryNode(ctx, id, routing.SystemGroup, &shardpb.AdoptedQuery{TokenUses: true}).GetTokenUses()
	})
	uses := &access.TokenUses{Last: make(map[access.TokenID]time.Time)}
	for i, report := range reports {
		if report == nil {
			uses.MissingNodes = append(uses.MissingNodes, t.Nodes[i].Name)
			continue
		}
		if since := time.UnixMilli(report.SinceUnixMs); since.After(uses.Since) {
			uses.Since = since
		}
		for id, unixMs := range report.LastUnixMs {
			if at := time.UnixMilli(unixMs); at.After(uses.Last[access.TokenID(id)]) {
				uses.Last[access.TokenID(id)] = at
			}
		}
	}
	return uses, nil
}
