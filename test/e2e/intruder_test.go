//go:build slow

package e2e

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	mathrand "math/rand/v2"
	"net"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/rs/zerolog"
	"go.etcd.io/etcd/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"lockd/consensus/storage"
	"lockd/consensus/storage/memstore"
	"lockd/consensus/transport"
	"lockd/internal/pki"
	"lockd/internal/testing/badraft"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/soak"
	"lockd/lease"
	"lockd/sharding"
	"lockd/sharding/shardpb"
)

// intruder is a process that speaks the protocol of nodes and is none.
type intruder struct {
	t            *testing.T
	victim       *proc.Node
	hello        transport.Hello
	certificates *transport.Certificates
	listener     net.Listener
	accepted     chan struct{} // gets a value when a node dials the intruder
}

// newIntruder returns an intruder that claims to be the node with a name and a raft id.
func newIntruder(t *testing.T, victim *proc.Node, cluster, name string, id uint64, c *transport.Certificates) *intruder {
	t.Helper()
	if c != nil && cluster == "" {
		t.Fatal("the intruder does not know the cluster that it attacks")
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	i := &intruder{t: t, victim: victim, certificates: c, listener: l, accepted: make(chan struct{}, 1)}
	i.hello = transport.Hello{ClusterID: cluster, Name: name, Node: id, StoreID: "intruder", Boot: 666, PeerListen: l.Addr().String(), NewestFormat: 99, OldestFormat: 0}
	return i
}

// attackHandler is the transport.Handler of an intruder. It accepts every node.
type attackHandler struct{ transport.Handler }

func (attackHandler) AcceptPeer(transport.Hello) error                 { return nil }
func (attackHandler) PeerName(uint64) string                           { return "" }
func (attackHandler) LastHeardCommit(uint64) (commit, boot uint64)     { return 0, 0 }
func (attackHandler) LastSyncedCommit() uint64                         { return 1 }
func (attackHandler) PeerSynced(transport.Hello, uint64)               {}
func (attackHandler) PingAnswered(transport.Hello, time.Duration)      {}
func (attackHandler) ReceiveMessages(uint64, []transport.GroupMessage) {}
func (attackHandler) PeerConnected(transport.Hello)                    {}
func (attackHandler) PeerDisconnected(transport.Hello)                 {}
func (attackHandler) PeerUnreachable(uint64)                           {}
func (attackHandler) RefusedByPeer(uint64, string)                     {}

func (attackHandler) ReceiveRequest(transport.Hello, []byte, func([]byte)) func(bool) { return nil }

func (attackHandler) ReceiveSnapshot(uint64, transport.SnapshotHeader, io.Reader) error {
	return errors.New("it takes no snapshots")
}

// logSignal gets a value for each line that the intruder's transport logs: one for each
// new reason why it gets no connection.
type logSignal struct {
	once   sync.Once
	logged chan struct{}
}

func (s *logSignal) Write(p []byte) (int, error) {
	s.once.Do(func() { close(s.logged) })
	return len(p), nil
}

// mustNotJoin asks to join the cluster, which must fail.
func (i *intruder) mustNotJoin() {
	i.t.Helper()
	ctx, cancel := context.WithTimeout(i.t.Context(), proc.Patience)
	defer cancel()
	if _, err := i.askToJoin(ctx); err == nil {
		i.t.Error("the intruder has joined")
	}
}

// mustNotConnect tries to connect, and to send a snapshot and a request. Each attempt must
// fail, and no node may dial the intruder.
func (i *intruder) mustNotConnect() {
	i.t.Helper()
	refused := &logSignal{logged: make(chan struct{})}
	node := transport.New(transport.Config{
		LocalHello: i.hello, Listener: &countingListener{i.listener, i.accepted}, PeerAddresses: map[uint64]string{1: i.victim.PeerAddr()},
		Certificates: i.certificates, Logger: zerolog.New(refused),
	}, attackHandler{})
	node.Start()
	defer node.Close()
	select {
	case <-refused.logged:
	case <-time.After(proc.Patience):
		i.t.Fatal("the intruder has found no reason why it is not connected")
	}
	failed := make(chan error, 2)
	snapshot := transport.SnapshotHeader{Message: raftpb.Message{Type: raftpb.MsgSnap, From: i.hello.Node, To: 1, Term: 1 << 50}}
	node.SendSnapshot(1, snapshot, bytes.NewReader(nil), func(err error) { failed <- err })
	node.Call(1, []byte("request"), func(_ []byte, err error) { failed <- err })
	for range cap(failed) {
		if err := <-failed; err == nil {
			i.t.Error("a snapshot or a request was answered")
		}
	}
	if node.PeerStatuses()[0].Connected {
		i.t.Error("the intruder is connected")
	}
	if len(i.accepted) > 0 {
		i.t.Error("a node has dialed the intruder")
	}
}

// countingListener reports accepted connections.
type countingListener struct {
	net.Listener
	accepted chan<- struct{}
}

func (l *countingListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err == nil {
		select {
		case l.accepted <- struct{}{}:
		default:
		}
	}
	return c, err
}

// mustRefuseHandshake connects with a certificate and a version of TLS that lockd itself
// would not use.
func mustRefuseHandshake(t *testing.T, victim *proc.Node, cert tls.Certificate, version uint16) {
	t.Helper()
	conn, err := tls.Dial("tcp", victim.PeerAddr(), &tls.Config{
		InsecureSkipVerify: true, NextProtos: []string{"h2"}, MaxVersion: version,
		// Otherwise the client would send no certificate that the node does not ask for.
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert, nil },
	})
	if err != nil {
		return
	}
	defer conn.Close()
	// In TLS 1.3, the client's handshake ends before the server has checked its certificate.
	if n, err := io.ReadFull(conn, make([]byte, 1)); err == nil {
		t.Errorf("the node has answered with %d bytes", n)
	}
}

