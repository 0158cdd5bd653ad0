package systemgroup

import (
	"bytes"
	"encoding/base64"
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/internal/access"
	"lockd/internal/formats"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

var update = flag.Bool("update", false, "write the files of the present format, if there are none")

// TestOldFormatsOfTheSystemGroup checks that logs and snapshots in all formats since the
// first can be read, as lease.TestOldFormats does for data groups.
func TestOldFormatsOfTheSystemGroup(t *testing.T) {
	if *update {
		writeSystemFormat(t)
	}
	for format := 1; format <= lease.Format; format++ {
		log, err := os.ReadFile(fmt.Sprintf("testdata/formats/%d.log", format))
		if format == lease.Format && os.IsNotExist(err) {
			break // the newest format is recorded at its release; test/upgrade notices a deleted file
		}
		if err != nil {
			t.Fatal(err)
		}
		snapshot, err := os.ReadFile(fmt.Sprintf("testdata/formats/%d.snapshot", format))
		if err != nil {
			t.Fatal(err)
		}
		replayed := testSystem(routing.NewTopologyCache())
		for line := range strings.Lines(string(log)) {
			e, text := consensus.Entry{Term: 2}, ""
			if _, err := fmt.Sscan(line, &e.Index, &text); err != nil {
				t.Fatal(err)
			}
			if e.Data, err = base64.StdEncoding.DecodeString(text); err != nil {
				t.Fatal(err)
			}
			replayed.Apply(0, e)
		}
		restored := testSystem(routing.NewTopologyCache())
		install, err := restored.Restore(bytes.NewReader(snapshot))
		if err != nil {
			t.Fatalf("format %d: %v", format, err)
		}
		install()
		if len(restored.State.ProtoReflect().GetUnknown()) > 0 || !proto.Equal(replayed.State, restored.State) {
			t.Errorf("format %d: the log gives another state than it did", format)
		}
	}
}

// writeSystemFormat writes a log with commands of all kinds, and the state that they lead
// to.
func writeSystemFormat(t *testing.T) {
	name := fmt.Sprintf("testdata/formats/%d", lease.Format)
	if _, err := os.Stat(name + ".log"); err == nil {
		return
	}
	c := newRealm(t, 2, "n1", "n2", "n3")
	c.entry(registering(&shardpb.Node{Id: 1, Name: "n1", Listen: "rest", PeerListen: "peer", Store: "s", Version: "v1", Format: lease.Format}))
	c.entry(joiningAs(&shardpb.Node{Name: "n4", Nonce: []byte("n4"), Format: lease.Format}, 1))
	c.run()
	c.ask(addGroupsChange(1))
	c.ask(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_REMOVE_GROUP, Group: 1})
	for _, m := range c.nodes {
		m.Leader = m.Voters[len(m.Voters)-1]
	}
	c.ask(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_REMOVE_NODE, Name: "n1", Force: true})
	asked := c.entry(shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_QueueChange{QueueChange: &shardpb.QueueChange{Change: &shardpb.Change{
		Kind: shardpb.ChangeKind_CHANGE_DRAIN_NODE, Name: "n2", Nonce: []byte("drain"),
	}}}})).(*shardpb.SystemApplied)
	c.entry(shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_CancelChange{CancelChange: &shardpb.CancelChange{Change: asked.Change}}}))

	c.entry(shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_ChangeAccess{ChangeAccess: &shardpb.ChangeAccess{
		Token: &shardpb.AccessToken{Id: "id", Name: "ci", Rules: []string{"read"}, Hash: make([]byte, 32), ExpiresAtUnixMs: 1 << 50, MadeBy: "admin"},
		Grant: &shardpb.AccessGrant{Name: "spiffe://ci", Rules: []string{"lock:jobs"}}, Secure: true,
	}}}))

	issuer := &shardpb.AccessIssuer{
		Name: "ci", Url: "https://ci.example", Audience: "lockd", NameClaim: "sub", RenewBySecret: true,
	}
	c.entry(shardpb.MustMarshal(&shardpb.SystemCommand{Format: lease.Format, Op: &shardpb.SystemCommand_ChangeAccess{
		ChangeAccess: &shardpb.ChangeAccess{Issuer: issuer},
	}}))
	if issuers := c.sys.State.GetAccess().GetIssuers(); len(issuers) != 1 || !issuers[0].RenewBySecret {
		t.Fatalf("issuers %v, want %v", issuers, issuer)
	}

	for number := range uint64(2) {
		c.entry(rotatingLeaseKey(number+1, byte(number)))
	}
	c.entry(shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_ForgetLeaseKey{ForgetLeaseKey: &shardpb.ForgetLeaseKey{Number: 0}}}))
	c.entry(shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_ShortenGrantPause{ShortenGrantPause: &shardpb.ShortenGrantPause{Number: firstGrantPause}}}))
	c.entry(shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_RaiseLongestTtl{RaiseLongestTtl: &shardpb.RaiseLongestTTL{TtlMs: 1, CountedAll: true}}}))

	c.entry(shardpb.MustMarshal(NewLeaderPin(2)))
	left := &shardpb.CheckpointCountdowns{
		Pins: []*shardpb.LeaderPin{{Number: c.sys.State.LeaderPins[0].Number, LeftMs: 1000}},
	}
	c.entry(shardpb.MustMarshal(&shardpb.SystemCommand{
		Format: lease.Format, Op: &shardpb.SystemCommand_CheckpointCountdowns{CheckpointCountdowns: left},
	}))

	c.entry(shardpb.MustMarshal(newSpreadCommand(&shardpb.LeaderSpread{Reason: "n3 is busy", ShedMillicores: 300})))

	_, token := testToken(1, "ci", "read")
	token.TTL = time.Hour
	for _, at := range []time.Duration{0, time.Minute} { // the second one is a retry
		c.entry(shardpb.MustMarshal(keyedChange("token", at, access.Change{NewToken: token})))
	}

	kinds := make(map[string]bool)
	var log strings.Builder
	for _, e := range c.log {
		cmd, err := decodeSystemCommand(e.Data)
		if err != nil {
			t.Fatal(err)
		}
		kinds[fmt.Sprintf("%T", cmd.Op)] = true
		fmt.Fprintln(&log, e.Index, base64.StdEncoding.EncodeToString(e.Data))
	}
	if all := new(shardpb.SystemCommand).ProtoReflect().Descriptor().Oneofs().ByName("op").Fields().Len(); len(kinds) != all {
		t.Fatalf("commands of %d kinds, not %d: %v", len(kinds), all, kinds)
	}
	for suffix, data := range map[string][]byte{".log": []byte(log.String()), ".snapshot": shardpb.MustMarshal(c.sys.State)} {
		if err := os.WriteFile(name+suffix, data, 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

func registering(n *shardpb.Node) []byte {
	return shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_RegisterNode{RegisterNode: &shardpb.RegisterNode{Node: n}}})
}

