package transport

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"reflect"
	"strings"
	"testing"

	"go.etcd.io/etcd/raft/v3/raftpb"
)

var someHello = Hello{
	ClusterID: "c0ffee", Name: "n1", Node: 1, StoreID: "5704e", Boot: 1 << 60,
	Listen: "10.0.0.1:7400", PeerListen: "10.0.0.1:7500", Version: "1.0.0", NewestFormat: 3, OldestFormat: 2,
	HeardCommit: 300, HeardBoot: 7,
}

func someMessages() []GroupMessage {
	return []GroupMessage{
		{Group: 0, Message: raftpb.Message{Type: raftpb.MsgHeartbeat, From: 1, To: 2, Term: 3, Commit: 5, Context: []byte("read")}},
		{Group: 1 << 40, Message: raftpb.Message{Type: raftpb.MsgApp, Entries: []raftpb.Entry{{Term: 3, Index: 6, Data: []byte("entry")}}}},
	}
}

func messagesFrame(t testing.TB, msgs []GroupMessage, commit uint64) []byte {
	q := messageQueue{frameQueue: newFrameQueue(maxMessageBytes)}
	if dropped := q.enqueueMessages(msgs, commit); dropped > 0 {
		t.Fatalf("%d messages dropped", dropped)
	}
	var f outgoingFrame
	if !q.takeFrame(&f) {
		return nil
	}
	return *f.frameBuffer
}

func recordsFrame() (b []byte) {
	for _, r := range []streamRecord{
		{kind: kindRequest, id: 1, payload: []byte("payload")},
		{kind: kindCancel, id: 1 << 50},
		{kind: kindReply, id: 300, payload: bytes.Repeat([]byte("x"), 300)},
		{kind: kindPing},
	} {
		b = appendRecord(b, r)
	}
	return b
}

// Each version must be able to read the Hello of all other versions, to tell them why it
// refuses them. The Hello of lockd v0.1.0 ends after the formats.
func TestHelloStaysAsItIs(t *testing.T) {
	const first = "\x01\x80\x80\x80\x80\x80\x80\x80\x80\x10\x06c0ffee\x02n1\x055704e\x0d10.0.0.1:7400\x0d10.0.0.1:7500\x051.0.0\x03\x02"
	if got := appendHello(nil, someHello); string(got) != first+"\xac\x02\x07" {
		t.Errorf("it is %q now", got)
	}
	want := someHello
	want.HeardCommit, want.HeardBoot = 0, 0
	if h, err := decodeHello([]byte(first)); h != want || err != nil {
		t.Errorf("decoded %+v, %v", h, err)
	}
}

// The Hello of a later version may have more fields at the end.
func TestHelloOfLaterVersion(t *testing.T) {
	h, err := decodeHello(append(appendHello(nil, someHello), "more of it"...))
	if h != someHello || err != nil {
		t.Errorf("decoded %+v, %v", h, err)
	}
}

// Lockd v0.1.0 must be able to decode and ignore the record with a commit number: a raft
// message of a group that does not exist, without a sender.
func TestCommitBesideMessages(t *testing.T) {
	msgs, commit, err := decodeMessages(nil, messagesFrame(t, someMessages(), 1<<40))
	if len(msgs) != len(someMessages()) || commit != 1<<40 || err != nil {
		t.Errorf("%d messages, commit %d, %v", len(msgs), commit, err)
	}
	group, rest, _ := cutUvarint(appendCommit(nil, 1<<40))
	body, rest, _ := cutBytes(rest)
	var m raftpb.Message
	if err := m.Unmarshal(body); err != nil || group != math.MaxUint64 || m.From != 0 || m.Index != 1<<40 || len(rest) > 0 {
		t.Errorf("group %d, %+v, %v", group, m, err)
	}
}

func TestMalformedFrames(t *testing.T) {
	hello, messages, records := appendHello(nil, someHello), messagesFrame(t, someMessages(), 0), recordsFrame()
	for n := range hello {
		if _, err := decodeHello(hello[:n]); err == nil && n != len(hello)-3 { // the Hello of lockd v0.1.0 ends there
			t.Errorf("hello cut at %d is accepted", n)
		}
	}
	if _, err := decodeHello(append(hello, make([]byte, maxHelloBytes)...)); err == nil {
		t.Error("a hello without end is accepted")
	}
	whole := map[int]bool{0: true, 2 + int(messages[1]): true}
	for n := range messages {
		if _, _, err := decodeMessages(nil, messages[:n]); (err == nil) != whole[n] {
			t.Errorf("messages cut at %d: %v", n, err)
		}
	}
	for _, bad := range [][]byte{nil, {0, 0, 0}, {8, 0, 0}, records[:3], {1, 0, 255, 255, 255, 255, 255, 255, 255, 255, 255, 1}} {
		if _, _, err := cutRecord(bad); err == nil {
			t.Errorf("record %v is accepted", bad)
		}
	}
	if err := newPendingCalls(nil).handleReplies(recordsFrame()); !errors.Is(err, errBadKind) {
		t.Errorf("a server that sends requests: %v", err)
	}
}

