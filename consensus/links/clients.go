package links

import (
	"context"
	"net/http"
	"slices"
)

// CloseIfCutOff is called with the context and the response header of a request that the cluster could not serve. If
// this node is cut off, it closes the connection after the response. Behind a TCP balancer, every retry on that
// connection would return here, until the client's lease expires. m may be nil.
//
// It reports whether it has closed the server's idle connections too. The caller must then close those that it has
// taken from the server.
func (m *Monitor) CloseIfCutOff(ctx context.Context, response http.Header) (hasSwept bool) {
	if m == nil || !m.sendsClientsAway() {
		return false
	}
	response.Set("Connection", "close")
	// A client can have more idle connections to this node than it has time for retries.
	server, ok := ctx.Value(http.ServerContextKey).(*http.Server)
	if !ok || !m.beginSweep(server) {
		return false
	}
	server.SetKeepAlivesEnabled(false) // closes the idle connections
	server.SetKeepAlivesEnabled(true)
	return true
}

// beginSweep reports whether to close the idle connections of a server, at most once for each observation. They stay
// open while a group has its majority on this side of the partition, because its holders can renew nowhere else.
func (m *Monitor) beginSweep(server *http.Server) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.last.ServesData || m.cutOffFor < cutOffAfter || slices.Contains(m.sweptServers, server) {
		return false
	}
	m.sweptServers = append(m.sweptServers, server)
	return true
}
