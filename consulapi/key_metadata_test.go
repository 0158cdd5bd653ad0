package consulapi

import (
	"bytes"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"

	"lockd/lease"
	"lockd/lease/leasepb"
)

func TestMetadataSurvivesStorage(t *testing.T) {
	for _, value := range [][]byte{nil, []byte("10.0.0.1:80"), []byte("{\n}"), {0xff, 0}, bytes.Repeat([]byte{0xff}, maxValueBytes)} {
		stored := keyMetadata{session: testSession, flags: 1<<64 - 1, value: value}
		pairs := stored.pairs()
		size := 0
		for _, pair := range pairs {
			size += len(pair.Key) + len(pair.Value)
		}
		if size > 4<<10 {
			t.Errorf("%d bytes of metadata for a value of %d", size, len(value))
		}
		if !slices.IsSortedFunc(pairs, func(a, b *leasepb.MetadataPair) int { return strings.Compare(a.Key, b.Key) }) {
			t.Errorf("not in order: %v", pairs)
		}
		id := sessionLeaseID("old", "", testSession)
		if got := holderMetadata("old", "", &leasepb.Holder{Lease: id[:], Metadata: pairs}); !reflect.DeepEqual(got, stored) {
			t.Errorf("got %v, stored %v", got, stored)
		}
	}
}

// A client of the REST API has no session, even if its metadata names one.
func TestHolderWithoutSession(t *testing.T) {
	id := lease.NewID("old", [12]byte{1})
	got := holderMetadata("old", "", &leasepb.Holder{Lease: id[:], Metadata: []*leasepb.MetadataPair{{Key: "session", Value: testSession}}})
	if want := (keyMetadata{session: id.String(), flags: lockFlags}); !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestValueThatIsTooLong(t *testing.T) {
	response := send(t, newTestServer(new(fakeService)), "PUT /v1/kv/a?acquire="+testSession, strings.Repeat("x", maxValueBytes+1))
	if text := readBody(t, response); response.StatusCode != http.StatusRequestEntityTooLarge || !strings.Contains(text, "3000 bytes") {
		t.Errorf("%s: %s", response.Status, text)
	}
}

// R26: a session from a backup must not find its own id in a key, because api.Lock would then skip the acquire.
func TestFencedHolderShowsNoSession(t *testing.T) {
	for _, isFenced := range []bool{false, true} {
		service := new(fakeService)
		service.holdBySession(keyMetadata{session: testSession, flags: lockFlags})
		service.view.Holders[0].IsFenced = isFenced
		response := send(t, newTestServer(service), "GET /v1/kv/a", "")
		if text := readBody(t, response); response.StatusCode != http.StatusOK || strings.Contains(text, testSession) == isFenced {
			t.Errorf("fenced: %t; %s: %s", isFenced, response.Status, text)
		}
	}
}
