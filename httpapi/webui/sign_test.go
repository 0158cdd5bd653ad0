package webui

import (
	"net/http/httptest"
	"strings"
	"testing"
)

func TestSilenceIsJudgedByTheTTL(t *testing.T) {
	const heard, silent, dead = `class="alive"`, `class="quiet">silent for`, "probably dead"
	for _, tt := range []struct {
		name, ttl          string
		silence, expiresIn int64 // seconds
		want               string
	}{
		{"a client that renews", "30s", 10, 20, heard},
		{"a client that has missed a renewal", "30s", 16, 14, silent},
		{"a script in a long step", "900s", 890, 10, silent},
		{"a client with a hold", "30s", 10, 3000, heard},
		{"a client with a hold that has missed a renewal", "30s", 16, 3000, silent},
		{"a dead client with a hold", "30s", 31, 3000, dead},
	} {
		f := newLeaseREST(t)
		f.whole.TTL, f.whole.HeardMillis, f.whole.ExpiresInMillis = tt.ttl, new(tt.silence*1000), tt.expiresIn*1000
		paths := []string{"/ui/", lockPage, "/ui/leases/a1", "/ui/locks?search=host&leases_after=a0", hostPage}
		for _, path := range paths {
			_, html := visit(t, f, httptest.NewRequest("GET", path, nil))
			for _, text := range []string{heard, silent, dead} {
				if strings.Contains(html, text) != (text == tt.want) {
					t.Errorf("%s: %s is wrong about %q", tt.name, path, text)
				}
			}
		}
	}
}

func TestNowDoesNotPresumeASilentHolderDead(t *testing.T) {
	_, html := visit(t, newFakeREST(t), httptest.NewRequest("GET", "/ui/", nil))
	if mustContain(t, html, `class="quiet">silent for`); strings.Contains(html, "probably dead") {
		t.Errorf("the holder is within its TTL: %s", html)
	}
}
