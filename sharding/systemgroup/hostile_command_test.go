package systemgroup

import (
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"lockd/consensus"
	"lockd/internal/testing/soak"
	"lockd/lease"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// fillRandomly sets random fields of a message to small numbers and short names, so that
// many of them refer to something that exists.
func fillRandomly(rng *rand.Rand, m protoreflect.Message, depth int) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		if rng.IntN(4) == 0 || f.IsMap() || f.ContainingOneof() != nil && m.WhichOneof(f.ContainingOneof()) != nil && rng.IntN(fields.Len()) > 0 {
			continue
		}
		if !f.IsList() {
			m.Set(f, randomValue(rng, f, m.NewField(f), depth))
			continue
		}
		list := m.NewField(f).List()
		for range rng.IntN(4) {
			element := protoreflect.Value{}
			if f.Message() != nil {
				element = list.NewElement()
			}
			list.Append(randomValue(rng, f, element, depth))
		}
		m.Set(f, protoreflect.ValueOfList(list))
	}
}

func randomValue(rng *rand.Rand, f protoreflect.FieldDescriptor, empty protoreflect.Value, depth int) protoreflect.Value {
	small := rng.Uint64N(6)
	if rng.IntN(20) == 0 {
		small = rng.Uint64()
	}
	switch f.Kind() {
	case protoreflect.MessageKind:
		if depth > 0 {
			fillRandomly(rng, empty.Message(), depth-1)
		}
		return empty
	case protoreflect.BoolKind:
		return protoreflect.ValueOfBool(small%2 == 0)
	case protoreflect.StringKind:
		return protoreflect.ValueOfString(fmt.Sprint("n", small%5))
	case protoreflect.BytesKind:
		return protoreflect.ValueOfBytes([]byte{byte(small)})
	case protoreflect.EnumKind:
		return protoreflect.ValueOfEnum(protoreflect.EnumNumber(small))
	case protoreflect.Uint32Kind:
		return protoreflect.ValueOfUint32(uint32(small))
	case protoreflect.Int32Kind:
		return protoreflect.ValueOfInt32(int32(small))
	case protoreflect.Int64Kind:
		return protoreflect.ValueOfInt64(int64(small))
	default:
		return protoreflect.ValueOfUint64(small)
	}
}

// A node can send any command to the leader of the system group. None that the leader
// accepts may end a replica: it would end again at each start.
func TestNoCommandEndsTheSystemGroup(t *testing.T) {
	runs := soak.Size[uint64](1000, 30_000)
	if testing.Short() {
		runs = 100
	}
	for i := range runs {
		seed := soak.Seed(0) + i
		besetSystem(t, seed)
	}
}

func besetSystem(t *testing.T, seed uint64) {
	t.Helper()
	rng := rand.New(rand.NewPCG(seed, seed))
	s := testSystem(routing.NewTopologyCache())
	if seed%8 > 0 {
		s, _, _ = founded(t)
	}
	s.requests.Dispatch = func(*routing.LeaderRequest, func(error)) func() { return func() {} }
	var last *shardpb.SystemCommand
	index := uint64(1)
	apply := func(raw []byte) any {
		index++
		return s.Apply(0, consensus.Entry{Index: index, Term: 3, Data: raw})
	}
	defer func() {
		if p := recover(); p != nil {
			t.Fatalf("seed %d: %v\nafter %v\n%s", seed, p, last, debug.Stack())
		}
	}()
	for i := range uint64(30) {
		cmd := &shardpb.SystemCommand{}
		fillRandomly(rng, cmd.ProtoReflect(), 5)
		cmd.Format = 0
		for _, n := range []*shardpb.Node{cmd.GetRegisterNode().GetNode(), cmd.GetAddNode().GetNode()} {
			if n != nil {
				n.Format = min(n.Format, lease.Format) // the cluster follows the formats of its nodes
			}
		}
		raw, err := proto.Marshal(cmd)
		if err != nil {
			t.Fatal(err)
		}
		if CheckForwarded(consensus.NodeID(cmd.GetRegisterNode().GetNode().GetId()), raw) != nil {
			continue
		}
		last = cmd
		apply(raw)
		if s.State.Format > lease.Format {
			t.Fatalf("format %d", s.State.Format)
		}
		own, _ := s.CollectProposals(time.Duration(i)*time.Second, 0)
		for _, p := range own {
			p.Done(apply(p.Data), nil)
		}
	}
}
