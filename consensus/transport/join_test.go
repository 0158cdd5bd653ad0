package transport

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
)

// joinable starts a node that answers join requests with join.
func joinable(t *testing.T, n network, join func(ctx context.Context, _ PeerIdentity, payload []byte) ([]byte, error)) (node *Transport, addr string) {
	cfg := configs(t, n, 1)[0]
	cfg.ServeJoinRequest = join
	return startNode(t, cfg, &fakeHandler{}), cfg.Listener.Addr().String()
}

func TestJoin(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, n network) {
		_, addr := joinable(t, n, func(_ context.Context, _ PeerIdentity, payload []byte) ([]byte, error) {
			return append([]byte("welcome "), payload...), nil
		})
		answer, err := SendJoinRequest(context.Background(), n.dial, n.certificates(t, "n4"), addr, []byte("n4"))
		if err != nil || string(answer) != "welcome n4" {
			t.Errorf("%q, %v", answer, err)
		}
	})
}

// A postponed process gets the reason and nothing else, in whichever way the member has postponed it.
func TestJoinIsPostponed(t *testing.T) {
	const reason = "the member n2 is 100% connected"
	for name, postponement := range map[string]error{
		"Postponef":      Postponef("%w", errors.New(reason)),
		"ErrUnreachable": fmt.Errorf("%w: %s", ErrUnreachable, reason),
	} {
		t.Run(name, func(t *testing.T) {
			_, addr := joinable(t, loopback{}, func(context.Context, PeerIdentity, []byte) ([]byte, error) {
				return nil, postponement
			})
			_, err := SendJoinRequest(t.Context(), nil, nil, addr, []byte("n2"))
			if !errors.Is(err, ErrJoinPostponed) {
				t.Fatalf("got %v, want an error that matches ErrJoinPostponed", err)
			}
			if want := "join through " + addr + ": " + postponement.Error(); err.Error() != want {
				t.Errorf("got %q, want %q", err, want)
			}
		})
	}
}

// The caller must learn from the error whether to give up, to ask another node, or to
// find out the outcome first.
func TestJoinFails(t *testing.T) {
	ctx := context.Background()
	var refused *RefusedError
	for _, c := range []struct {
		name string
		join func(context.Context, PeerIdentity, []byte) ([]byte, error)
		want func(error) bool
		text string
	}{
		{"the node accepts no join requests", nil, func(err error) bool { return errors.As(err, &refused) }, `node "n1" does not accept join requests`},
		{
			"refused", func(context.Context, PeerIdentity, []byte) ([]byte, error) {
				return nil, errors.New("the name n4 is taken")
			},
			func(err error) bool { return errors.As(err, &refused) && refused.Reason == "the name n4 is taken" }, "the name n4 is taken",
		},
		{
			"not now", func(context.Context, PeerIdentity, []byte) ([]byte, error) {
				return nil, fmt.Errorf("no leader: %w", ErrUnreachable)
			},
			func(err error) bool { return errors.Is(err, ErrJoinPostponed) }, "no leader",
		},
		{
			"maybe", func(context.Context, PeerIdentity, []byte) ([]byte, error) {
				return nil, fmt.Errorf("it went away: %w", ErrLinkLost)
			},
			func(err error) bool { return errors.Is(err, ErrLinkLost) }, "it went away",
		},
		{
			"an answer that is too large", func(context.Context, PeerIdentity, []byte) ([]byte, error) { return make([]byte, maxJoinBytes+1), nil },
			func(err error) bool { return errors.Is(err, ErrLinkLost) }, "too large",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			node, addr := joinable(t, loopback{}, c.join)
			_, err := SendJoinRequest(ctx, nil, nil, addr, []byte("n4"))
			if err == nil || !c.want(err) || !strings.Contains(err.Error(), c.text) {
				t.Errorf("got %v", err)
			}
			if counted := node.refusals.refusedCount.Load() == 1; counted != errors.As(err, new(*RefusedError)) {
				t.Errorf("%v: counted as a refusal: %v", err, counted)
			}
		})
	}
	t.Run("no listener", func(t *testing.T) {
		if _, err := SendJoinRequest(ctx, newPipes().dial, nil, "node-7", nil); !errors.Is(err, ErrUnreachable) || errors.Is(err, ErrLinkLost) {
			t.Errorf("got %v", err)
		}
	})
	t.Run("a question that is too large", func(t *testing.T) {
		if _, err := SendJoinRequest(ctx, newPipes().dial, nil, "nowhere", make([]byte, maxJoinBytes+1)); !errors.Is(err, ErrTooLarge) {
			t.Errorf("got %v", err)
		}
	})
	t.Run("another server listens", func(t *testing.T) {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		go func() {
			for {
				c, err := l.Accept()
				if err != nil {
					return
				}
				_, _ = io.WriteString(c, "HTTP/1.1 400 Bad Request\r\n\r\n")
				c.Close()
			}
		}()
		if _, err := SendJoinRequest(ctx, nil, nil, l.Addr().String(), nil); !errors.Is(err, ErrUnreachable) {
			t.Errorf("got %v", err)
		}
	})
}

// A node that closes while it answers may already have added the process, so the caller
// must get ErrLinkLost. Close must not wait for join requests.
func TestJoinIsCutOff(t *testing.T) {
	asked, given := make(chan struct{}), make(chan struct{}, 1)
	node, addr := joinable(t, loopback{}, func(ctx context.Context, _ PeerIdentity, _ []byte) ([]byte, error) {
		close(asked)
		<-ctx.Done()
		given <- struct{}{}
		return nil, ctx.Err()
	})
	ended := make(chan error, 1)
	go func() {
		_, err := SendJoinRequest(context.Background(), nil, nil, addr, nil)
		ended <- err
	}()
	receive(t, "the question", asked)
	node.Close()
	receive(t, "the end of the answer", given)
	if err := receive(t, "the end", ended); !errors.Is(err, ErrLinkLost) {
		t.Errorf("got %v", err)
	}
}

