package transport

import (
	"sync/atomic"
	"testing"

	"go.etcd.io/etcd/raft/v3/raftpb"
)

// numbered returns a message with the index n, by which the test recognizes it.
func numbered(n uint64, size int) []GroupMessage {
	return []GroupMessage{{Group: 7, Message: raftpb.Message{
		Type: raftpb.MsgApp, From: 1, To: 2, Term: 1, Index: n,
		Entries: []raftpb.Entry{{Index: n + 1, Data: make([]byte, size)}},
	}}}
}

func TestMessagesArriveInOrder(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, n network) {
		const count = 5000
		got := make(chan GroupMessage, count)
		nodes := startNodes(t, n, &fakeHandler{}, &fakeHandler{receiveMessages: func(from uint64, msgs []GroupMessage) {
			if from != 1 {
				t.Errorf("messages from %d", from)
			}
			for _, m := range msgs {
				got <- m
			}
		}})
		for i := range uint64(count) {
			nodes[0].SendMessages(2, numbered(i, 100))
		}
		for i := range uint64(count) {
			m := receive(t, "a message", got)
			if m.Group != 7 || m.Message.Index != i || len(m.Message.Entries[0].Data) != 100 {
				t.Fatalf("message %d is %+v", i, m)
			}
		}
		if s := nodes[0].PeerStatuses()[0]; s.SentMessages != count || s.DroppedMessages != 0 {
			t.Errorf("status %+v", s)
		}
	})
}

// A message may be larger than a frame. The messages before and after it must arrive too.
func TestLargeMessage(t *testing.T) {
	got := make(chan GroupMessage, 3)
	nodes := startNodes(t, loopback{}, &fakeHandler{}, &fakeHandler{receiveMessages: func(_ uint64, msgs []GroupMessage) {
		for _, m := range msgs {
			got <- m
		}
	}})
	for i, size := range []int{10, 5 * frameBytes, 10} {
		nodes[0].SendMessages(2, numbered(uint64(i), size))
	}
	for i, size := range []int{10, 5 * frameBytes, 10} {
		if m := receive(t, "a message", got).Message; m.Index != uint64(i) || len(m.Entries[0].Data) != size {
			t.Errorf("message %d has %d bytes", m.Index, len(m.Entries[0].Data))
		}
	}
}

// If the receiver does not read, the queue fills. Dropped messages must be counted and
// reported, and all others must arrive in order.
func TestFullQueueDropsAndReports(t *testing.T) {
	var received, last atomic.Uint64
	gate := make(chan struct{})
	told := make(chan uint64, 100)
	nodes := startNodes(t, loopback{},
		&fakeHandler{unreachable: func(to uint64) { told <- to }},
		&fakeHandler{receiveMessages: func(_ uint64, msgs []GroupMessage) {
			<-gate
			for _, m := range msgs {
				if m.Message.Index <= last.Load() {
					t.Errorf("message %d after %d", m.Message.Index, last.Load())
				}
				last.Store(m.Message.Index)
				received.Add(1)
			}
		}})
	status := func() PeerStatus { return nodes[0].PeerStatuses()[0] }
	for i := uint64(1); status().DroppedMessages == 0; i++ {
		nodes[0].SendMessages(2, numbered(i, frameBytes))
	}
	if to := receive(t, "Unreachable", told); to != 2 {
		t.Errorf("told of %d", to)
	}
	close(gate)
	waitFor(t, "all that was taken", func() bool { return received.Load() == status().SentMessages })
}

func TestMessagesToUnknownNodesAreReported(t *testing.T) {
	told := make(chan uint64, 10)
	nodes := startNodes(t, newPipes(), &fakeHandler{unreachable: func(to uint64) { told <- to }})
	nodes[0].SendMessages(9, numbered(1, 1))
	if to := receive(t, "Unreachable", told); to != 9 {
		t.Errorf("told of %d", to)
	}
	nodes[0].SetPeerAddr(8, "nowhere")
	nodes[0].SendMessages(8, numbered(1, 1))
	if to := receive(t, "Unreachable", told); to != 8 {
		t.Errorf("told of %d", to)
	}
	if s := nodes[0].PeerStatuses()[0]; s.DroppedMessages != 1 || s.SentMessages != 0 || s.Connected {
		t.Errorf("status %+v", s)
	}
}
