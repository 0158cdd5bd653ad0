package httpapi

import (
	"bytes"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"lockd/internal/holding"
)

func TestAcquireNamesHeldLeases(t *testing.T) {
	svc := new(fakeService)
	n, id := start(t, svc), fakeID.String()
	acquire := func(header string) *answered {
		return n.ask("POST", countedAcquirePath, `{"wait":"1s"}`, holding.Header, header, idempotencyHeader, "k")
	}
	acquire("")
	key := svc.last().Key
	for header, want := range map[string]int{
		id: 1, fakeLeaseSecret: 1, id + ", " + id + ",": 2, strings.Repeat(id+",", holding.MaxLeases): holding.MaxLeases,
	} {
		a := acquire(header)
		cmd := svc.last()
		if a.status != http.StatusOK || len(cmd.HeldLeases) != want || !bytes.Equal(cmd.HeldLeases[0], fakeID[:]) {
			t.Errorf("%q: status %d, and the command names %x", header, a.status, cmd.HeldLeases)
		}
		if !proto.Equal(cmd.Key, key) {
			t.Errorf("%q makes it another request", header)
		}
	}
	for _, header := range []string{"jobs/nightly", "x" + fakeLeaseSecret, strings.Repeat(id+",", holding.MaxLeases+1)} {
		a := acquire(header)
		if a.status != http.StatusBadRequest || !strings.Contains(a.text, holding.Header) || strings.Contains(a.text, id) {
			t.Errorf("%q: %d %s", header, a.status, a.text)
		}
	}
}
