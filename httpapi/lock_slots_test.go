package httpapi

import (
	"bytes"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// bodiesWith returns the requests of the three routes for the lock jobs/nightly with some more members.
func bodiesWith(members string) (single, multi, batch string) {
	const name = `"namespace":"jobs","lock":"nightly",`
	return "{" + members + "}", `{"locks":[{` + name + members + `}]}`,
		batchBody(testLane, `{"op":"acquire",`+name+members+`}`)
}

// poolOf returns the member "pool" with count distinct names of size bytes.
func poolOf(count, size int) string {
	names := make([]string, count)
	for i := range names {
		names[i] = fmt.Sprintf(`"%0*d"`, size, i)
	}
	return `"pool":[` + strings.Join(names, ",") + `]`
}

func TestEveryRouteAsksForSlots(t *testing.T) {
	const permit = leasepb.Mode_MODE_PERMIT
	pool := &leasepb.LockRequest{Mode: permit, Permits: 1, Limit: 2, Slots: true, Pool: []string{"b", "ä"}}
	for members, asked := range map[string]*leasepb.LockRequest{
		`"mode":"permit","limit":4,"permits":2,"slots":true`:      {Mode: permit, Permits: 2, Limit: 4, Slots: true},
		`"mode":"permit","limit":4,"slots":false,"pool":null`:     {Mode: permit, Permits: 1, Limit: 4},
		`"mode":"exclusive","slots":null`:                         {Permits: 1},
		`"pool":["b","\u00e4"]`:                                   pool,
		`"pool":["b","ä"],"mode":"permit","limit":2,"slots":true`: pool,
	} {
		svc := new(fakeService)
		n, want := prepare(t, svc), proto.CloneOf(asked)
		want.Namespace, want.Lock = "jobs", "nightly"
		single, multi, batch := bodiesWith(members)
		for path, body := range map[string]string{acquirePath: single, multiAcquire: multi} {
			n.call("POST", path, body).wantStatus(http.StatusOK)
			if got := svc.last().GetAcquire().Locks[0]; !proto.Equal(got, want) {
				t.Errorf("%s: got %v, want %v", body, got, want)
			}
		}
		n.call("POST", batchPath, batch).wantStatus(http.StatusOK)
		wantOperation := &leasepb.BatchOperation{
			Namespace: want.Namespace, Lock: want.Lock, Mode: want.Mode, Permits: want.Permits, Limit: want.Limit,
			Slots: want.Slots, Pool: want.Pool,
		}
		if got := svc.last().GetBatch().Operations[0]; !proto.Equal(got, wantOperation) {
			t.Errorf("%s: got %v, want %v", batch, got, wantOperation)
		}
	}
}

func TestEveryRouteRefusesWrongSlots(t *testing.T) {
	svc := new(fakeService)
	n := prepare(t, svc)
	for _, c := range [][2]string{
		{"slots", `"slots":true`},
		{"slots", `"mode":"shared","slots":true`},
		{"slots", `"mode":"permit","limit":2,"slots":2`},
		{"slots", `"mode":"permit","limit":2,"slots":""`},
		{"limit", `"mode":"permit","slots":true`},
		{"permits", fmt.Sprintf(`"mode":"permit","limit":%d,"permits":%[1]d,"slots":true`, lease.MaxSlotsPerHolder+1)},
		{"mode", `"mode":"exclusive","pool":["a"]`},
		{"mode", `"mode":"shared","pool":["a"]`},
		{"limit", `"limit":2,"pool":["a"]`},
		{"permits", `"permits":2,"pool":["a"]`},
		{"pool", `"pool":"a,b"`},
		{"pool", `"pool":[0,1]`},
		{"pool", `"pool":["a",""]`},
		{"pool", `"pool":["a",null]`},
		{"pool", `"pool":["a,b"]`},
		{"pool", `"pool":["a"," b"]`},
		{"pool", `"pool":["a","b","\u0061"]`},
		{"pool", `"pool":["a\n"]`},
		{"pool", poolOf(1, lease.MaxResourceBytes+1)},
		{"pool", poolOf(lease.MaxPoolSize+1, 1)},
		{"pool", poolOf(lease.MaxPoolBytes/lease.MaxResourceBytes+1, lease.MaxResourceBytes)},
	} {
		field := c[0]
		single, multi, batch := bodiesWith(c[1])
		n.call("POST", acquirePath, single).wantInvalid(field)
		n.call("POST", multiAcquire, multi).wantInvalid("locks[0]." + field)
		got := n.call("POST", batchPath, batch).batchResults()[0]
		if got.Code != "invalid_request" || !strings.HasPrefix(got.Detail, "operations[0]."+field+" ") {
			t.Errorf("%.100s: got %+v in a batch", c[1], got)
		}
	}
	for _, member := range []string{`"slots":true`, `"pool":["a"]`} {
		release := strings.Replace(releaseOp, "}", ","+member+"}", 1)
		n.call("POST", batchPath, batchBody("", release)).wantCodes("invalid_request")
	}
	if sent := svc.sent(); len(sent) > 0 {
		t.Errorf("%d commands were sent", len(sent))
	}
}

func TestBatchOfLargePoolsFitsIntoAnEntry(t *testing.T) {
	svc := new(fakeService)
	large := strings.Replace(acquireOp, "}", ","+poolOf(lease.MaxPoolBytes/lease.MaxResourceBytes, lease.MaxResourceBytes)+"}", 1)
	fitting := maxBatchPoolBytes / lease.MaxPoolBytes
	operations := append(slices.Repeat([]string{large}, fitting+1), acquireOp)
	for i, r := range prepare(t, svc).call("POST", batchPath, batchBody("", operations...)).batchResults() {
		if isRefused := r.Code == api.NotBatchable; isRefused != (i == fitting) || !isRefused && r.Code != "" {
			t.Errorf("operation %d: %+v", i, r)
		}
	}
	if size := proto.Size(svc.last()); size > lease.MaxCommandBytes {
		t.Errorf("the entry has %d bytes", size)
	}
}

func TestSlotsArePartOfARequestsMeaning(t *testing.T) {
	hashes := func(members string) [][]byte {
		svc := new(fakeService)
		n := prepare(t, svc)
		single, _, batch := bodiesWith(members)
		n.call("POST", acquirePath, single, idempotencyHeader, "k").wantStatus(http.StatusOK)
		ofSingle := svc.last().Key.CanonicalBodyHash
		n.call("POST", batchPath, batch).wantStatus(http.StatusOK)
		return [][]byte{ofSingle, svc.last().GetBatch().BodyHash}
	}
	meanings := [][]string{
		{`"mode":"permit","limit":2`, `"mode":"permit","limit":2,"slots":false`},
		{`"mode":"permit","limit":2,"slots":true`},
		{`"pool":["a","bc"]`, `"pool":["a","bc"],"mode":"permit","limit":2,"slots":true`},
		{`"pool":["bc","a"]`},
		{`"pool":["ab","c"]`},
	}
	seen := map[string]string{}
	for _, spellings := range meanings {
		first := hashes(spellings[0])
		for _, hash := range first {
			if other, ok := seen[string(hash)]; ok {
				t.Errorf("%s has the hash of %s", spellings[0], other)
			}
			seen[string(hash)] = spellings[0]
		}
		for _, other := range spellings[1:] {
			if !slices.EqualFunc(hashes(other), first, bytes.Equal) {
				t.Errorf("%s has another hash than %s", other, spellings[0])
			}
		}
	}
}