// readAuthority returns the authority of a cluster from the disk of a node, and restarts the node.
func (c *invitedCluster) readAuthority(n *proc.Node) *pki.Authority {
	c.t.Helper()
	n.Kill()
	store := openCopy(c.t, n)
	defer store.Close()
	groups, err := store.GroupStates()
	if err != nil {
		c.t.Fatal(err)
	}
	entries, err := store.Entries(groups[0].Group, groups[0].FirstIndex, groups[0].LastIndex+1, 1<<30)
	if err != nil {
		c.t.Fatal(err)
	}
	n.Start()
	n.AwaitReady(proc.Patience)
	for _, e := range entries {
		if i := bytes.Index(e.Data, []byte("-----BEGIN CERTIFICATE")); i >= 0 {
			authority, err := pki.ParseAuthority(e.Data[i:])
			if err != nil {
				c.t.Fatal(err)
			}
			return authority
		}
	}
	c.t.Fatal("the node has no authority")
	return nil
}

// openCopy opens a copy of the data of a node that does not run.
func openCopy(t *testing.T, n *proc.Node) *storage.PebbleStore {
	t.Helper()
	store, err := storage.OpenPebble(storage.PebbleConfig{
		FS: vfs.Default, Dir: copyDir(t, n.DataDir), NewestFormat: lease.Format, Logger: zerolog.Nop(), OnFatal: func(err error) { t.Error(err) },
	})
	if err != nil {
		t.Fatal(err)
	}
	return store
}

// issueCertificate signs a certificate for a raft id.
func issueCertificate(t *testing.T, by *pki.Authority, raftID uint64, lifetime time.Duration) tls.Certificate {
	t.Helper()
	key, err := pki.NewNodeKey()
	if err != nil {
		t.Fatal(err)
	}
	chain, err := by.IssueNodeCertificate(pki.NodeRequest{ClusterID: "any", RaftID: raftID, PublicKey: key.Public(), Lifetime: lifetime})
	if err != nil {
		t.Fatal(err)
	}
	own, err := pki.ParseChain(chain, key)
	if err != nil {
		t.Fatal(err)
	}
	return own
}

// countConnectRefusals returns how many processes an audit log says were refused at the peer
// address.
func countConnectRefusals(t *testing.T, path string) (count int) {
	t.Helper()
	raw, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for line := range bytes.Lines(raw) {
		var e struct {
			Action, Outcome string
			Count           int
		}
		if err := json.Unmarshal(line, &e); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		if e.Action == "connect" && e.Outcome == "refused" {
			count += e.Count
		}
	}
	return count
}

