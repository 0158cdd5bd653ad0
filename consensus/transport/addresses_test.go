package transport

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// A process at the address of another node must not be asked about the client, get its messages or refuse it.
func TestOtherProcessAtAddress(t *testing.T) {
	for name, become := range map[string]func(*Hello){
		"another member":       func(h *Hello) { h.Node = 3 },
		"of another cluster":   func(h *Hello) { h.ClusterID = "d" },
		"of no cluster so far": func(h *Hello) { h.ClusterID, h.Name = "", "other" },
	} {
		t.Run(name, func(t *testing.T) {
			onEachVirtualNetwork(t, func(t *testing.T, n network) {
				server := &fakeHandler{checkPeer: func(Hello) error {
					t.Error("the server is asked about a hello for another node")
					return errors.New("stranger")
				}}
				client := &fakeHandler{peerName: func(uint64) string { return "n2" }}
				toldServer, toldClient := tellPeers(server), tellPeers(client)
				cfgs := configs(t, n, 2)
				cfgs[1].PeerAddresses = nil
				become(&cfgs[1].LocalHello)
				startNode(t, cfgs[1], server)
				one := startNode(t, cfgs[0], client)
				time.Sleep(time.Second)
				if len(toldServer)+len(toldClient) > 0 || one.PeerStatuses()[0].Connected {
					t.Errorf("%d and %d events, %+v", len(toldServer), len(toldClient), one.PeerStatuses())
				}
			})
		})
	}
}

// The Hello of a client that has not named this node may be meant for another.
func TestClientThatNamesNoAddressee(t *testing.T) {
	server := &fakeHandler{}
	told := tellPeers(server)
	server.checkPeer = func(h Hello) error {
		told <- fmt.Sprint("may be misdirected: ", h.MayBeMisdirected)
		return nil
	}
	cfg := configs(t, loopback{}, 1)[0]
	node := startNode(t, cfg, server)
	cc, err := newClientConn(nil, cfg.Listener.Addr().String(), clientCredentials(nil, addressee{}))
	if err != nil {
		t.Fatal(err)
	}
	defer cc.close()
	open := func(method, cluster string) error {
		stream, err := cc.NewStream(t.Context(), &streamDesc, method)
		if err == nil {
			_, err = node.greet(stream, Hello{ClusterID: cluster, Name: "n2", Node: 2, Boot: 2})
		}
		return err
	}
	if err := open(methodRequests, "d"); status.Code(err) != codes.NotFound {
		t.Errorf("a client of another cluster gets %v", err)
	}
	if err := open(methodRequests, "c"); err != nil {
		t.Fatal(err)
	}
	expect(t, told, "may be misdirected: true")
}

// Two nodes have swapped their addresses, so each dials itself.
func TestSwappedNodesFindEachOther(t *testing.T) {
	onEachVirtualNetwork(t, func(t *testing.T, n network) {
		useRealLimits(t)
		cfgs := configs(t, n, 2)
		cfgs[0].Listener, cfgs[1].Listener = cfgs[1].Listener, cfgs[0].Listener
		nodes := make([]*Transport, len(cfgs))
		for i, cfg := range cfgs {
			cfg.LocalHello.PeerListen = cfg.Listener.Addr().String()
			cfg.OnPeerFound = func(h Hello) bool {
				nodes[i].SetPeerAddr(h.Node, h.PeerListen)
				return true
			}
			nodes[i] = New(cfg, &fakeHandler{peerName: func(node uint64) string { return fmt.Sprint("n", node) }})
			t.Cleanup(nodes[i].Close)
		}
		for _, node := range nodes {
			node.Start()
		}
		for _, node := range nodes {
			waitLinks(t, node)
		}
	})
}
