package client

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestAddressesAreRereadOnlyWhenAllHaveFailed(t *testing.T) {
	path := filepath.Join(useDirectory(t, map[string]string{"addresses": "10.0.0.1,10.0.0.2"}), "addresses")
	c := New()
	defer c.Close()
	var warnings []string
	c.ObserveWarning = func(text string) { warnings = append(warnings, text) }
	const a, b, added = "http://10.0.0.1", "http://10.0.0.2", "http://10.0.0.3"
	respond := func(node string, status int, err error) {
		if got := c.noteOutcome(t.Context(), node, &Request{}, 0, status, err); (got == nil) != (err == nil) {
			t.Fatalf("%v has become %v", err, got)
		}
	}
	fail := func(nodes ...string) {
		for _, node := range nodes {
			respond(node, 0, errSilentNode)
		}
	}
	wantNodes := func(situation string, want ...string) {
		t.Helper()
		if got := c.nodes.all(); !slices.Equal(got, want) {
			t.Fatalf("%s: %q, want %q", situation, got, want)
		}
	}
	if err := os.WriteFile(path, []byte(b+"\n"+added), 0o600); err != nil {
		t.Fatal(err)
	}
	fail(a, a)
	respond(b, 200, nil)
	fail(b)
	wantNodes("with a response in between", a, b)
	fail(a)
	wantNodes("after all have failed", added, b)

	c.nodes.setIPs(a, []string{"10.0.0.4"})
	wantNodes("after the late lookup of a dropped name", added, b)

	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	fail(added, b, added, b)
	wantNodes("without the file", added, b)
	if len(warnings) != 1 {
		t.Errorf("want one warning: %q", warnings)
	}
}
