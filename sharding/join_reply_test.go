package sharding

import (
	"crypto/rand"
	"errors"
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus/storage/memstore"
	"lockd/consensus/transport"
	"lockd/sharding/ring"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// A node that lags behind the system group must not give its members to a new node. The new node
// would refuse a leader that is not among them, or take the raft id of a removed node of its name.
func TestJoinReplyHasAllEarlierMembers(t *testing.T) {
	n1, n2, n3 := &shardpb.Node{Id: 1, Name: "n1"}, &shardpb.Node{Id: 3, Name: "n2"}, &shardpb.Node{Id: 4, Name: "n3"}
	for name, c := range map[string]struct {
		known []*shardpb.Node
		want  string // empty: the new node must retry
	}{
		"a member is missing":         {known: []*shardpb.Node{n1}},
		"a removed node has the name": {known: []*shardpb.Node{n1, {Id: 2, Name: "n3"}, n2}},
		"up to date":                  {known: []*shardpb.Node{n1, n2, n3}, want: "1=n1 3=n2 4=n3 "},
	} {
		t.Run(name, func(t *testing.T) {
			core := NewCore(CoreConfig{Requests: routing.Config{Self: 1, Now: func() time.Duration { return 0 }}})
			core.AdoptedTopology.Publish(&routing.Topology{Ring: ring.New(nil), Nodes: c.known})
			encoded, err := core.encodeJoinReply(&shardpb.Node{Name: n3.Name}, n3.Id)
			if errors.Is(err, transport.ErrJoinPostponed) != (c.want == "") {
				t.Errorf("error %v, want members %q", err, c.want)
			}
			var reply shardpb.JoinReply
			if err := proto.Unmarshal(encoded, &reply); err != nil {
				t.Fatal(err)
			}
			got := ""
			for _, n := range reply.Nodes {
				got += fmt.Sprintf("%d=%s ", n.Id, n.Name)
			}
			if got != c.want {
				t.Errorf("members %q, want %q", got, c.want)
			}
		})
	}
}

// A member waits for the topology with the new node, so that a join needs no retry.
func TestFirstJoinRequestSucceeds(t *testing.T) { inBubble(t, testFirstJoinRequestSucceeds) }

func testFirstJoinRequestSucceeds(t *testing.T) {
	nodes := startNodes(t, 3)
	for i, through := range nodes {
		me := &shardpb.Node{Name: fmt.Sprint("new", i), Listen: "rest", PeerListen: fmt.Sprint("nowhere:", i+1)}
		request, err := NewJoinRequest(memstore.New(), rand.Reader, me, "")
		if err != nil {
			t.Fatal(err)
		}
		encoded, err := transport.SendJoinRequest(t.Context(), dialer(t), nil, through.cfg.Hello.PeerListen, request)
		var reply shardpb.JoinReply
		if err := errors.Join(err, proto.Unmarshal(encoded, &reply)); err != nil {
			t.Fatal(err)
		}
		if want := len(nodes) + i + 1; len(reply.Nodes) != want {
			t.Errorf("%s gets %d members, want %d", me.Name, len(reply.Nodes), want)
		}
	}
}
