//go:build conformance

package conformance

import (
	"context"
	"errors"
	"net/http"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

var errDropped = errors.New("dropped by the proxy")

// dropRequest closes the connection before the node gets the request.
func dropRequest(request, handler) (response, error) { return response{}, errDropped }

// dropResponse closes the connection after the node has responded.
func dropResponse(r request, forward handler) (response, error) {
	_, err := forward(r)
	return response{}, errors.Join(errDropped, err)
}

// hang accepts the request, and then does nothing.
func hang(r request, _ handler) (response, error) {
	<-r.ctx.Done()
	return response{}, r.ctx.Err()
}

// injectInTurn applies one fault to each of the next requests for an action, and none to other requests. The test
// fails unless the client has met them all by its end.
func (s *scene) injectInTurn(action string, faults ...fault) {
	var seen atomic.Int64
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if r.is(action) {
			if i := int(seen.Add(1)) - 1; i < len(faults) {
				return faults[i](r, forward)
			}
		}
		return forward(r)
	})
	s.t.Cleanup(func() {
		if !s.t.Failed() && int(seen.Load()) < len(faults) {
			s.t.Errorf("the client has sent %d requests to %s, too few to meet all faults", seen.Load(), action)
		}
	})
}

// hangNodeOf makes the node that gets the next request for an action hang, from that request on.
func hangNodeOf(action string) fault {
	const none = -1
	var hanging atomic.Int64
	hanging.Store(none)
	return func(r request, forward handler) (response, error) {
		if r.is(action) {
			hanging.CompareAndSwap(none, int64(r.node))
		}
		if hanging.Load() == int64(r.node) {
			return hang(r, forward)
		}
		return forward(r)
	}
}

// A gate lets requests through to the nodes, and withholds the responses until it is opened.
type gate struct {
	opened    chan struct{}
	open      func()
	abandoned atomic.Bool // a client has closed its connection at the gate
}

func newGate() *gate {
	g := &gate{opened: make(chan struct{})}
	g.open = sync.OnceFunc(func() { close(g.opened) })
	return g
}

func (g *gate) withhold(r request, forward handler) (response, error) {
	out, err := forward(r)
	select {
	case <-g.opened:
		return out, err
	case <-r.ctx.Done():
		g.abandoned.Store(true)
		return response{}, r.ctx.Err()
	}
}

// delayGrantsAndHang delays the responses to acquires, by less than the three seconds that a client allows for a
// request. All other requests hang.
func delayGrantsAndHang(r request, forward handler) (response, error) {
	if !r.is("acquire") {
		return hang(r, forward)
	}
	out, err := forward(r)
	time.Sleep(2 * time.Second)
	return out, err
}

// timeOutAfter responds with 504 to each request that takes longer than limit, and counts these requests once the
// node has seen them end.
//
// A node keeps the place of a closed request for a second, which a client on a loaded machine can miss through no
// fault of its own. The proxy therefore closes its connection to the node a little after the 504.
func (p *proxy) timeOutAfter(limit time.Duration, count *atomic.Int64) fault {
	const linger = 2 * time.Second
	type result struct {
		out response
		err error
	}
	return func(r request, forward handler) (response, error) {
		results := make(chan result, 1)
		p.background.Go(func() {
			ctx, cancel := context.WithTimeout(p.closed, limit+linger)
			defer cancel()
			r.ctx = ctx
			out, err := forward(r)
			if errors.Is(err, context.DeadlineExceeded) {
				count.Add(1)
			}
			results <- result{out, err}
		})
		select {
		case result := <-results:
			return result.out, result.err
		case <-time.After(limit):
			return errorPage(http.StatusGatewayTimeout), nil
		}
	}
}

// keepOpen does not pass on a closed connection, like haproxy with "mode http": the node takes the client for present.
func (p *proxy) keepOpen(r request, forward handler) (response, error) {
	r.ctx = p.closed
	return forward(r)
}

// withoutBatches responds to batches like a proxy that lacks their route, and leaves the other requests to next.
func withoutBatches(next fault) fault {
	return func(r request, forward handler) (response, error) {
		if r.isBatch() {
			return errorPage(http.StatusNotFound), nil
		}
		return next(r, forward)
	}
}

// decodeUnder serves the API under a sub-path only. As nginx does there, it decodes the path, merges slashes and
// resolves dots before it forwards the request.
func decodeUnder(subPath string) fault {
	return func(r request, forward handler) (response, error) {
		rest, ok := strings.CutPrefix(path.Clean(r.url.Path), subPath+"/")
		if !ok {
			return errorPage(http.StatusNotFound), nil
		}
		r.url.Path, r.url.RawPath = "/"+rest, ""
		return forward(r)
	}
}
