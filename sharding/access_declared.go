package sharding

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"lockd/consensus"
	"lockd/internal/access"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

const (
	// comparisonTimeout is how long a comparison of access files waits for a node.
	comparisonTimeout = time.Second
	// comparisonLifetime is how long its result is reused. Anybody can cause a refusal, and so a comparison.
	comparisonLifetime = 200 * time.Millisecond
)

// declaredAccess lays a node's access file over the stored policy. It is safe for concurrent use.
type declaredAccess struct {
	current atomic.Pointer[access.Declaration] // nil without a file
	digest  atomic.Uint64                      // 0 without a file
	// merged is kept, because the guard recognizes an unchanged policy by its address.
	merged atomic.Pointer[access.Policy]

	comparing  sync.Mutex // is held for a whole comparison, so that all who wait share its result
	comparison access.FileComparison
	comparedAt time.Time
}

// over returns the policy that the node serves.
func (d *declaredAccess) over(stored *access.Policy) *access.Policy {
	declared := d.current.Load()
	if declared == nil {
		return stored
	}
	merged := d.merged.Load()
	if merged == nil || merged.Stored != stored || merged.Declared != declared {
		merged = stored.WithDeclaration(declared)
		d.merged.Store(merged) // a race costs a caller only a second check
	}
	return merged
}

// DeclareAccess makes this node serve a declaration in place of the stored issuers and grants. It must not be called
// concurrently with itself.
func (r *Router) DeclareAccess(d *access.Declaration) {
	r.core.declared.digest.Store(d.Digest()) // first, so that other nodes know of a difference before any new holder
	r.core.declared.current.Store(d)
	r.core.AdoptedTopology.Wake()
}

// AccessFileState returns the digest of what this node has declared, which is 0 without a file, and whether its
// current file cannot be used.
func (r *Router) AccessFileState() (digest uint64, isInvalid bool) {
	d := r.core.declared.current.Load()
	return r.core.declared.digest.Load(), d != nil && d.Fault != ""
}

// CompareAccessFiles queries all nodes for the digests of their access files. It needs no leader, and takes at most
// comparisonTimeout. It has no context, because other callers wait for the same result.
func (r *Router) CompareAccessFiles() access.FileComparison {
	t, d := r.Topology(), &r.core.declared
	if t == nil {
		return access.FileComparison{}
	}
	d.comparing.Lock()
	defer d.comparing.Unlock()
	if time.Since(d.comparedAt) < comparisonLifetime {
		return d.comparison
	}
	ctx, cancel := context.WithTimeout(context.Background(), comparisonTimeout)
	defer cancel()
	own := d.digest.Load()
	responses := mapParallel(t.Nodes, func(n *shardpb.Node) *shardpb.Adopted {
		return r.askNode(ctx, consensus.NodeID(n.Id), routing.SystemGroup)
	})
	var result access.FileComparison
	for i, response := range responses {
		switch n := t.Nodes[i]; {
		case response == nil:
			result.MissingNodes = append(result.MissingNodes, n.Name)
		case response.AccessDigest != own && consensus.NodeID(n.Id) != r.core.Self:
			result.DifferentNodes = append(result.DifferentNodes, n.Name)
		}
	}
	d.comparison, d.comparedAt = result, time.Now()
	return result
}
