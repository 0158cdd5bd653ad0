package guard

import (
	"context"
	"net"
	"net/http"

	"lockd/httpapi/source"
)

// listenerKind says who can connect to the listener of a request.
type listenerKind int

const (
	unknownListener   listenerKind = iota // a Unix socket, or a server that NewServer has not made
	loopbackListener                      // only this machine
	reachableListener                     // other machines too
)

// listenerContextKey marks the listenerKind in the contexts of requests.
type listenerContextKey struct{}

func listenerContext(l net.Listener) context.Context {
	return context.WithValue(context.Background(), listenerContextKey{}, kindOfListener(l.Addr()))
}

func kindOfListener(addr net.Addr) listenerKind {
	tcp, ok := addr.(*net.TCPAddr)
	switch {
	case !ok:
		return unknownListener
	case tcp.IP.IsLoopback():
		return loopbackListener
	}
	return reachableListener
}

func listenerOf(r *http.Request) listenerKind {
	kind, _ := r.Context().Value(listenerContextKey{}).(listenerKind)
	return kind
}

func (g *Guard) isRestricted(r *http.Request) bool {
	return g.cfg.RestrictSources && listenerOf(r) == reachableListener
}

// Admit returns an error for a request that no route may serve, because of its source address (see
// Config.RestrictSources) or because of CheckHostAndOrigin. Headers such as X-Forwarded-For do not count: any client
// can send them.
func (g *Guard) Admit(r *http.Request) error {
	if g.isRestricted(r) {
		if err := source.CheckPrivate(r.RemoteAddr); err != nil {
			return err
		}
	}
	return g.CheckHostAndOrigin(r)
}

// AdmitPrivileged returns an error if an admitted request may not read a backup, manage access or change the cluster,
// because of its source address.
func (g *Guard) AdmitPrivileged(r *http.Request) error {
	if g.isRestricted(r) {
		return source.CheckLoopback(r.RemoteAddr)
	}
	return nil
}
