package routing

import (
	"fmt"
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"lockd/api"
	"lockd/consensus"
	"lockd/consensus/transport"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

// messageChoice puts messages into a oneof and takes them out, by their types. So a new kind
// of query needs no code to travel between nodes.
type messageChoice struct {
	oneof        protoreflect.OneofDescriptor
	fieldsByType map[protoreflect.FullName]protoreflect.FieldDescriptor
}

// These are built on first use, because decoding the descriptors would delay the start of every command.
var (
	queryChoice  = sync.OnceValue(func() *messageChoice { return newMessageChoice(&shardpb.Request{}, "ask") })
	answerChoice = sync.OnceValue(func() *messageChoice { return newMessageChoice(&shardpb.Answer{}, "is") })
)

func newMessageChoice(in proto.Message, oneof protoreflect.Name) *messageChoice {
	c := &messageChoice{oneof: in.ProtoReflect().Descriptor().Oneofs().ByName(oneof), fieldsByType: make(map[protoreflect.FullName]protoreflect.FieldDescriptor)}
	for i := range c.oneof.Fields().Len() {
		if f := c.oneof.Fields().Get(i); f.Message() != nil {
			c.fieldsByType[f.Message().FullName()] = f
		}
	}
	return c
}

// setMessage stores m in the field of its type. It panics if the oneof has no such field, which
// is a bug of the caller.
func (c *messageChoice) setMessage(in, m proto.Message) {
	f := c.fieldsByType[m.ProtoReflect().Descriptor().FullName()]
	if f == nil {
		panic("sharding: " + string(m.ProtoReflect().Descriptor().FullName()) + " cannot be sent to other nodes")
	}
	in.ProtoReflect().Set(f, protoreflect.ValueOfMessage(m.ProtoReflect()))
}

// message returns the message that is set, or nil.
func (c *messageChoice) message(in proto.Message) proto.Message {
	f := in.ProtoReflect().WhichOneof(c.oneof)
	if f == nil || f.Message() == nil {
		return nil
	}
	return in.ProtoReflect().Get(f).Message().Interface()
}

// EncodeResponse encodes the answer or error of a replica. An unknown error becomes
// consensus.ErrOutcomeUnknown.
func EncodeResponse(answer proto.Message, err error) []byte {
	a := &shardpb.Answer{}
	switch answer := answer.(type) {
	case nil:
	case *leasepb.Result:
		if n := len(answer.GetReleased()); n > lease.MaxReleased {
			answer.Released, answer.ReleasedCount = answer.Released[:lease.MaxReleased], int64(n)
		}
		a.Is = &shardpb.Answer_Result{Result: answer}
	default:
		answerChoice().setMessage(a, answer)
	}
	if err != nil {
		a.Is = &shardpb.Answer_Refusal{Refusal: encodeRefusal(err)}
	}
	raw := shardpb.MustMarshal(a)
	if len(raw) > transport.MaxResponseBytes { // the connection would drop it, and the sender would repeat the request
		return EncodeResponse(nil, errAnswerTooLarge)
	}
	return raw
}

// DecodeResponse decodes the answer of another node's replica.
func DecodeResponse(group consensus.GroupID, raw []byte) (proto.Message, error) {
	var a shardpb.Answer
	if err := proto.Unmarshal(raw, &a); err != nil {
		return nil, fmt.Errorf("decode the answer of group %d: %w: %w", group, consensus.ErrOutcomeUnknown, err)
	}
	switch answer := answerChoice().message(&a).(type) {
	case *shardpb.Refusal:
		return nil, decodeRefusal(group, answer)
	case nil:
		return nil, fmt.Errorf("the answer of group %d has an unknown type: %w", group, consensus.ErrOutcomeUnknown)
	default:
		return answer, nil
	}
}

// DecodeRequest decodes a request of another node. query is nil for a command.
func DecodeRequest(raw []byte) (req *shardpb.Request, query proto.Message, err error) {
	req = &shardpb.Request{}
	if err := proto.Unmarshal(raw, req); err != nil {
		return nil, nil, fmt.Errorf("%w: %w", ErrMalformed, err)
	}
	switch ask := req.Ask.(type) {
	case *shardpb.Request_Command:
		return req, nil, nil
	case *shardpb.Request_Renew:
		if len(ask.Renew)%len(lease.ID{}) != 0 {
			return nil, nil, fmt.Errorf("%w: %d bytes are not a list of lease ids", ErrMalformed, len(ask.Renew))
		}
		if len(req.RenewedLocks) > 0 && len(ask.Renew) != len(lease.ID{}) {
			return nil, nil, fmt.Errorf("%w: a keepalive that names locks must have one lease", ErrMalformed)
		}
		return req, &shardpb.KeepaliveQuery{
			Leases: ask.Renew, Locks: req.RenewedLocks, InBackground: req.RenewsInBackground,
		}, nil
	}
	query = queryChoice().message(req)
	switch q := query.(type) {
	case nil:
		return nil, nil, fmt.Errorf("%w: unknown type of request", ErrMalformed)
	case *shardpb.LocksQuery:
		q.Limit = pageLimit(q.Limit)
	case *shardpb.LeasesQuery:
		q.Limit = pageLimit(q.Limit)
	case *shardpb.NamespacesQuery:
		q.Limit = pageLimit(q.Limit)
	case *shardpb.JobsQuery:
		q.Limit = pageLimit(q.Limit)
	case *shardpb.WaitsQuery:
		q.Limit = min(max(q.Limit, 1), maxListedWaits)
	}
	return req, query, nil
}

// maxListedWaits bounds the waits that one group lists.
const maxListedWaits = 10_000

// pageLimit bounds the size of a page that another node asks for.
func pageLimit(asked int64) int64 { return min(max(asked, 1), api.MaxPageItems) }
