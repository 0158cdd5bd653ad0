package main

import (
	"net"
	"strings"
	"testing"

	"lockd/api"
)

func TestCheckPeers(t *testing.T) {
	// Each address has a listener, except that of the node that is down.
	addrs := map[string]string{}
	for _, name := range []string{"self", "linked", "restored", "stranger", "down"} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		addrs[name] = l.Addr().String()
		if name == "down" {
			l.Close()
		}
	}
	addrs["by-name"] = "localhost:" + portOf(addrs["linked"])
	view := &api.Cluster{Node: "self"}
	for name, isUp := range map[string]bool{"self": true, "linked": true, "restored": false, "down": false} {
		view.Nodes = append(view.Nodes, api.Node{Name: name, PeerListen: addrs[name], Up: isUp})
	}
	for names, wantErr := range map[string]string{
		"linked":           "",
		"by-name":          "",
		"self down linked": "",
		"self":             "no other node",
		"down":             "no other node",
		"restored":         "no other node",
		"stranger":         "no other node",
		"linked restored":  addrs["restored"] + " does not confirm",
		"stranger linked":  addrs["stranger"] + " does not confirm",
	} {
		var peers []string
		for name := range strings.FieldsSeq(names) {
			peers = append(peers, addrs[name])
		}
		err := checkPeers(t.Context(), view, peers)
		if (err != nil) != (wantErr != "") || err != nil && !strings.Contains(err.Error(), wantErr) {
			t.Errorf("%s: got %v, want %q", names, err, wantErr)
		}
	}
}
