package datagroup

import (
	"bytes"
	"encoding/binary"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	"lockd/consensus"
	"lockd/lease"
)

var _ consensus.ProposalStamper = (*Shard)(nil)

// commandTimeField is the number of Command.at_unix_ms.
const commandTimeField = 1

// StampProposal gives a command the time at which the leader appends it. Its sender's time is too early by every retry,
// pause and queue on the way, so a hold would seem to begin before the previous one has ended.
func (s *Shard) StampProposal(data []byte) []byte {
	now := s.requests.WallClock().UnixMilli()
	cmd, err := s.decodeProposal(data)
	if err != nil || cmd.AtUnixMs == now { // ScreenProposal reports the error
		return data
	}
	// Encoding a whole batch again would slow the group down. The last value of a field counts, so dropping the
	// sender's only saves room.
	var field [1 + binary.MaxVarintLen64]byte
	rest := bytes.TrimPrefix(data, appendCommandTime(field[:0], cmd.AtUnixMs))
	stamped := slices.Concat(rest, appendCommandTime(field[:0], now))
	if len(stamped) > lease.MaxCommandBytes {
		return data // no replica could decode it
	}
	s.forgetDecoded(data)
	cmd.AtUnixMs = now
	s.keepDecoded(stamped, cmd)
	return stamped
}

func appendCommandTime(b []byte, unixMs int64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(b, commandTimeField, protowire.VarintType), uint64(unixMs))
}
