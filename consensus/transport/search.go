package transport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
)

// A node that has moved tells its new address to the peers that it dials. That fails if the peers have moved too, as
// when two nodes swap addresses and each dials itself. So while a peer is missing, a node also asks who is at each
// address that it knows and has no link to, including its own former one. The two processes only exchange their
// addresses. They never refuse each other here, and links are opened as usual.

// maxSearchBackoff is the longest pause between two searches, as a multiple of the first.
const maxSearchBackoff = 8

var errNotFellowMember = errors.New("the process is not a member of this node's cluster")

// searchPeers looks for missing peers until the Transport closes.
func (t *Transport) searchPeers() {
	pause := t.timeouts.handshake
	for round := 0; ; round++ {
		select {
		case <-t.ctx.Done():
			return
		case <-time.After(t.cfg.Ticks.Round(pause)):
		}
		addrs := t.addressesToSearch()
		if len(addrs) == 0 {
			pause = t.timeouts.handshake
			continue
		}
		pause = min(2*pause, maxSearchBackoff*t.timeouts.handshake)
		var probes sync.WaitGroup
		for _, addr := range addrs {
			probes.Go(func() {
				// While a cluster gets its first certificates, TLS and plain text take turns.
				if err := t.probeAddress(addr, pause, round%2 == 1); err != nil {
					t.cfg.Logger.Debug().Err(err).Str("addr", addr).Msg("found no peer at a known address")
				}
			})
		}
		probes.Wait()
	}
}

// addressesToSearch returns none if all peers are connected.
func (t *Transport) addressesToSearch() []string {
	t.mu.RLock()
	defer t.mu.RUnlock()
	var missing []string
	taken := map[string]bool{"": true, t.localHello.PeerListen: true}
	for _, p := range t.peers {
		if p.activeLink.Load() == nil {
			missing = append(missing, p.addr)
		} else {
			taken[p.addr] = true
		}
	}
	if len(missing) == 0 || t.localHello.ClusterID == "" {
		return nil
	}
	addrs := slices.AppendSeq(missing, maps.Values(t.cfg.PeerAddresses))
	slices.Sort(addrs)
	return slices.DeleteFunc(slices.Compact(addrs), func(addr string) bool { return taken[addr] })
}

// probeAddress reports the node at an address to OnPeerFound.
func (t *Transport) probeAddress(addr string, limit time.Duration, triesPlainText bool) error {
	ctx, cancel := context.WithTimeout(t.ctx, limit)
	defer cancel()
	h, err := t.locate(ctx, addr, triesPlainText)
	if err != nil {
		return err
	}
	if !t.cfg.OnPeerFound(h) {
		return fmt.Errorf("node %q: %w", h.Name, errNotFellowMember)
	}
	return nil
}

// ErrCannotIdentify means that the process at an address is of a release before v0.3.0, which Identify cannot query.
var ErrCannotIdentify = errors.New("the process is too old to identify itself")

// Identify returns the Hello of the node at addr, whichever formats it has, if it counts cfg.LocalHello as a member of
// its cluster. It retries while the node does not, so ctx needs a deadline. It opens no link, and of cfg also uses
// Dialer and Certificates.
func Identify(ctx context.Context, cfg Config, addr string) (Hello, error) {
	cfg.Certificates = cmp.Or(cfg.Certificates, NewIssuedCertificates())
	t := &Transport{cfg: cfg, localHello: cfg.LocalHello}
	for {
		h, err := t.locate(ctx, addr, false)
		hasResponded := err == nil || errors.Is(err, ErrCannotIdentify) || errors.Is(err, errNotFellowMember)
		if !hasResponded && cfg.Certificates.isOptional() {
			h, err = t.locate(ctx, addr, true)
		}
		if !errors.Is(err, errNotFellowMember) {
			return h, err
		}
		// After a quick restart, the node may still take the previous process for alive.
		select {
		case <-time.After(minReconnectPause):
		case <-ctx.Done():
			return Hello{}, err
		}
	}
}

// locate exchanges hellos with whichever node is at an address.
func (t *Transport) locate(ctx context.Context, addr string, triesPlainText bool) (Hello, error) {
	creds := clientCredentials(t.cfg.Certificates, addressee{})
	if triesPlainText && t.cfg.Certificates.isOptional() {
		creds = insecure.NewCredentials()
	}
	cc, err := newClientConn(t.cfg.Dialer, addr, creds)
	if err != nil {
		return Hello{}, err
	}
	defer cc.close()
	defer context.AfterFunc(ctx, cc.close)()
	stream, err := cc.NewStream(ctx, &streamDesc, methodLocate)
	if err != nil {
		return Hello{}, plainError(err)
	}
	h, err := t.greet(stream, t.currentHello())
	switch status.Code(err) {
	case codes.OK:
		return h, nil
	case codes.Unimplemented:
		return Hello{}, ErrCannotIdentify
	case codes.NotFound:
		return Hello{}, errNotFellowMember
	}
	return Hello{}, plainError(err)
}

// serveLocate is the other side of locate. Only members learn who is here.
func (t *Transport) serveLocate(_ any, stream grpc.ServerStream) error {
	if err := t.checkSource(stream, false); err != nil {
		return err
	}
	h, err := t.receiveClientHello(stream)
	if err != nil {
		return err
	}
	if t.cfg.OnPeerFound == nil || !t.cfg.OnPeerFound(h) {
		return status.Error(codes.NotFound, errNotFellowMember.Error())
	}
	return sendFrame(stream, appendHello(nil, t.currentHello()))
}
