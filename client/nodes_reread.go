package client

import (
	"fmt"
	"maps"
	"slices"
	"sync"
)

// A service can run for longer than any of the nodes that it knew at its start, while lockd run or an operator keeps
// the file "addresses" current. So a client whose addresses are from that file reads it again after each failure. A
// holder has no time to wait for every dead address first.
//
// But the file may have been prepared for a move to another cluster, which would grant the same locks again. So a new
// address is unproven until it has responded: its requests name the cluster that the client has seen, and only that
// cluster's responses count. The old addresses stay in use beside a changed file, until one of two things happens:
//
//   - One of the file's addresses responds, and so confirms the file. Its other addresses stay unproven, so a stray
//     node of another cluster never takes over.
//   - All addresses fail, old and new. The client forgets its cluster, and the next response names the new one.

// addressFile is the source of a client's addresses.
type addressFile struct {
	path     string     // "" if the addresses are from elsewhere
	reading  sync.Mutex // guards isBroken
	isBroken bool       // the last read has failed, and was reported

	mu        sync.Mutex
	listed    *namedAddrs // the file's last usable content; nil before the first reread
	isPending bool        // the old addresses are in use beside the listed ones
	unproven  []string    // base URLs
	cluster   string      // of the last response that has counted, or ""
	failed    []string    // nodes, since the last response
}

func (f *addressFile) noteResponse() {
	if f.path == "" {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.failed = nil
}

// noteFailure reports whether the file should be read. Without a known cluster, nothing can prove a new address, so it
// has to wait until all others have failed.
func (f *addressFile) noteFailure(node string, nodes *nodeList) (shouldRead bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !slices.Contains(f.failed, node) {
		f.failed = append(f.failed, node)
	}
	return f.cluster != "" || f.haveAllFailed(nodes)
}

// haveAllFailed needs f.mu.
func (f *addressFile) haveAllFailed(nodes *nodeList) bool {
	return !slices.ContainsFunc(nodes.all(), func(node string) bool { return !slices.Contains(f.failed, node) })
}

// requiredCluster returns the cluster for which a node has to respond, or "" if any will do.
func (f *addressFile) requiredCluster(node string) string {
	if f.path == "" {
		return ""
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if base, _ := cutIP(node); slices.Contains(f.unproven, base) {
		return f.cluster
	}
	return ""
}

// admit records that a node has responded for a cluster. If the response must not count, it returns the cluster that
// was required. The request may have been sent before the client knew that one.
func (f *addressFile) admit(node, cluster string, nodes *nodeList) (required string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	base, _ := cutIP(node)
	if slices.Contains(f.unproven, base) && f.cluster != "" && cluster != f.cluster {
		return f.cluster
	}
	if cluster == "" || !nodes.isNamed(node) {
		return ""
	}
	f.cluster = cluster
	f.unproven = slices.DeleteFunc(f.unproven, func(other string) bool { return other == base })
	if f.isPending && slices.Contains(f.listed.bases, base) {
		f.dropOld(nodes)
	}
	return ""
}

// follow applies the file's content after a failure. next is nil if the file is unusable.
func (f *addressFile) follow(next *namedAddrs, nodes *nodeList, shuffles bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.listed == nil {
		f.listed = nodes.named()
	}
	if next != nil && !next.equal(f.listed) {
		isUnproven := func(base string) bool { return !nodes.isNamed(base) || slices.Contains(f.unproven, base) }
		isProven := func(base string) bool { return !isUnproven(base) }
		old := slices.DeleteFunc(slices.Clone(nodes.named().bases), isUnproven)
		f.unproven = slices.DeleteFunc(slices.Clone(next.bases), isProven)
		f.listed, f.isPending = next, true
		nodes.replace(next.with(old, nodes.named()), shuffles)
	}
	if f.isPending && (f.cluster == "" || f.haveAllFailed(nodes)) {
		f.cluster, f.failed = "", nil
		f.dropOld(nodes)
	}
}

// dropOld leaves only the listed addresses in use. f.mu is held.
func (f *addressFile) dropOld(nodes *nodeList) {
	f.isPending = false
	nodes.replace(f.listed, false)
}

// with returns the addresses and some of those of other.
func (a *namedAddrs) with(bases []string, other *namedAddrs) *namedAddrs {
	all := newNamedAddrs(slices.Concat(a.bases, bases))
	for _, base := range bases {
		all.users[base] = other.users[base]
	}
	maps.Copy(all.users, a.users)
	return all
}

// rereadAddrsAfterFailure reads the file again. After an error, its last content stays.
func (c *Client) rereadAddrsAfterFailure(node string) {
	file := &c.addrFile
	if file.path == "" {
		return
	}
	if shouldRead := file.noteFailure(node, c.nodes); !shouldRead {
		return
	}
	if !file.reading.TryLock() {
		return // another request is reading it, and a slow disk must stop only that one
	}
	defer file.reading.Unlock()
	next, err := c.readAddrFile()
	if err != nil && !file.isBroken {
		c.warn(fmt.Sprintf("%s: %v; the previous addresses stay in use", directoryVariable, err))
	}
	file.isBroken = err != nil
	before := c.nodes.named()
	file.follow(next, c.nodes, c.ShuffleAddrs)
	c.stopLookupsIfReplaced(before)
}

// admitResponse is addressFile.admit for any client.
func (c *Client) admitResponse(node, cluster string) (required string) {
	if c.addrFile.path == "" {
		return ""
	}
	before := c.nodes.named()
	required = c.addrFile.admit(node, cluster, c.nodes)
	c.stopLookupsIfReplaced(before)
	return required
}

// stopLookupsIfReplaced stops the lookups of earlier addresses, because Close knows only the current ones.
func (c *Client) stopLookupsIfReplaced(addrs *namedAddrs) {
	if addrs != c.nodes.named() {
		stopLookups(addrs.hostNames())
	}
}

func (c *Client) readAddrFile() (*namedAddrs, error) {
	addrs, err := readAddrs(c.addrFile.path)
	if err != nil {
		return nil, err
	}
	next := newNamedAddrs(addrs)
	for _, base := range next.bases {
		if !c.canAuthorizeAt(base) { // that error is final, so the client would never move on from this address
			return nil, newPlainTextError(base)
		}
	}
	return next, nil
}

// replace changes the configured addresses. A new one comes next. Then old and new ones alternate, because either kind
// may all be silent.
func (n *nodeList) replace(next *namedAddrs, shuffles bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	added := slices.DeleteFunc(slices.Clone(next.bases), n.isNamed)
	if shuffles {
		added = shuffled(added)
	}
	n.addrs.Store(next)
	order := slices.DeleteFunc(slices.Clone(n.order), func(node string) bool { return !n.isNamed(node) })
	for i, node := range added {
		order = slices.Insert(order, min(2*i, len(order)), node)
	}
	n.nodes, n.order = order, order
	clear(n.leaders)
}
