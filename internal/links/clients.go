package links

import (
	"context"
	"net/http"
	"slices"
)

// CloseIfCutOff is called with the context and the response header of a request that the cluster could not serve. If
// this node is cut off, it closes the connection after the response. Behind a TCP balancer, every retry on that
// connection would return here, until the client's lease expires. m may be nil.
func (m *Monitor) CloseIfCutOff(ctx context.Context, response http.Header) {
	if m == nil || !m.sendsClientsAway() {
		return
	}
	response.Set("Connection", "close")
	// A client can have more idle connections to this node than it has time for retries.
	if server, ok := ctx.Value(http.ServerContextKey).(*http.Server); ok && m.beginSweep(server) {
		server.SetKeepAlivesEnabled(false) // closes the idle connections
		server.SetKeepAlivesEnabled(true)
	}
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
