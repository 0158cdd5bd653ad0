package cli

import "testing"

func TestNearest(t *testing.T) {
	known := []string{"listen", "peer-listen", "data-dir", "election", "remove", "peer-ca"}
	for unknown, want := range map[string]string{
		"liste": "listen", "peerlisten": "peer-listen", "DATA_DIR": "data-dir", "electoin": "election", "dir": "data-dir",
		"listen-peer": "peer-listen", "remvoe": "remove", "restore": "", "revoke": "", "peer": "", "l": "", "": "",
	} {
		if got := nearestName(unknown, known); got != want {
			t.Errorf("%s: %s", unknown, got)
		}
	}
}

func TestDistance(t *testing.T) {
	for _, tt := range []struct {
		a, b string
		want int
	}{{"", "", 0}, {"", "abc", 3}, {"kitten", "sitting", 3}, {"flaw", "lawn", 2}, {"same", "same", 0}} {
		if got := editDistance(tt.a, tt.b); got != tt.want {
			t.Errorf("%q to %q: %d", tt.a, tt.b, got)
		}
		if got := editDistance(tt.b, tt.a); got != tt.want {
			t.Errorf("%q to %q: %d", tt.b, tt.a, got)
		}
	}
}
