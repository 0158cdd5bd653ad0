package client

import (
	"cmp"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"
)

// maxKnownLeaders bounds the namespaces whose leader a client remembers.
const maxKnownLeaders = 1000

// nodeList chooses the node for each request: the leader of the namespace if it is
// named or confirmed, or else the node that answered last of those that the user named.
type nodeList struct {
	named []string // base URLs; never changed. Other nodes are hints.

	mu      sync.Mutex
	order   []string // of the named nodes; the first one is asked next
	leaders map[string]string
	cluster string // that a named node has last reported
	// hints has the leaders that were probed or have failed.
	hints map[string]hint
}

func newNodeList(addrs []string) *nodeList {
	n := &nodeList{leaders: make(map[string]string), hints: make(map[string]hint)}
	for _, addr := range addrs {
		if node := baseURL(addr); node != "" && !slices.Contains(n.named, node) {
			n.named = append(n.named, node)
		}
	}
	if len(n.named) == 0 {
		n.named = []string{"http://" + defaultAddr}
	}
	n.order = n.named
	return n
}

// baseURL returns the URL of a node for an address such as "10.0.0.1:8080", "" for "".
func baseURL(addr string) string {
	addr = strings.TrimRight(strings.TrimSpace(addr), "/")
	if addr == "" || strings.Contains(addr, "://") {
		return addr
	}
	return "http://" + addr
}

func (n *nodeList) isNamed(node string) bool { return slices.Contains(n.named, node) }

// after returns the named node that follows another one.
func (n *nodeList) after(node string) string {
	return n.named[(slices.Index(n.named, node)+1)%len(n.named)]
}

// choose returns the node to ask about a namespace, "" for requests about several. busy
// has the nodes of open requests that wait for the same: the new request goes to the one
// that has the fewest of them.
func (n *nodeList) choose(now time.Duration, namespace string, busy []string) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	leader, known := n.leaders[namespace]
	if known && !slices.Contains(busy, leader) && (n.isNamed(leader) || n.isConfirmed(now, leader)) {
		return leader
	}
	openRequests := func(node string) (count int) {
		for _, other := range busy {
			if other == node {
				count++
			}
		}
		return count
	}
	// The first one of several.
	return slices.MinFunc(n.order, func(a, b string) int { return cmp.Compare(openRequests(a), openRequests(b)) })
}

// leaderURL returns the URL of the leader that an answer from node has named, or "". The
// leader is asked with the scheme of node, so its certificate is checked in the same way.
func leaderURL(node, leaderAddr string) string {
	scheme, _, _ := strings.Cut(node, "://")
	leader := scheme + "://" + leaderAddr
	if u, err := url.Parse(leader); err != nil || leaderAddr == "" || u.Host != leaderAddr {
		return "" // no address
	}
	return leader
}

// noteLeader remembers the leader of a namespace. An empty namespace or leader is ignored.
func (n *nodeList) noteLeader(now time.Duration, namespace, leader string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if namespace == "" || leader == "" || now < n.hints[leader].ignoredUntil {
		return
	}
	if len(n.leaders) >= maxKnownLeaders {
		clear(n.leaders)
	}
	n.leaders[namespace] = leader
}

func (n *nodeList) forgetLeader(namespace string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.leaders, namespace)
}

// noteFailure has the next request go elsewhere. A node that is unusable, rather than
// unable to help for the moment, is not taken for a leader again for a while.
func (n *nodeList) noteFailure(now time.Duration, node string, isUnusable bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	known := len(n.leaders)
	maps.DeleteFunc(n.leaders, func(_, leader string) bool { return leader == node })
	if wasLeader := len(n.leaders) < known; isUnusable && (wasLeader || !n.isNamed(node)) {
		h := n.hints[node]
		h.ignoredUntil = now + failedHintPause
		n.hints[node] = h
	}
	// Of several requests that fail at one node, only the first moves on.
	if n.order[0] == node {
		n.order = slices.Concat(n.order[1:], n.order[:1])
	}
}
