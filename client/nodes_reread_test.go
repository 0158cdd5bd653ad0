package client

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// rereadRig drives a client whose nodes have single letters as names.
type rereadRig struct {
	t        *testing.T
	client   *Client
	path     string
	warnings []string
}

func newRereadRig(t *testing.T, nodes string) *rereadRig {
	r := &rereadRig{t: t}
	r.path = filepath.Join(useDirectory(t, map[string]string{"addresses": letterList(nodes)}), "addresses")
	r.client = New()
	t.Cleanup(func() { r.client.Close() })
	r.client.ObserveWarning = func(text string) { r.warnings = append(r.warnings, text) }
	return r
}

func letterURL(node rune) string { return "http://localhost/" + string(node) }

func letterList(nodes string) (list string) {
	for _, node := range nodes {
		list += letterURL(node) + "\n"
	}
	return list
}

func (r *rereadRig) write(nodes string) {
	if err := os.WriteFile(r.path, []byte(letterList(nodes)), 0o600); err != nil {
		r.t.Fatal(err)
	}
}

func (r *rereadRig) fail(nodes string) {
	for _, node := range nodes {
		if r.client.noteOutcome(r.t.Context(), letterURL(node), &Request{}, 0, 0, errSilentNode) == nil {
			r.t.Fatal("a failure has become a success")
		}
	}
}

// respond delivers a success whose request has named no cluster, so that only the check of the response can stop it.
func (r *rereadRig) respond(node rune, cluster string, shouldCount bool) {
	r.t.Helper()
	resp := &http.Response{StatusCode: http.StatusOK, Header: http.Header{clusterHeader: {cluster}}, Body: http.NoBody}
	_, err := r.client.checkResponse(letterURL(node), "", resp)
	err = r.client.noteOutcome(r.t.Context(), letterURL(node), &Request{}, 0, resp.StatusCode, err)
	if (err == nil) != shouldCount {
		r.t.Fatalf("the response of %c for cluster %q: error %v, want it to count: %v", node, cluster, err, shouldCount)
	}
}

func (r *rereadRig) wantNodes(want string) {
	r.t.Helper()
	if got := r.client.nodes.all(); !slices.Equal(got, strings.Fields(letterList(want))) {
		r.t.Fatalf("the nodes are %q, want %s", got, want)
	}
}

func TestAddressesAreRereadAtFirstFailure(t *testing.T) {
	r := newRereadRig(t, "abc")
	r.respond('a', "own", true)
	r.write("xyz")
	r.fail("a")
	r.wantNodes("xbycza")
	r.respond('x', "", false)
	r.respond('y', "own", true)
	r.wantNodes("yzx")

	r.client.nodes.setIPs(letterURL('a'), []string{"10.0.0.4"}) // the late lookup of a dropped name
	r.wantNodes("yzx")
	if err := os.Remove(r.path); err != nil {
		t.Fatal(err)
	}
	r.fail("yzxyzx")
	r.wantNodes("yzx")
	if len(r.warnings) != 1 {
		t.Errorf("want one warning: %q", r.warnings)
	}
}

func TestOtherClusterTakesOverOnlyWhenAllHaveFailed(t *testing.T) {
	r := newRereadRig(t, "ab")
	r.respond('a', "own", true)
	r.write("x")
	r.fail("a")
	r.respond('x', "other", false)
	r.respond('b', "own", true)
	r.fail("b")
	r.respond('x', "other", false)
	if len(r.warnings) > 0 {
		t.Errorf("a response that does not count has caused a warning: %q", r.warnings)
	}
	r.fail("a")
	r.wantNodes("x")
	r.respond('x', "other", true)
}

func TestConfirmedFileLetsNoOtherClusterTakeOver(t *testing.T) {
	for name, failures := range map[string]string{"before all have failed": "a", "after all have failed": "axb"} {
		t.Run(name, func(t *testing.T) {
			r := newRereadRig(t, "a")
			r.respond('a', "own", true)
			r.write("xb")
			r.fail(failures)
			r.respond('b', "own", true)
			r.fail("bxbx")
			r.respond('x', "other", false)

			r.respond('b', "restored", true) // a proven address defines the cluster
			r.respond('x', "restored", true)
		})
	}
}

func TestClientWithoutClusterRereadsWhenAllHaveFailed(t *testing.T) {
	r := newRereadRig(t, "ab")
	r.write("x")
	r.fail("a")
	r.wantNodes("ab")
	r.fail("b")
	r.wantNodes("x")
	r.respond('x', "any", true)
}
