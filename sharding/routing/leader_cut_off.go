package routing

import (
	"time"

	"lockd/api"
	"lockd/sharding/shardpb"
)

// A partition has cut this node off from most of its peers, or from the majority of a group, but clients still reach
// it. A keepalive that waited here for a leader would use up the time in which its holder could renew at another node.
// So it fails as soon as it has no leader to try (R39).

var errCutOff = &api.UnavailableError{
	RetryAfter: 100 * time.Millisecond,
	Reason:     "this node is cut off from most of the nodes that it needs",
}

// isCutOffRenewal reports whether the request should fail instead of waiting for a leader (R39). A balancer may send
// several retries in a row to this node, and a TTL of 10 s has room for only four searches.
func (lr *LeaderRequest) isCutOffRenewal() bool {
	isRenewal := false
	switch j := lr.job.(type) {
	case *KeepaliveBatch, *LockCheckBatch:
		isRenewal = true
	case *QueryRequest:
		_, isRenewal = j.Query.(*shardpb.ChangeTTL)
	}
	return isRenewal && lr.search.requests.Links.IsCutOffFrom(uint64(lr.search.group))
}
