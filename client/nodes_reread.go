package client

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
)

// A service can run for longer than any of the nodes that it knew at its start, while lockd run or an operator keeps
// the file "addresses" current. So a client whose addresses are from that file reads it again when no node serves it.
// It does not do so earlier, because the file may have been prepared for a move to another cluster.

// addressFile is the source of a client's addresses.
type addressFile struct {
	path        string      // "" if the addresses are from elsewhere
	hasFailures atomic.Bool // failed is not empty; it spares each response the mutex
	reading     sync.Mutex  // guards isBroken
	isBroken    bool        // the last read has failed, and was reported

	mu     sync.Mutex
	failed []string // nodes, since the last response or read
}

func (f *addressFile) noteResponse() {
	if !f.hasFailures.Load() {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.failed = nil
	f.hasFailures.Store(false)
}

// noteFailure reports whether all nodes have now failed, and then begins to count anew.
func (f *addressFile) noteFailure(node string, all []string) (areAllDown bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !slices.Contains(f.failed, node) {
		f.failed = append(f.failed, node)
	}
	areAllDown = !slices.ContainsFunc(all, func(node string) bool { return !slices.Contains(f.failed, node) })
	if areAllDown {
		f.failed = nil
	}
	f.hasFailures.Store(!areAllDown)
	return areAllDown
}

// rereadAddrsAfterFailure reads the file again if this node was the last one to fail. After an error, the addresses
// stay.
func (c *Client) rereadAddrsAfterFailure(node string) {
	f := &c.addrFile
	if f.path == "" || !f.noteFailure(node, c.nodes.all()) || !f.reading.TryLock() { // a slow disk stops one request
		return
	}
	defer f.reading.Unlock()
	next, err := c.readAddrFile()
	if err != nil && !f.isBroken {
		c.warn(fmt.Sprintf("%s: %v; the previous addresses stay in use", directoryVariable, err))
	}
	if f.isBroken = err != nil; f.isBroken {
		return
	}
	if !next.equal(c.nodes.named()) {
		names := c.hostNames()
		c.nodes.replace(next, c.ShuffleAddrs)
		stopLookups(names)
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

// replace changes the configured addresses. The new ones come first, because all others have just failed.
func (n *nodeList) replace(next *namedAddrs, shuffles bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	added := slices.DeleteFunc(slices.Clone(next.bases), n.isNamed)
	if shuffles {
		added = shuffled(added)
	}
	n.addrs.Store(next)
	isGone := func(node string) bool { return !n.isNamed(node) }
	n.nodes = slices.DeleteFunc(slices.Concat(added, n.nodes), isGone)
	n.order = slices.DeleteFunc(slices.Concat(added, n.order), isGone)
	clear(n.leaders)
}