func TestJoinIsGivenUp(t *testing.T) {
	asked := make(chan struct{})
	_, addr := joinable(t, loopback{}, func(ctx context.Context, _ PeerIdentity, _ []byte) ([]byte, error) {
		close(asked)
		<-ctx.Done()
		return nil, ctx.Err()
	})
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() {
		_, err := SendJoinRequest(ctx, nil, nil, addr, nil)
		ended <- err
	}()
	receive(t, "the question", asked)
	cancel()
	if err := receive(t, "the end", ended); !errors.Is(err, ErrLinkLost) || !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

func TestTooManyJoins(t *testing.T) {
	asked, answer := make(chan struct{}, maxConcurrentJoins), make(chan struct{})
	_, addr := joinable(t, loopback{}, func(context.Context, PeerIdentity, []byte) ([]byte, error) {
		asked <- struct{}{}
		<-answer
		return nil, nil
	})
	ended := make(chan error, maxConcurrentJoins)
	for range maxConcurrentJoins {
		go func() {
			_, err := SendJoinRequest(context.Background(), nil, nil, addr, nil)
			ended <- err
		}()
	}
	for range maxConcurrentJoins {
		receive(t, "a question", asked)
	}
	if _, err := SendJoinRequest(context.Background(), nil, nil, addr, nil); !errors.Is(err, ErrJoinPostponed) {
		t.Errorf("one more: %v", err)
	}
	close(answer)
	for range maxConcurrentJoins {
		if err := receive(t, "an answer", ended); err != nil {
			t.Error(err)
		}
	}
}

// RemovePeer must end the connections in both directions with all their goroutines.
// AcceptPeer decides again if the node comes back.
func TestRemovedPeerIsCutOffBothWays(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, n network) {
		removed := make(chan struct{})
		judge := &fakeHandler{checkPeer: func(h Hello) error {
			select {
			case <-removed:
				return fmt.Errorf("node %q was removed", h.Name)
			default:
				return nil
			}
		}}
		other, requests, cancels := silentServer()
		told := tellPeers(other)
		nodes := startNodes(t, n, judge, other, &fakeHandler{})
		receive(t, "one of the others", told)
		receive(t, "the other one", told)
		ended := make(chan error, 2)
		nodes[0].Call(2, []byte("wait"), func(_ []byte, err error) { ended <- err })
		receive(t, "the request", requests)
		source, feed := io.Pipe()
		defer feed.Close()
		h, _ := content(1 << 20)
		nodes[0].SendSnapshot(2, h, source, func(err error) { source.Close(); ended <- err })
		go feed.Write(bytes.Repeat([]byte("x"), 10))
		close(removed)
		nodes[0].RemovePeer(2)
		nodes[2].RemovePeer(2)
		feed.Close()
		for range 2 {
			if err := receive(t, "an end", ended); err == nil {
				t.Error("ended well")
			}
		}
		receive(t, "the cancel", cancels)
		for refused := false; !refused; {
			refused = receive(t, "the refusal", told) == `refused by 1: node "n2" was removed`
		}
		for _, p := range nodes[0].PeerStatuses() {
			if p.Node == 2 {
				t.Errorf("still a peer: %+v", p)
			}
		}
		nodes[0].Call(2, nil, func(_ []byte, err error) { ended <- err })
		if err := receive(t, "the error", ended); !errors.Is(err, ErrUnreachable) {
			t.Error(err)
		}
		nodes[1].Close()
		waitFor(t, "its streams to end", func() bool {
			for c := range nodes[0].cfg.Certificates.inbound.open.Range {
				if c.(*inboundConnection).node.Load() == 2 {
					return false
				}
			}
			return true
		})
	})
}

func TestRemovedPeerLeavesNoGoroutine(t *testing.T) {
	nodes := startNodes(t, loopback{}, &fakeHandler{}, &fakeHandler{})
	nodes[0].RemovePeer(2)
	nodes[1].RemovePeer(1)
	waitFor(t, "their goroutines to end", func() bool {
		for _, g := range ourGoroutines() {
			for _, of := range []string{"transport.(*peer)", "transport.(*peerLink)", "transport.(*requestSession)", ".serveMessages"} {
				if strings.Contains(g, of) {
					return false
				}
			}
		}
		return true
	})
}

// If a node has not yet heard of a new member, the member must not be told that it is
// refused. Both must connect as soon as the node knows the member, whichever of them
// dials.
func TestNotKnownYet(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, n network) {
		known, asked := make(chan struct{}), make(chan struct{}, 1000)
		slow := &fakeHandler{checkPeer: func(Hello) error {
			select {
			case <-known:
				return nil
			default:
				asked <- struct{}{}
				return fmt.Errorf("unknown process: %w", ErrNotKnownYet)
			}
		}}
		other := &fakeHandler{refused: func(uint64, string) { t.Error("gets the refusal") }}
		cfgs := configs(t, n, 2)
		one, two := startNode(t, cfgs[0], slow), startNode(t, cfgs[1], other)
		for range 6 {
			receive(t, "an attempt", asked)
		}
		close(known)
		waitLinks(t, one)
		waitLinks(t, two)
	})
}
