package client

import (
	"cmp"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// maxKnownLeaders bounds the namespaces whose leader a client remembers.
const maxKnownLeaders = 1000

// nodeList chooses the node for each request: the leader of the namespace if it is
// named or confirmed, or else the node that answered last of those that the user named.
type nodeList struct {
	addrs atomic.Pointer[namedAddrs] // stored under mu

	mu sync.Mutex
	// nodes has the named addresses, with an entry for each IP address of a resolved name. It is replaced, never
	// modified.
	nodes   []string
	order   []string // of nodes; the first one is asked next
	leaders map[string]string
	cluster string // that a named node has last reported
	// hints has the leaders that were probed or have failed.
	hints map[string]hint
}

// namedAddrs are the configured addresses. Other nodes are hints. It is immutable.
type namedAddrs struct {
	bases     []string                 // base URLs without passwords
	users     map[string]*url.Userinfo // by base URL
	hostNames func() []*hostName
}

func newNamedAddrs(addrs []string) *namedAddrs {
	a := &namedAddrs{users: make(map[string]*url.Userinfo)}
	for _, addr := range addrs {
		node, user := cutUser(baseURL(addr))
		if node != "" && !slices.Contains(a.bases, node) {
			a.bases = append(a.bases, node)
			a.users[node] = user
		}
	}
	if len(a.bases) == 0 {
		a.bases = []string{"http://" + defaultAddr}
	}
	a.hostNames = sync.OnceValue(func() []*hostName { return findHostNames(a.bases, http.ProxyFromEnvironment) })
	return a
}

func (a *namedAddrs) equal(other *namedAddrs) bool {
	isSameUser := func(a, b *url.Userinfo) bool { return a.String() == b.String() }
	return maps.EqualFunc(a.users, other.users, isSameUser)
}

func newNodeList(addrs []string) *nodeList {
	n := &nodeList{leaders: make(map[string]string), hints: make(map[string]hint)}
	n.addrs.Store(newNamedAddrs(addrs))
	n.nodes, n.order = n.named().bases, n.named().bases
	return n
}

func (n *nodeList) named() *namedAddrs { return n.addrs.Load() }

// baseURL returns the URL of a node for an address such as "10.0.0.1:8080", "" for "".
func baseURL(addr string) string {
	addr = strings.TrimRight(strings.TrimSpace(addr), "/")
	if addr == "" || strings.Contains(addr, "://") {
		return addr
	}
	return "http://" + addr
}

// cutUser takes the user and the password out of a URL, so that errors can show the rest.
func cutUser(base string) (string, *url.Userinfo) {
	u, err := url.Parse(base)
	if err != nil || u.User == nil {
		return base, nil
	}
	user := u.User
	u.User = nil
	return u.String(), user
}

// cutIP splits a node into its base URL and the IP address to connect to, which is "" unless it is a resolved name.
func cutIP(node string) (base, ip string) {
	base, ip, _ = strings.Cut(node, "#")
	return base, ip
}

// isNamed reports whether a node is a configured address, or was resolved from one.
func (n *nodeList) isNamed(node string) bool {
	base, _ := cutIP(node)
	return slices.Contains(n.named().bases, base)
}

// all returns the named nodes. The caller must not modify them.
func (n *nodeList) all() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.nodes
}

// shuffle puts the named nodes in a random order.
func (n *nodeList) shuffle() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.nodes = shuffled(n.nodes)
	n.order = n.nodes
}

func shuffled[T any](items []T) []T {
	items = slices.Clone(items)
	rand.Shuffle(len(items), func(i, j int) { items[i], items[j] = items[j], items[i] })
	return items
}

// after returns the named node that follows another one.
func (n *nodeList) after(node string) string {
	nodes := n.all()
	return nodes[(slices.Index(nodes, node)+1)%len(nodes)]
}

// setIPs replaces the nodes of a configured address, and reports whether it has dropped an IP address. The nodes that
// remain keep their order, whatever order the resolver returns, so that the client stays with one that works.
func (n *nodeList) setIPs(base string, ips []string) (hasDropped bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.isNamed(base) { // it was dropped during the lookup
		return false
	}
	isGone := func(node string) bool {
		nodeBase, ip := cutIP(node)
		return nodeBase == base && !slices.Contains(ips, ip)
	}
	var added []string
	for _, ip := range ips {
		if node := base + "#" + ip; !slices.Contains(n.nodes, node) {
			added = append(added, node)
		}
	}
	replace := func(nodes []string) []string {
		at := slices.IndexFunc(nodes, isGone)
		if at < 0 {
			at = len(nodes)
		}
		return slices.DeleteFunc(slices.Concat(nodes[:at], added, nodes[at:]), isGone)
	}
	hasDropped = slices.ContainsFunc(n.nodes, func(node string) bool { return node != base && isGone(node) })
	n.nodes, n.order = replace(n.nodes), replace(n.order)
	maps.DeleteFunc(n.leaders, func(_, leader string) bool { return isGone(leader) })
	return hasDropped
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
	if i := slices.IndexFunc(n.order, func(node string) bool {
		base, _ := cutIP(node)
		return base == leader
	}); i >= 0 {
		leader = n.order[i] // with the IP address of a configured name
	}
	if namespace == "" || leader == "" || now < n.hints[leader].ignoredUntil {
		return
	}
	if len(n.leaders) >= maxKnownLeaders {
		clear(n.leaders)
	}
	n.leaders[namespace] = leader
}

// copyLeader gives one key of leaders the leader of another, if that is known.
func (n *nodeList) copyLeader(from, to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if leader, known := n.leaders[from]; known {
		n.leaders[to] = leader
	}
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
