package guard

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
)

// ErrCrossOrigin is returned for a request that a browser sends for a page of another
// site. Such a page could otherwise use the browser's access to this node.
var ErrCrossOrigin = errors.New("requests from pages of another origin are not answered")

// UnknownHostError is returned for a request with a Host that is not a name of this node.
// In a DNS rebinding attack, a web page has its own host name resolved to the node's
// address, and the browser then treats the node as the page's own origin.
type UnknownHostError struct{ host string }

func (e *UnknownHostError) Error() string {
	name := ShortenForError(hostWithoutPort(e.host))
	return fmt.Sprintf("Host names %q, which is no name of this node; if clients are meant to reach it under that name, start it with --allowed-hosts %s", ShortenForError(e.host), name)
}

// loopbackContextKey marks the contexts of connections to a loopback listener.
type loopbackContextKey struct{}

func listenerContext(l net.Listener) context.Context {
	return context.WithValue(context.Background(), loopbackContextKey{}, isLoopback(l.Addr()))
}

func isLoopback(addr net.Addr) bool {
	tcp, ok := addr.(*net.TCPAddr)
	return ok && tcp.IP.IsLoopback()
}

// CheckHostAndOrigin returns UnknownHostError or ErrCrossOrigin for a request that a web page may
// have made a browser send.
func (g *Guard) CheckHostAndOrigin(r *http.Request) error {
	if !g.isOwnHost(r) {
		return &UnknownHostError{r.Host}
	}
	if site := r.Header["Sec-Fetch-Site"]; len(site) > 0 {
		if site[0] != "same-origin" && site[0] != "none" && !isPageVisit(r) {
			return ErrCrossOrigin
		}
		return nil
	}
	if origin := r.Header["Origin"]; len(origin) > 0 && !g.isSameOrigin(origin[0], r.Host) {
		return ErrCrossOrigin
	}
	return nil
}

// isOwnHost reports whether Host names this node. It accepts a request without Host: that
// is HTTP/1.0, which browsers do not send. It accepts IP addresses, because DNS rebinding
// needs a name; a loopback listener accepts loopback addresses only.
func (g *Guard) isOwnHost(r *http.Request) bool {
	name := hostWithoutPort(r.Host)
	if name == "" || strings.EqualFold(name, "localhost") {
		return true
	}
	if ip, err := netip.ParseAddr(name); err == nil {
		loopbackOnly, _ := r.Context().Value(loopbackContextKey{}).(bool)
		if ip.IsLoopback() || !loopbackOnly {
			return true
		}
	}
	return containsHost(g.cfg.NodeHostnames, name) || containsHost(g.cfg.AllowedHosts, name)
}

func containsHost(hosts []string, name string) bool {
	return slices.ContainsFunc(hosts, func(h string) bool { return strings.EqualFold(h, name) })
}

// isSameOrigin compares only the hosts. Behind a proxy, the scheme is unknown.
func (g *Guard) isSameOrigin(origin, host string) bool {
	u, err := url.Parse(origin)
	if err != nil || u.Host == "" {
		return false // such as the origin "null"
	}
	return strings.EqualFold(u.Host, host) || containsHost(g.cfg.AllowedHosts, u.Hostname())
}

// hostWithoutPort removes the port, and the brackets of an IPv6 address.
func hostWithoutPort(host string) string {
	u := url.URL{Host: host}
	return u.Hostname()
}

// WebPagesPath begins the paths of the pages for browsers.
const WebPagesPath = "/ui/"

// isPageVisit reports whether a browser opens a page as a whole, such as after a click on a link in a
// chat. The page that has the link can neither read the answer nor show it in a frame.
func isPageVisit(r *http.Request) bool {
	return r.Method == http.MethodGet && strings.HasPrefix(r.URL.Path, WebPagesPath) &&
		r.Header.Get("Sec-Fetch-Mode") == "navigate" && r.Header.Get("Sec-Fetch-Dest") == "document"
}

// ShortenForError cuts a name that a client has sent.
func ShortenForError(name string) string {
	const most = 64
	if len(name) <= most {
		return name
	}
	return name[:most] + "..."
}
