package main

import (
	"errors"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"github.com/spf13/pflag"

	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/datadir"
	"lockd/consensus/storage/memstore"
	"lockd/internal/access"
	"lockd/internal/testing/proc"
	"lockd/sharding"
	"lockd/sharding/routing"
)

func TestOnlyAFounderWithAChosenPeerAddressListens(t *testing.T) {
	const usual = 1250 * time.Millisecond
	for _, tt := range []struct {
		args, environ string
		want          time.Duration
	}{
		{"", "", 0},
		{"--peer-listen 127.0.0.1:0", "", 0},
		{"--peer-listen 127.0.0.1:7080", "", usual},
		{"", "LOCKD_PEER_LISTEN=:7080", usual},
		{"--advertise-peer n1:7080", "", usual},
		{"--cluster n1=n1:7080 --election 2s", "", 5 * time.Second},
	} {
		c, flags := defaultConfig(), pflag.NewFlagSet("", pflag.ContinueOnError)
		c.bindFlags(flags)
		if err := flags.Parse(strings.Fields(tt.args)); err != nil {
			t.Fatal(err)
		}
		if err := c.load(flags, strings.Fields(tt.environ)); err != nil {
			t.Fatal(err)
		}
		if got := c.founderListenTime(); got != tt.want {
			t.Errorf("%s %s: %v, want %v", tt.environ, tt.args, got, tt.want)
		}
	}
}

// The first nodes of a cluster query each other before they serve peers, and must not wait for each other.
func TestPeerListenerRefusesConnectionsUntilItResumes(t *testing.T) {
	l, err := listenLimited("peer-listen", "127.0.0.1:0", 4, zerolog.Nop())
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	dial := func() net.Conn {
		conn, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		return conn
	}
	for _, e := range []exposure{{}, {plainPeers: []net.Addr{l.Addr()}}} {
		peers := e.peerListener(l)
		resume := peers.(pausableListener).RefuseConns()
		if _, err := dial().Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
			t.Errorf("got %v, want EOF", err)
		}
		if err := resume(); err != nil {
			t.Fatal(err)
		}
		dial()
		conn, err := peers.Accept()
		if err != nil {
			t.Fatal(err)
		}
		conn.Close()
	}
}

func TestR34HealthNamesTheAwaitedNode(t *testing.T) {
	t.Parallel()
	c, own := defaultConfig(), proc.FreeAddress(t)
	c.Addrs.Listen = proc.FreeAddress(t)
	args := []string{
		"serve", "--data-dir", t.TempDir(), "--listen", c.Addrs.Listen, "--peer-listen", own,
		"--cluster", "n1=" + own + ",n2=" + proc.FreeAddress(t),
	}
	var node sync.WaitGroup
	node.Go(func() { cli.Run(t.Context(), program(), args, io.Discard, io.Discard) })
	t.Cleanup(node.Wait)
	proc.Eventually(t, time.Minute, "lockd health names n2", func() bool {
		err := checkHealth(t.Context(), c, io.Discard, io.Discard)
		return err != nil && strings.HasSuffix(err.Error(), "waiting for n2")
	})
}

func TestR34ListedNodesAwaitEachOtherByDefault(t *testing.T) {
	const pair = "--cluster n1=127.0.0.1:7080,n2=127.0.0.1:7082"
	for args, want := range map[string]bool{
		pair: true, pair + " --await-all-nodes=false": false, "": false, "--cluster n1=127.0.0.1:7080": false,
	} {
		c, flags := defaultConfig(), pflag.NewFlagSet("", pflag.ContinueOnError)
		c.bindFlags(flags)
		if err := flags.Parse(strings.Fields(args)); err != nil {
			t.Fatal(err)
		}
		if got := c.Cluster.awaitsPeers(); got != want {
			t.Errorf("with %q, the node awaits its peers: %v", args, got)
		}
	}
}

func TestR46OnlyAnEmptyNodeNeedsAWayBack(t *testing.T) {
	const pair = "--cluster n1=127.0.0.1:7080,n2=127.0.0.1:7082"
	const impatient = pair + " --await-all-nodes=false"
	withData := memstore.New()
	if err := sharding.PersistMembers(withData, []routing.Member{{ID: 1, Name: "n1"}}); err != nil {
		t.Fatal(err)
	}
	for args, mayStartEmpty := range map[string]bool{
		"": false, impatient: false, "--cluster n1=127.0.0.1:7080": false,
		pair: true, "--join 127.0.0.1:7082": true,
	} {
		c, flags := defaultConfig(), pflag.NewFlagSet("", pflag.ContinueOnError)
		c.bindFlags(flags)
		if err := flags.Parse(strings.Fields("--rejoin-if-empty " + args)); err != nil {
			t.Fatal(err)
		}
		if err := c.checkRejoin(memstore.New()); (err == nil) != mayStartEmpty {
			t.Errorf("empty, with %q: %v", args, err)
		}
		if err := c.checkRejoin(withData); err != nil {
			t.Errorf("with data and %q: %v", args, err)
		}
		var log strings.Builder
		c.warnOfSecondCluster(zerolog.New(&log))
		if hasWarned := strings.Contains(log.String(), "second cluster"); hasWarned != (args == impatient) {
			t.Errorf("with %q, the log has %q", args, log.String())
		}
	}
}

func TestR34InvitedNodeFoundsNoCluster(t *testing.T) {
	invitation := access.NewInvitation([32]byte{1}, [access.InvitationRandomBytes]byte{2})
	flag, file := "--invitation="+invitation, writeFile(t, "invitation: "+invitation)
	for name, tt := range map[string]struct {
		args, environ []string
		wantIfEmpty   error
	}{
		"flag":             {[]string{flag}, nil, errInvitedMayFound},
		"file":             {[]string{"--config", file}, nil, errInvitedMayFound},
		"variable":         {nil, []string{"LOCKD_INVITATION=" + invitation}, errInvitedMayFound},
		"a cluster of one": {[]string{flag, "--cluster=n1=127.0.0.1:7080"}, nil, errInvitedMayFound},
		"with join":        {args: []string{flag, "--join=127.0.0.1:7082"}},
		"empty variable":   {environ: []string{"LOCKD_INVITATION="}},
	} {
		c, err := loadConfig(tt.args, tt.environ)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if err := c.prepareFounder(memstore.New()); !errors.Is(err, tt.wantIfEmpty) {
			t.Errorf("%s, empty: got %v, want %v", name, err, tt.wantIfEmpty)
		}
		member := memstore.New()
		if err := sharding.PersistMembers(member, []routing.Member{{ID: 1, Name: "n1"}}); err != nil {
			t.Fatal(err)
		}
		if err := c.prepareFounder(member); err != nil {
			t.Errorf("%s, with data: %v", name, err)
		}
	}
}

// Commands would find that token after the node has joined, and the cluster would refuse it.
func TestRefusedFounderLeavesNoAdminToken(t *testing.T) {
	t.Parallel()
	dir, invitation := t.TempDir(), access.NewInvitation([32]byte{1}, [access.InvitationRandomBytes]byte{2})
	status, _, stderr := lockd(t, "serve", "--secure", "--invitation", invitation, "--data-dir", dir,
		"--listen", proc.FreeAddress(t), "--peer-listen", proc.FreeAddress(t))
	if status == 0 || !strings.Contains(stderr, "would create a second cluster") {
		t.Fatalf("status %d: %s", status, stderr)
	}
	if _, err := os.Stat(filepath.Join(dir, datadir.AdminToken)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the admin token exists: %v", err)
	}
}