func joiningAs(n *shardpb.Node, oldest uint64) []byte {
	return shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_AddNode{AddNode: &shardpb.AddNode{Node: n, OldestFormat: oldest}}})
}

// The cluster has the newest format that all its nodes support, including nodes that are
// down. It keeps the format when a node is downgraded.
func TestClusterHasTheFormatOfAllNodes(t *testing.T) {
	for _, c := range []struct {
		name   string
		before uint64
		nodes  []uint64
		want   uint64
	}{
		{"a new cluster", 0, []uint64{4, 4, 4}, 4},
		{"an upgrade that begins", 4, []uint64{5, 4, 4}, 4},
		{"one node is down meanwhile", 4, []uint64{5, 4, 5}, 4},
		{"the last node", 4, []uint64{5, 5, 5}, 5},
		{"over several versions", 4, []uint64{7, 6, 6}, 6},
		{"a node that goes back", 5, []uint64{5, 4, 5}, 5},
	} {
		s := &StateMachine{State: &shardpb.SystemState{Format: c.before}}
		for _, f := range c.nodes {
			s.State.Nodes = append(s.State.Nodes, &shardpb.Node{Format: f})
		}
		err := s.raiseFormat()
		if s.State.Format != c.want {
			t.Errorf("%s: format %d, want %d", c.name, s.State.Format, c.want)
		}
		if newer := c.want > lease.Format; (err != nil) != newer {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}

// outdated returns the error with which f stops an outdated node.
func outdated(t *testing.T, f func()) (err *consensus.OutdatedError) {
	t.Helper()
	defer func() {
		t.Helper()
		var ok bool
		if err, ok = recover().(*consensus.OutdatedError); !ok {
			t.Error("the replica continues, or reports damaged data")
		}
	}()
	f()
	return nil
}

// A node that was downgraded while the last of the other nodes was upgraded stops, and
// does not adopt the new topology.
func TestNodeTooOldForItsClusterStops(t *testing.T) {
	s, a, _ := founded(t)
	const next = lease.Format + 1
	applyAll(s, registering(&shardpb.Node{Id: 1, Name: "n1", Format: next}))
	before := a.Current()
	if before.ClusterFormat != formats.Oldest {
		t.Fatalf("format %d while one node has yet to speak it", before.ClusterFormat)
	}
	outdated(t, func() { applyAll(s, registering(&shardpb.Node{Id: 2, Name: "n2", Format: next})) })
	if a.Current() != before {
		t.Error("it was published")
	}
}

// A replica that does not know all of a command stops before it applies any part of it.
func TestNewerCommandStopsTheReplica(t *testing.T) {
	r := newRealm(t, 1, "n1")
	sh := r.shards[1]
	before := sh.State.Counter()
	cmd := oneShot("jobs", "nightly", 1e9, 0)
	id := lease.NewID("jobs", [12]byte{1})
	cmd.Format, cmd.GetAcquire().Lease = lease.Format+1, id[:]
	entry := consensus.Entry{Index: 9, Term: 1, Data: shardpb.MustMarshal(cmd)}
	if err := outdated(t, func() { sh.Apply(0, entry) }); err != nil && !strings.Contains(err.Error(), "newer version") {
		t.Errorf("it says %v", err)
	}
	if sh.State.Counter() != before {
		t.Error("it was applied")
	}
	outdated(t, func() {
		r.entry(shardpb.MustMarshal(&shardpb.SystemCommand{Format: lease.Format + 1, Op: &shardpb.SystemCommand_CancelChange{CancelChange: &shardpb.CancelChange{}}}))
	})

	// It does not propose such a command for another node either.
	if _, err := lease.DecodeCommand(entry.Data); err == nil {
		t.Error("it would be proposed for a newer node")
	}
}

func TestSnapshotOfANewerSystemGroup(t *testing.T) {
	s, _, _ := founded(t)
	s.State.Format = lease.Format + 1
	var newer *lease.FormatError
	if _, err := s.Restore(bytes.NewReader(shardpb.MustMarshal(s.State))); !errors.As(err, &newer) {
		t.Errorf("restored, %v", err)
	}
}

func TestJoinNeedsACommonFormat(t *testing.T) {
	for _, c := range []struct {
		cluster, oldest, newest uint64
		refused                 string
	}{
		{1, 1, 1, ""},
		{1, 1, 5, ""},
		{3, 2, 3, ""},
		{3, 1, 2, "it needs a newer version"},
		{1, 2, 3, "upgrade all nodes of the cluster first"},
	} {
		s, _, _ := founded(t)
		s.State.Format = c.cluster
		node := &shardpb.Node{Name: "n3", Nonce: []byte("x"), Format: c.newest}
		a := s.admitNode(9, &shardpb.AddNode{Node: node, OldestFormat: c.oldest}, 0)
		if (a.Refused == "") != (c.refused == "") || !strings.HasSuffix(a.Refused, c.refused) || (s.findNode(3) != nil) != (c.refused == "") {
			t.Errorf("formats %d to %d into a cluster of format %d: %v", c.oldest, c.newest, c.cluster, a)
		}
	}
}

// An exported range is imported with the format of the group that it comes from: a
// replica that does not support it must stop, not ignore parts.
func TestImportNeedsTheFormatOfTheExportedRange(t *testing.T) {
	c := newRealm(t, 1, "n1")
	c.fill()
	formats := make(map[uint64]bool)
	c.each = func() {}
	c.fails = func(_ consensus.GroupID, q routing.ReplicaRequest) (fails, done bool) {
		var cmd leasepb.Command
		if q.Command != nil && proto.Unmarshal(q.Command, &cmd) == nil && cmd.GetImport() != nil {
			formats[cmd.Format] = true
		}
		return false, false
	}
	c.ask(addGroupsChange(1))
	if len(formats) != 1 || !formats[lease.Format] {
		t.Errorf("imported with formats %v", formats)
	}
}
