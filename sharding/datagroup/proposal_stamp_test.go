package datagroup

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/lease"
	"lockd/sharding/shardpb"
)

func TestEntryHasTheTimeOfItsLeader(t *testing.T) {
	r, now := newRig(t), rigToday.UnixMilli()
	for _, sentAt := range []int64{0, -1, now - 15_000, now, now + 15_000} {
		cmd := r.acquire(1, "a", time.Minute, 0)
		cmd.AtUnixMs = sentAt
		sent := shardpb.MustMarshal(cmd)
		entry := r.s.StampProposal(sent)
		if !bytes.Equal(sent, shardpb.MustMarshal(cmd)) {
			t.Errorf("sent at %d: the sender's data have changed", sentAt)
		}
		cmd.AtUnixMs = now
		if len(entry) != proto.Size(cmd) {
			t.Errorf("sent at %d: the entry has %d bytes, want %d", sentAt, len(entry), proto.Size(cmd))
		}
		if got, err := r.s.decodeEntry(entry); err != nil || !proto.Equal(got, cmd) {
			t.Errorf("sent at %d: the leader applies %v, %v", sentAt, got, err)
		}
		if got, err := lease.DecodeCommand(entry); err != nil || !proto.Equal(got, cmd) {
			t.Errorf("sent at %d: a follower applies %v, %v", sentAt, got, err)
		}
	}
}

func TestStampLeavesTheLargestCommandReadable(t *testing.T) {
	r := newRig(t)
	cmd := r.acquire(1, "a", time.Minute, 0)
	cmd.AtUnixMs, cmd.GetAcquire().Owner = 0, strings.Repeat("x", lease.MaxCommandBytes/2)
	cmd.GetAcquire().Owner += strings.Repeat("x", lease.MaxCommandBytes-proto.Size(cmd))
	if _, err := lease.DecodeCommand(r.s.StampProposal(shardpb.MustMarshal(cmd))); err != nil {
		t.Error(err)
	}
}
