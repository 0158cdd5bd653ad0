package sim

import (
	"math/rand"
	"sync"
	_ "unsafe" // for go:linkname

	_ "go.etcd.io/etcd/raft/v3" // defines the variable
)

// raftRand is the source of the raft library's election timeouts. The library seeds it
// from the clock.
//
//go:linkname raftRand go.etcd.io/etcd/raft/v3.globalRand
var raftRand *struct {
	mu   sync.Mutex
	rand *rand.Rand
}

// seedRaft makes the next election timeouts depend on the seed alone.
func seedRaft(seed int64) {
	raftRand.mu.Lock()
	defer raftRand.mu.Unlock()
	raftRand.rand = rand.New(rand.NewSource(seed))
}
