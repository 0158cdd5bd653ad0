//go:build conformance

package conformance

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"lockd/test/internal/adapter"
)

// The scenarios of this file are for a client that outlives the nodes in its directory's file "addresses".

var errNodeIsGone = errors.New("the node is gone")

// failNodes has the proxy's addresses with these indexes fail. It returns a count of the failed requests.
func (s *scene) failNodes(nodes ...int) *atomic.Int64 {
	failed := new(atomic.Int64)
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if slices.Contains(nodes, r.node) {
			failed.Add(1)
			return response{}, errNodeIsGone
		}
		return forward(r)
	})
	return failed
}

func (s *scene) replaceAddresses(dir, text string) {
	path := filepath.Join(dir, "addresses")
	s.require(os.WriteFile(path+".new", []byte(text), 0o600))
	s.require(os.Rename(path+".new", path))
}

// When no address responds, a client reads the file again. A holder keeps its lock that way, and a call continues.
func directoryReread(s *scene) {
	addrs := s.proxy.addrs
	dir := s.newDirectory(files{"addresses": addrs[0] + "\n" + addrs[1]})
	c := s.startClientAt(nil, shortTTL, inDirectory(dir))
	call := s.acquire(c, adapter.Forever, s.lock) // on a busy machine, a JVM's first handshake takes seconds
	s.replaceAddresses(dir, addrs[1]+"\n"+addrs[2]+"\n# a comment\n")
	s.failNodes(0, 1)
	s.requireKept(call, s.lock)
	s.release(call, s.lock)

	s.replaceAddresses(dir, addrs[0])
	s.proxy.inject(func(r request, forward handler) (response, error) { // the machines are switched off
		if r.node != 0 {
			<-r.ctx.Done()
			return response{}, errNodeIsGone
		}
		return forward(r)
	})
	s.release(s.acquire(c, 0, s.other), s.other)
}

// outlastOutage has a client acquire a lock while its only address, the proxy's first, fails for several requests.
func (s *scene) outlastOutage(c *adapter.Process) {
	const rounds = 4
	failed := s.failNodes(0, 1, 2)
	call := c.Begin(adapter.Acquire(adapter.Forever, s.lock))
	s.await("several failed requests", func() bool { return failed.Load() >= rounds })
	s.failNodes(1, 2)
	s.requireGrant(call, s.lock)
	s.release(call, s.lock)
}

// A client keeps its addresses if the file is unusable, or if they are not from the file.
func directoryRereadKeeps(s *scene) {
	own, other := s.proxy.addrs[0], s.proxy.addrs[1]
	dir := s.newDirectory(files{"addresses": own})
	c := s.startClientAt(nil, longTTL, inDirectory(dir))
	s.release(s.acquire(c, adapter.Forever, s.lock), s.lock) // it has read the file by now
	exposed := strings.Replace(other, "https://127.0.0.1", "http://0.0.0.0", 1)
	for _, text := range []string{"# none\n", other + "\nhttps://not an address\n", exposed} {
		s.replaceAddresses(dir, text)
		s.outlastOutage(c)
	}
	s.require(os.Remove(filepath.Join(dir, "addresses")))
	s.outlastOutage(c)

	s.replaceAddresses(dir, other)
	s.outlastOutage(s.startClientAt([]string{own}, longTTL, inDirectory(dir)))
}
