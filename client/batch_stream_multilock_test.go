package client

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"lockd/api"
	"lockd/internal/batchstream"
)

var twoLocks = []Want{Exclusive("a/x"), Exclusive("b/y")}

// multilockResponse grants twoLocks, or releases them.
func multilockResponse(path string) []byte {
	if path != batchstream.AcquirePath {
		return []byte(`{"released":[],"not_held":[]}`)
	}
	return []byte(`{"lease":"id.secret","expires_in_ms":30000,"grants":[` +
		`{"namespace":"a","lock":"x","token":1},{"namespace":"b","lock":"y","token":2}]}`)
}

func (n *streamNode) cycleMultilock(c *Client, times int) {
	n.t.Helper()
	for range times {
		l, err := c.Lock(n.t.Context(), twoLocks...)
		if err == nil {
			err = l.Unlock()
		}
		if err != nil {
			n.t.Fatal(err)
		}
	}
}

// openMultilockStream sends multi-locks until the client has a stream for them.
func (n *streamNode) openMultilockStream(c *Client) {
	n.t.Helper()
	n.cycleMultilock(c, busyBatches/2+1)
	n.takeBatches(strings.Repeat("request ", busyBatches+1) + "upgrade")
}

func TestBusyClientSendsMultilocksOnAStreamOfTheirOwn(t *testing.T) {
	withStreams(t, func(c *Client, n *streamNode) {
		n.warmUp(c)
		n.cycle(c, 1)
		n.takeBatches("upgrade frame")
		n.openMultilockStream(c)
		var observed []string
		c.ObserveCall = func(call Call) { observed = append(observed, call.Path) }
		n.cycleMultilock(c, 1)
		n.cycle(c, 1)
		sent := n.takeBatches("frame frame frame frame")
		for i, path := range []string{batchstream.AcquirePath, batchstream.ReleasePath, batchPath, batchPath} {
			if sent[i].path != path || observed[i] != path {
				t.Errorf("sent %+v and observed %s, want %s", sent[i], observed[i], path)
			}
		}
		if sent[0].key == sent[1].key {
			t.Errorf("both frames have the key %q", sent[0].key)
		}
		n.wantStreams(2)
	})
}

func TestNodeWithoutStreamsOfMultilocksKeepsThoseOfBatches(t *testing.T) {
	withStreams(t, func(c *Client, n *streamNode) {
		n.onUpgrade = func(http.ResponseWriter) bool { return false }
		n.openMultilockStream(c)
		n.onUpgrade = nil
		n.warmUp(c)
		n.cycle(c, 1)
		n.cycleMultilock(c, 1)
		n.cycle(c, 1)
		n.takeBatches("upgrade frame request request frame frame")
	})
}

func TestMultilocksObeyTheSwitchForStreams(t *testing.T) {
	t.Setenv("LOCKD_NO_STREAMS", "1")
	withStreams(t, func(c *Client, n *streamNode) {
		n.cycleMultilock(c, busyBatches)
		n.takeBatches(strings.Repeat("request ", 2*busyBatches))
	})
}

func TestSlowNodeGetsNoStreamOfMultilocks(t *testing.T) {
	withStreams(t, func(c *Client, n *streamNode) {
		n.delay.Store(int64(slowBatch))
		n.cycleMultilock(c, busyBatches)
		n.takeBatches(strings.Repeat("request ", 2*busyBatches))
	})
}

// The header names the leases that the caller holds, from which the cluster finds deadlocks.
func TestMultilockWithFurtherHeadersIsARequest(t *testing.T) {
	withStreams(t, func(c *Client, n *streamNode) {
		outer := take(n.t, c, "c/outer")
		n.takeBatches("request")
		n.openMultilockStream(c)
		inner, err := c.Lock(outer.Context(), twoLocks...)
		if err != nil {
			t.Fatal(err)
		}
		n.takeBatches("request")
		if err := errors.Join(inner.Unlock(), outer.Unlock()); err != nil {
			t.Error(err)
		}
	})
}

func TestLeaderInAMultilockFrameIsOnlyAReasonToAsk(t *testing.T) {
	withStreams(t, func(c *Client, n *streamNode) {
		n.openMultilockStream(c)
		n.frameHeader = http.Header{leaderHeader: {"127.0.0.1:2"}, clusterHeader: {"one"}}
		n.cycleMultilock(c, 2)
		n.takeBatches("frame request frame frame")
		if len(c.nodes.leaders) > 0 {
			t.Errorf("the client has learned the leaders %v", c.nodes.leaders)
		}
	})
}

func TestR8MultilockOnABrokenStreamIsResentWithItsKey(t *testing.T) {
	withStreams(t, func(c *Client, n *streamNode) {
		n.openMultilockStream(c)
		n.onFrame = func(string) bool { return false }
		n.cycleMultilock(c, 1)
		sent := n.takeBatches("frame request request")
		if sent[0].way = "request"; sent[0] != sent[1] {
			t.Errorf("the acquire has changed: %v", sent)
		}
	})
}

// The frame may have been granted, although the request after it has found no connection.
func TestR30AcquireOnABrokenStreamCountsAsSent(t *testing.T) {
	withStreams(t, func(c *Client, n *streamNode) {
		n.openMultilockStream(c)
		n.onFrame = func(string) bool {
			n.onDial = func(context.Context) error { return &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED} }
			c.transports.close()
			return false
		}
		r := &Request{
			Method: http.MethodPost, Path: batchstream.AcquirePath, IdempotencyKey: "k", Body: api.MultilockRequest{},
			namespace: "a",
		}
		_, err := c.sendTo(n.t.Context(), c.nodes.named().bases[0], r, callTimeout, new(json.RawMessage))
		if !errors.Is(err, syscall.ECONNREFUSED) || errors.As(err, new(unsentError)) {
			t.Errorf("got %#v", err)
		}
		n.takeBatches("frame")
	})
}

func TestR13CancelledWaitClosesItsStreamAndIsWithdrawn(t *testing.T) {
	withStreams(t, func(c *Client, n *streamNode) {
		n.openMultilockStream(c)
		ctx, cancel := context.WithCancel(n.t.Context())
		mayRespond := make(chan struct{})
		n.onFrame = func(string) bool {
			cancel()
			<-mayRespond
			return true
		}
		if _, err := c.Lock(ctx, twoLocks...); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v", err)
		}
		synctest.Wait()
		close(mayRespond)
		n.wantStreams(0)
		sent := n.takeBatches("frame request")
		if sent[1].path != batchstream.AcquirePath+"?cancel=true" || sent[1].key != sent[0].key {
			t.Errorf("got %v", sent)
		}
	})
}

func TestMultilockGetsPastASilentStream(t *testing.T) {
	withStreams(t, func(c *Client, n *streamNode) {
		n.openMultilockStream(c)
		mayRespond := make(chan struct{})
		defer close(mayRespond)
		n.onFrame = func(string) bool {
			<-mayRespond
			return false
		}
		began := time.Now()
		l, err := c.TryLock(n.t.Context(), twoLocks...)
		if took := time.Since(began); err != nil || took > hedgeDelay {
			t.Fatalf("got %v after %v", err, took)
		}
		if sent := n.takeBatches("frame request"); sent[0].key != sent[1].key {
			t.Errorf("the key has changed: %v", sent)
		}
		time.Sleep(callTimeout) // the silent stream is closed by then
		if err := l.Unlock(); err != nil {
			t.Error(err)
		}
	})
}