// A frame of the smallest parts that protobuf allows would need many times its size in
// memory.
func TestFramesThatWouldExhaustTheMemory(t *testing.T) {
	entry := encodeMessage(t, raftpb.Message{Type: raftpb.MsgApp, Entries: make([]raftpb.Entry, 1)})
	emptyEntries := append(entry, bytes.Repeat([]byte{entriesField<<3 | 2, 0}, 1000)...)
	for name, tt := range map[string]struct {
		frame []byte
		ok    bool
	}{
		"the smallest message": {record(encodeMessage(t, raftpb.Message{})), true},
		"the smallest entry":   {record(entry), true},
		"empty messages":       {bytes.Repeat([]byte{1, 0}, 1000), false},
		"empty entries":        {record(emptyEntries), false},
	} {
		if _, _, err := decodeMessages(nil, tt.frame); (err == nil) != tt.ok {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func encodeMessage(t *testing.T, m raftpb.Message) []byte {
	t.Helper()
	body, err := m.Marshal()
	if err != nil {
		t.Fatal(err)
	}
	return body
}

// record returns a frame with one message of group 1.
func record(body []byte) []byte {
	return append(binary.AppendUvarint([]byte{1}, uint64(len(body))), body...)
}

// The queue must split its records into frames of limited size. Each record must be
// complete and in order.
func TestFrameQueueSplitsFrames(t *testing.T) {
	o := newFrameQueue(maxRequestBytes)
	payload := strings.Repeat("x", frameBytes/3)
	for id := range uint64(10) {
		if !o.enqueueRecord(streamRecord{kind: kindRequest, id: id, payload: []byte(payload)}) {
			t.Fatal("full")
		}
	}
	var next uint64
	var f outgoingFrame
	for number := uint64(1); o.takeFrame(&f); number++ {
		if len(*f.frameBuffer) > frameBytes {
			t.Errorf("frame of %d bytes", len(*f.frameBuffer))
		}
		if o.lastTakenNumber != number {
			t.Errorf("frame %d has number %d", number, o.lastTakenNumber)
		}
		for b := *f.frameBuffer; len(b) > 0; next++ {
			var r streamRecord
			var err error
			if r, b, err = cutRecord(b); err != nil || r.id != next || string(r.payload) != payload {
				t.Fatalf("record %d: id %d, %v", next, r.id, err)
			}
		}
	}
	if next != 10 || o.queuedBytes != 0 {
		t.Errorf("%d records came out, %d bytes are left", next, o.queuedBytes)
	}
}

func FuzzHello(f *testing.F) {
	f.Add(appendHello(nil, Hello{}))
	f.Add(appendHello(nil, someHello))
	f.Fuzz(func(t *testing.T, b []byte) {
		h, err := decodeHello(b)
		if err != nil {
			return
		}
		if again, err := decodeHello(appendHello(nil, h)); again != h || err != nil {
			t.Errorf("%+v became %+v, %v", h, again, err)
		}
	})
}

func FuzzRecords(f *testing.F) {
	f.Add(recordsFrame())
	f.Fuzz(func(t *testing.T, b []byte) {
		var out []byte
		var list, again []streamRecord
		for rest := b; len(rest) > 0; {
			var r streamRecord
			var err error
			if r, rest, err = cutRecord(rest); err != nil {
				break
			}
			list = append(list, r)
			out = appendRecord(out, r)
		}
		if len(out) > len(b) {
			t.Errorf("%d bytes became %d", len(b), len(out))
		}
		for len(out) > 0 {
			var r streamRecord
			var err error
			if r, out, err = cutRecord(out); err != nil {
				t.Fatal(err)
			}
			again = append(again, r)
		}
		if !reflect.DeepEqual(list, again) {
			t.Errorf("%+v became %+v", list, again)
		}
	})
}

func FuzzMessages(f *testing.F) {
	f.Add(messagesFrame(f, someMessages(), 300))
	f.Fuzz(func(t *testing.T, b []byte) {
		msgs, commit, err := decodeMessages(nil, b)
		if err != nil {
			return
		}
		again, same, err := decodeMessages(nil, messagesFrame(t, msgs, commit))
		if err != nil {
			t.Fatal(err)
		}
		if commit != same || len(msgs) != len(again) || len(msgs) > 0 && !reflect.DeepEqual(msgs, again) {
			t.Errorf("%+v became %+v", msgs, again)
		}
	})
}

func FuzzSnapshotHeader(f *testing.F) {
	h, _ := content(100)
	b, err := appendSnapshotHeader(nil, h)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b)
	f.Fuzz(func(t *testing.T, b []byte) {
		h, err := decodeSnapshotHeader(b)
		if err != nil {
			return
		}
		b, err = appendSnapshotHeader(nil, h)
		if err != nil {
			t.Fatal(err)
		}
		if again, err := decodeSnapshotHeader(b); !reflect.DeepEqual(h, again) || err != nil {
			t.Errorf("%+v became %+v, %v", h, again, err)
		}
	})
}