// Without certificates, a stranger can join the cluster. No message that it sends then may
// end a process.
func TestHostileMember(t *testing.T) {
	t.Parallel()
	seed, count := soak.Seed(1), soak.Size(500, 2000)
	t.Logf("seed %d", seed)
	rng := mathrand.New(mathrand.NewPCG(seed, seed))
	c := proc.StartCluster(t, proc.Options{})
	i := newIntruder(t, c.Nodes[0], "", "hostile", 0, nil)
	joined := i.join()
	i.hello.ClusterID, i.hello.Node, i.hello.NewestFormat = joined.Cluster, joined.Id, lease.Format
	addrs := map[uint64]string{}
	for _, n := range joined.Nodes {
		addrs[n.Id] = n.PeerListen
	}
	node := transport.New(transport.Config{LocalHello: i.hello, Listener: i.listener, PeerAddresses: addrs, Logger: zerolog.Nop()}, attackHandler{})
	node.Start()
	defer node.Close()
	proc.Eventually(t, proc.Patience, "the stranger is connected", func() bool {
		return !slices.ContainsFunc(node.PeerStatuses(), func(s transport.PeerStatus) bool { return !s.Connected })
	})
	types := []raftpb.MessageType{raftpb.MsgApp, raftpb.MsgSnap, raftpb.MsgVote, raftpb.MsgAppResp, raftpb.MsgTimeoutNow, raftpb.MsgPreVote}
	var answers sync.WaitGroup
	for range count {
		for _, victim := range node.PeerStatuses() {
			m := raftpb.Message{Type: types[rng.IntN(len(types))], From: joined.Id, To: victim.Node, Term: 1 + rng.Uint64N(9), LogTerm: 1, Index: rng.Uint64N(99)}
			node.SendMessages(victim.Node, []transport.GroupMessage{{Group: rng.Uint64N(7), Message: badraft.DistortMessage(rng, m)}})
			answers.Add(1)
			node.Call(victim.Node, hostileRequest(t, rng), func([]byte, error) { answers.Done() })
		}
	}
	answers.Wait()
	refused := 0.0
	for _, n := range c.Nodes {
		if n.HasExited() {
			t.Fatalf("%s has ended: %s", n.Name, n.OutputTail())
		}
		retry(t, func() proc.Response {
			return proc.PostJSON(n.URL, acquirePath("jobs", n.Name), m{"ttl": "60s"})
		})
		refused += metric(t, n.URL, "lockd_group_refused_messages_total")
	}
	if refused < float64(count/2) {
		t.Errorf("only %v messages were refused", refused)
	}
}

// askToJoin sends a request to join the cluster, and returns the answer.
func (i *intruder) askToJoin(ctx context.Context) ([]byte, error) {
	i.t.Helper()
	me := &shardpb.Node{Name: i.hello.Name, Listen: i.hello.PeerListen, PeerListen: i.hello.PeerListen}
	request, err := sharding.NewJoinRequest(memstore.New(), rand.Reader, me, "")
	if err != nil {
		i.t.Fatal(err)
	}
	return transport.SendJoinRequest(ctx, nil, i.certificates, i.victim.PeerAddr(), request)
}

// join lets the intruder join the cluster.
func (i *intruder) join() *shardpb.JoinReply {
	i.t.Helper()
	answer, err := i.askToJoin(i.t.Context())
	if err != nil {
		i.t.Fatal(err)
	}
	reply := &shardpb.JoinReply{}
	if err := proto.Unmarshal(answer, reply); err != nil {
		i.t.Fatal(err)
	}
	return reply
}

// hostileRequest returns random bytes, or a command that no node sends to another one.
func hostileRequest(t *testing.T, rng *mathrand.Rand) []byte {
	t.Helper()
	garbage := binary.BigEndian.AppendUint64(nil, rng.Uint64())
	other := &shardpb.Node{Id: 1, Name: "n1", Format: 99}
	commands := []*shardpb.SystemCommand{
		{Op: &shardpb.SystemCommand_RegisterNode{RegisterNode: &shardpb.RegisterNode{Node: other}}},
		{Op: &shardpb.SystemCommand_RetireNode{RetireNode: &shardpb.RetireNode{Node: 1}}},
		{Op: &shardpb.SystemCommand_DropGroup{DropGroup: &shardpb.DropGroup{Group: 1}}},
		{Format: 99, Op: &shardpb.SystemCommand_CancelChange{}},
	}
	pick := rng.IntN(len(commands) + 2)
	if pick == len(commands) {
		return garbage
	}
	request := &shardpb.Request{Group: rng.Uint64N(6), Ask: &shardpb.Request_Command{Command: garbage}}
	if pick < len(commands) {
		raw, err := proto.Marshal(commands[pick])
		if err != nil {
			t.Fatal(err)
		}
		request.Group, request.Ask = 0, &shardpb.Request_Command{Command: raw}
	}
	raw, err := proto.Marshal(request)
	if err != nil {
		t.Fatal(err)
	}
	return raw
}
