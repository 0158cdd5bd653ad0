//go:build conformance

package conformance

import (
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"

	"lockd/test/internal/adapter"
)

// breakGateway responds with errors on the connections that are open by now, and serves new ones. So does a TCP
// balancer before several gateways, of which one has broken, or has lost its route to lockd.
func breakGateway(statuses ...int) func(*scene, *adapter.Process) (end func()) {
	return func(s *scene, _ *adapter.Process) func() {
		broken := s.proxy.connections.Load()
		var failures atomic.Int64
		s.proxy.inject(func(r request, forward handler) (response, error) {
			if r.connection() <= broken {
				return errorPage(statuses[int(failures.Add(1))%len(statuses)]), nil
			}
			return forward(r)
		})
		return func() {}
	}
}

// After three errors of its gateway, a client tries a new connection in vain. It must still have the old one.
func failAtFullGateway(s *scene, _ *adapter.Process) (end func()) {
	s.proxy.isFull.Store(true)
	s.injectInTurn("keepalive", refuseRenewal, refuseRenewal, refuseRenewal)
	return func() { s.proxy.isFull.Store(false) }
}

// A node's own 503 causes no new connection: during an election, all holders would shake hands at the same time.
func electBehindGateway(s *scene, _ *adapter.Process) (end func()) {
	var first, last atomic.Int64
	noLeader := func(r request, _ handler) (response, error) {
		first.CompareAndSwap(0, s.proxy.connections.Load())
		last.Store(r.connection())
		header := http.Header{"Content-Type": {"application/problem+json"}}
		return response{http.StatusServiceUnavailable, header, []byte(`{"status":503,"code":"unavailable"}`)}, nil
	}
	s.injectInTurn("keepalive", noLeader, noLeader, noLeader, noLeader)
	return func() {
		if last.Load() > first.Load() {
			s.t.Errorf("the client opens a new connection because of an election")
		}
	}
}

// One DNS name has two addresses, and the one that gets the first renewal hangs. The holder moves to the other.
func addressOfNameHangs(s *scene) {
	server := s.proxy.servers[0]
	_, port, err := net.SplitHostPort(server.Listener.Addr().String())
	s.must(err)
	second, err := net.Listen("tcp", "127.0.0.2:"+port)
	s.must(err)
	s.proxy.background.Go(func() { s.log.Print(server.Config.Serve(second)) })
	s.t.Cleanup(func() { s.must(second.Close()) })

	hosts := filepath.Join(s.t.TempDir(), "hosts")
	s.must(os.WriteFile(hosts, []byte("127.0.0.1 lockd.test\n127.0.0.2 lockd.test\n"), 0o600))
	s.commandLine = slices.Concat([]string{
		"unshare", "--map-root-user", "--mount", "sh", "-c", `mount --bind "$0" /etc/hosts && exec "$@"`, hosts,
	}, s.commandLine)
	c := s.startClientAt([]string{"http://lockd.test:" + port}, shortTTL, "RESOLV_MULTI=on")
	call := s.acquire(c, adapter.Forever, s.lock)

	var hanging atomic.Value
	s.proxy.inject(func(r request, forward handler) (response, error) {
		address := r.ctx.Value(http.LocalAddrContextKey).(net.Addr).String()
		hanging.CompareAndSwap(nil, address)
		if hanging.Load() == address {
			return hang(r, forward)
		}
		return forward(r)
	})
	s.requireKept(call, s.lock)
	s.release(call, s.lock)
}
