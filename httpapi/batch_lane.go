package httpapi

import (
	"encoding/binary"
	"net/http"

	"lockd/lease/leasepb"
)

// Whoever knows a lane and its batch can have the secrets of the grants replayed, so a lane must be hard to guess.
const (
	minLaneBytes = 16
	maxLaneBytes = 128
	laneRules    = "must be 16 to 128 printable ASCII characters: a random secret, such as 128 bits in hex"
)

// newBatch returns a Batch with the lane, the sequence number and the body hash of a request (R31). They are absent if
// the request has neither a lane nor an Idempotency-Key.
func (rc *requestContext) newBatch(r *http.Request, req *batchRequest) (*leasepb.Batch, error) {
	key, err := readIdempotencyKey(r)
	if err != nil {
		return nil, err
	}
	source, lane, sequence := idempotencyHeader, key, uint64(1)
	switch {
	case req.Lane == nil && req.Sequence != 0:
		return nil, invalidField("lane", "is needed with sequence")
	case req.Lane == nil && key == "":
		return new(leasepb.Batch), nil
	case req.Lane == nil:
	case key != "":
		return nil, invalidField("lane", "takes the place of an Idempotency-Key: give only one of them")
	case len(*req.Lane) < minLaneBytes, len(*req.Lane) > maxLaneBytes, !isPrintable(string(*req.Lane)):
		return nil, invalidField("lane", laneRules)
	case req.Sequence == 0:
		return nil, invalidField("sequence", "is needed with lane: 1 for its first batch, and more for each later one")
	default:
		source, lane, sequence = "lane", string(*req.Lane), uint64(req.Sequence)
	}
	rc.scratch = appendUnambiguously(rc.scratch[:0], rc.caller.Scope(), source, lane)
	batch := &leasepb.Batch{Lane: truncatedHash(rc.scratch), Sequence: sequence}
	rc.scratch = req.appendCanonical(rc.scratch[:0])
	batch.BodyHash = truncatedHash(rc.scratch)
	return batch, nil
}

// slotsMarker begins the optional part of an encoded operation. It is no batchKind, with which the next one begins.
const slotsMarker = 0xff

// appendCanonical encodes what a batch means, however it is spelled. Every node and every release must encode a batch
// in the same way, or a retry is refused as another batch. So nothing here may depend on access rules, quotas or lease
// keys, and it must be called before they are checked.
func (req *batchRequest) appendCanonical(b []byte) []byte {
	b = appendNumbers(b, uint64(roundUpToMillis(req.TTL)), uint64(len(req.Metadata)))
	b = appendUnambiguously(b, string(req.Owner))
	for _, pair := range req.Metadata {
		b = appendUnambiguously(b, pair.Key, pair.Value)
	}
	for i := range req.Operations {
		op := &req.Operations[i]
		if op.err != nil { // a malformed operation only takes up its position
			b = append(b, 0)
			continue
		}
		b = append(b, byte(op.kind))
		b = appendUnambiguously(b, string(op.Namespace), string(op.Lock), string(op.secret))
		b = appendNumbers(b, uint64(op.Mode), uint64(op.Permits), uint64(op.Limit))
		b = appendNumbers(b, uint64(op.token), uint64(roundUpToMillis(op.lockDelay)))
		if op.Slots {
			b = appendNumbers(append(b, slotsMarker), uint64(len(op.Pool)))
			b = appendUnambiguously(b, op.Pool...)
		}
	}
	return b
}

func appendNumbers(b []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		b = binary.AppendUvarint(b, n)
	}
	return b
}
