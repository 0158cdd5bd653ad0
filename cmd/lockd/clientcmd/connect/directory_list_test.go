package connect

import (
	"strings"
	"testing"

	"lockd/api"
)

func nodesAt(cluster string, version uint64, hosts string) *api.NodeAddresses {
	return &api.NodeAddresses{Cluster: cluster, Version: version, Addresses: strings.Fields(hosts)}
}

// stamped returns a text with the stamp of a list.
func stamped(text string, nodes *api.NodeAddresses) string {
	return text + addressList{stamp: listStamp{nodes.Cluster, nodes.Version, checksumOf(nodes.Addresses)}}.String()
}

func TestWhichListsFollowTheNodes(t *testing.T) {
	const abc, stays = "https://a:1\nhttps://b:1\nhttps://c:1\n", "(unchanged)"
	const bcd = "https://b:1\nhttps://c:1\nhttps://d:1\n"
	old, current := nodesAt("C", 5, "a:1 b:1 c:1"), nodesAt("C", 9, "d:1 c:1 b:1")
	restored := nodesAt("R", 2, "a:1 e:1")
	for name, tt := range map[string]struct {
		text        string
		nodes       *api.NodeAddresses
		isAuthority bool
		want        string // without the stamp
	}{
		"the nodes' list":       {text: abc, nodes: old, want: abc},
		"written on Windows":    {text: "\ufeff# x\r\nc:1/, 'b:1'\r\na:1", nodes: old, want: "# x\nc:1/, 'b:1'\na:1\n"},
		"current":               {text: stamped(abc, old), nodes: nodesAt("C", 6, "c:1 b:1 a:1"), want: stays},
		"a replaced node":       {text: stamped(abc, old), nodes: current, want: bcd},
		"reordered by hand":     {text: stamped("c:1\na:1\nb:1\n", old), nodes: current, want: "c:1\nb:1\nd:1\n"},
		"corrected by hand":     {text: stamped("b:1,c:1,d:1\n", old), nodes: current, want: "b:1,c:1,d:1\n"},
		"one address for two":   {text: stamped("a:1,b:1,c:1\n", old), nodes: nodesAt("C", 9, "e:1 e:1"), want: "e:1\n"},
		"outdated, never seen":  {text: abc, nodes: current, want: stays},
		"a proxy":               {text: "https://10.0.0.9:443\n", nodes: current, want: stays},
		"a proxy was added":     {text: stamped("https://10.0.0.9:443\n"+abc, old), nodes: current, want: stays},
		"a node was taken out":  {text: stamped("https://b:1\nhttps://c:1\n", old), nodes: current, want: stays},
		"a path and a password": {text: "https://a:1/x\nhttps://u:p@b:1\nhttps://c:1\n", nodes: old, want: stays},
		"an older list":         {text: stamped("b:1,c:1,d:1\n", current), nodes: old, want: stays},
		"an empty list":         {text: stamped(abc, old), nodes: nodesAt("C", 9, ""), want: stays},
		"a second cluster":      {text: stamped(abc, old), nodes: nodesAt("R", 99, "a:1"), want: stays},
		"restored in place":     {text: stamped(abc, old), nodes: nodesAt("R", 2, "a:1 b:1 c:1"), want: abc},
		"restored, and rotated": {
			text: stamped(abc, old), nodes: restored, isAuthority: true, want: "https://a:1\nhttps://e:1\n",
		},
		"comments": {
			text:  stamped("http://a:1 # gone\n# zone 2\nhttp://b:1, a:1 # two\nhttp://c:1 # three\n", old),
			nodes: current, want: "http://b:1 # two\n# zone 2\nhttp://c:1 # three\nhttp://d:1\n",
		},
	} {
		list, err := parseAddressList(tt.text)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		got, want := stays, stays
		if next, isChanged := list.follow(tt.nodes, tt.isAuthority); isChanged {
			got = next.String()
		}
		if tt.want != stays {
			want = stamped(tt.want, tt.nodes)
		}
		if got != want {
			t.Errorf("%s: got\n%s\nwant\n%s", name, got, want)
		}
	}
}
