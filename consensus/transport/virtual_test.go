package transport

import (
	"bytes"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// These tests use the virtual time of synctest.

// Both sides must notice within about an election timeout that a link is silent, although
// it is not broken.
func TestSilentLinkIsNoticed(t *testing.T) {
	useRealLimits(t)
	synctest.Test(t, func(t *testing.T) {
		pipes := newPipes()
		server, requests, cancels := silentServer()
		down := make(chan Hello, 1)
		server.peerDown = func(h Hello) { down <- h }
		nodes := startNodes(t, pipes, &fakeHandler{}, server)
		ended := make(chan error, 1)
		nodes[0].Call(2, []byte("wait"), func(_ []byte, err error) { ended <- err })
		<-requests
		time.Sleep(time.Minute)
		if len(ended) > 0 || len(down) > 0 {
			t.Fatal("an idle link was given up")
		}

		pipes.silence(true)
		cut := time.Now()
		if err := <-ended; !errors.Is(err, ErrLinkLost) {
			t.Error(err)
		}
		<-cancels
		if h := <-down; h.Boot != 1 {
			t.Errorf("down is %+v", h)
		}
		if took := time.Since(cut); took > 1500*time.Millisecond {
			t.Errorf("noticed after %v", took)
		}

		pipes.silence(false)
		healed := time.Now()
		waitLinks(t, nodes[0])
		if took := time.Since(healed); took > handshakeTimeout+maxReconnectPause {
			t.Errorf("healed after %v", took)
		}
	})
}

// When a peer starts, it dials this node. This node must then dial at once, and not wait
// for the end of its pause.
func TestReturningPeerIsReachedAtOnce(t *testing.T) {
	useRealLimits(t)
	synctest.Test(t, func(t *testing.T) {
		pipes := newPipes()
		cfgs := configs(t, pipes, 2)
		one := startNode(t, cfgs[0], &fakeHandler{})
		time.Sleep(time.Minute) // the pauses reach maxReconnectPause
		startNode(t, cfgs[1], &fakeHandler{})
		started := time.Now()
		waitLinks(t, one)
		if took := time.Since(started); took > 10*time.Millisecond {
			t.Errorf("reached after %v", took)
		}
	})
}

// A snapshot transfer without progress must end, because raft waits for its end (R21).
func TestStalledSnapshotEnds(t *testing.T) {
	useRealLimits(t)
	synctest.Test(t, func(t *testing.T) {
		gate := make(chan struct{})
		nodes := startNodes(t, newPipes(), &fakeHandler{}, &fakeHandler{receiveSnapshot: func(_ uint64, _ SnapshotHeader, r io.Reader) error {
			<-gate
			_, err := io.Copy(io.Discard, r)
			if err == nil {
				t.Error("the receiver was not told")
			}
			return err
		}})
		h, data := content(connWindowBytes + 4<<20)
		done := make(chan error, 1)
		began := time.Now()
		nodes[0].SendSnapshot(2, h, bytes.NewReader(data), func(err error) { done <- err })
		if err := <-done; !errors.Is(err, errStalled) {
			t.Error(err)
		}
		if took := time.Since(began); took > stallTimeout+time.Second {
			t.Errorf("ended after %v", took)
		}
		close(gate)
	})
}

// A receiver that never answers the hello must not keep raft waiting either: it sends this node
// nothing until the transfer has ended (R21).
func TestSnapshotToASilentNodeEnds(t *testing.T) {
	useRealLimits(t)
	synctest.Test(t, func(t *testing.T) {
		var isSilent atomic.Bool
		resume := make(chan struct{})
		nodes := startNodes(t, newPipes(), &fakeHandler{}, &fakeHandler{checkPeer: func(Hello) error {
			if isSilent.Load() {
				<-resume
			}
			return nil
		}})
		defer close(resume)
		isSilent.Store(true)
		h, data := content(1 << 20)
		done := make(chan error, 1)
		nodes[0].SendSnapshot(2, h, bytes.NewReader(data), func(err error) { done <- err })
		select {
		case err := <-done:
			if !errors.Is(err, ErrUnreachable) {
				t.Error(err)
			}
		case <-time.After(time.Hour):
			t.Error("the transfer has not ended")
		}
	})
}
