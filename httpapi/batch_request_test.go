package httpapi

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"

	"lockd/api"
	"lockd/lease"
)

const (
	acquireWith = `{"op":"acquire","namespace":"jobs","lock":"a",`
	releaseWith = `{"op":"release","namespace":"jobs","lock":"a","lease":"x",`
)

// malformedOperations have the beginning of their detail, after "operations[1]".
var malformedOperations = []struct{ operation, detail string }{
	{`null`, " must be a JSON object"},
	{`[{"op":"acquire"}]`, " must be a JSON object"},
	{`{}`, ".op is needed"},
	{`{"op":"lock"}`, `.op must be "acquire", "release" or "locate"`},
	{`{"op":1}`, `.op must be "acquire", "release" or "locate"`},
	{`{"op":"acquire","lock":"a"}`, ".namespace is needed"},
	{`{"op":"acquire","namespace":"a b","lock":"a"}`, ".namespace must begin with"},
	{`{"op":"acquire","namespace":"jobs","lock":null}`, ".lock is needed"},
	{`{"op":"acquire","namespace":"jobs","lock":".."}`, ".lock must be neither"},
	{`{"op":"acquire","namespace":"jobs","lock":"a\n"}`, ".lock must not have control"},
	{`{"op":"acquire","namespace":"jobs","lock":{"a":[1]}}`, ".lock must be a text"},
	{`{"op":"acquire","namespace":"jobs","lock":"` + strings.Repeat("x", 513) + `"}`, ".lock must be 1 to 512"},
	{acquireWith + `"mode":"write"}`, `.mode must be "exclusive"`},
	{acquireWith + `"permits":2}`, `.permits needs mode "permit"`},
	{acquireWith + `"mode":"permit"}`, ".limit is needed"},
	{acquireWith + `"mode":"permit","limit":""}`, ".limit must be a whole number"},
	{acquireWith + `"mode":"permit","limit":3,"permits":4}`, ".permits must not be over"},
	{acquireWith + `"lease":""}`, ".lease belongs to a release: each acquire of a batch creates its own lease"},
	{acquireWith + `"wait":"1s"}`, ".wait is not possible in a batch: to wait, use POST /v1/namespaces/"},
	{acquireWith + `"hold":"1h"}`, ".hold is not possible in a batch: for a minimum hold, use POST /v1/namespaces/"},
	{acquireWith + `"resize":true}`, ".resize is not possible in a batch"},
	{acquireWith + `"supersede":true}`, ".supersede is not possible in a batch"},
	{acquireWith + `"ttl":"5s"}`, ".ttl belongs beside operations"},
	{acquireWith + `"token":1}`, ".token belongs to a release"},
	{acquireWith + `"lock_delay":"0s"}`, ".lock_delay belongs to a release"},
	{acquireWith + `"a_name_longer_than_the_buffer":null,"mode":1}`, ".a_name_longer_than_the_buffer is not a member"},
	{`{"op":"release","namespace":"jobs","lock":"a","lease":null}`, ".lease is needed"},
	{`{"op":"acquire","namespace":"jobs","lock":""}`, ".lock is needed"},
	{`{"op":"locate"}`, ".namespace is needed"},
	{`{"op":"locate","namespace":"a b"}`, ".namespace must begin with"},
	{`{"op":"locate","namespace":"jobs","lock":"a"}`, ".lock does not belong to a locate"},
	{`{"op":"locate","namespace":"jobs","lease":"x"}`, ".lease does not belong to a locate"},
	{`{"op":"locate","namespace":"jobs","limit":2}`, ".limit does not belong to a locate"},
	{`{"op":"locate","namespace":"jobs","token":2}`, ".token does not belong to a locate"},
	{releaseWith + `"mode":"exclusive"}`, ".mode belongs to an acquire"},
	{releaseWith + `"token":0}`, ".token must be a whole number"},
	{releaseWith + `"lock_delay":5}`, ".lock_delay must be a duration"},
	{releaseWith + `"lock_delay":"25h"}`, ".lock_delay must be from"},
}

func TestMalformedOperationFailsAlone(t *testing.T) {
	svc := new(fakeService)
	n := prepare(t, svc)
	for _, tt := range malformedOperations {
		a := n.call("POST", batchPath, batchBody(testLane, acquireOp, tt.operation, releaseOp))
		a.wantCodes("ok invalid_request ok")
		if r := a.batchResults()[1]; !strings.HasPrefix(r.Detail, "operations[1]"+tt.detail) || r.Group != 0 {
			t.Errorf("%s: got %+v, want the detail %q", tt.operation, r, tt.detail)
		}
		if sent := svc.last().GetBatch().Operations; len(sent) != 2 || sent[1].Position != 2 {
			t.Errorf("%s: sent %v", tt.operation, sent)
		}
	}
	before := len(svc.sent())
	n.call("POST", batchPath, batchBody("", `{}`)).wantCodes("invalid_request")
	if len(svc.sent()) != before {
		t.Errorf("a batch without a valid operation was executed: %v", svc.last())
	}
}

func TestMalformedBatchFailsAsAWhole(t *testing.T) {
	svc := new(fakeService)
	n := prepare(t, svc)
	for _, tt := range []struct{ body, field string }{
		{``, "operations"},
		{batchBody(""), "operations"},
		{`{"operations":null}`, "operations"},
		{`{"operations":{}}`, "operations"},
		{`{"operations":[` + acquireOp, "operations"},
		{`{"operations":[` + acquireOp + `,]}`, "operations"},
		{batchBody("", acquireOp, acquireWith+`"lock":"b"}`), "operations[1].lock"},
		{batchBody("", "{\"lock\":\"\xff\"}"), "operations[0].lock"},
		{batchBody(`"ttl":"1ms",`, acquireOp), "ttl"},
		{batchBody(`"wait":"1s",`, acquireOp), "wait"},
		{batchBody(`"hold":"1h",`, acquireOp), "hold"},
		{batchBody(`"lease":"x",`, acquireOp), "lease"},
		{batchBody(`"typo":1,`, acquireOp), "typo"},
		{batchBody(`"sequence":1,`, acquireOp), "lane"},
		{batchBody(`"lane":"","sequence":1,`, acquireOp), "lane"},
		{batchBody(`"lane":"0123456789abcde","sequence":1,`, acquireOp), "lane"},
		{batchBody(`"lane":"0123456789abcdeä","sequence":1,`, acquireOp), "lane"},
		{batchBody(`"lane":"`+strings.Repeat("x", 129)+`","sequence":1,`, acquireOp), "lane"},
		{batchBody(`"lane":"0123456789abcdef",`, acquireOp), "sequence"},
		{batchBody(`"lane":"0123456789abcdef","sequence":0,`, acquireOp), "sequence"},
	} {
		a := n.call("POST", batchPath, tt.body)
		if a.wantInvalid(tt.field); strings.Contains(a.text, "0123456789") {
			t.Errorf("the error shows the lane: %s", a.text)
		}
	}
	n.call("POST", batchPath, batchBody(testLane, acquireOp), idempotencyHeader, "k").wantInvalid("lane")
	n.call("POST", batchPath, batchBody("", acquireOp), idempotencyHeader, `"`).wantInvalid(idempotencyHeader)
	tooMany := slices.Repeat([]string{acquireOp}, api.MaxBatchOperations+1)
	n.call("POST", batchPath, batchBody("", tooMany...)).wantProblem(http.StatusRequestEntityTooLarge, "too_large")
	if len(svc.sent()) > 0 {
		t.Errorf("executed %v", svc.sent())
	}
	n.call("POST", batchPath, batchBody(`"wait":null,"hold":null,"lease":null,"lane":null,`, acquireOp)).wantCodes("ok")
}

// Go's encoding/json writes "<" in six bytes.
func TestLargestBatchFitsTheBodyLimit(t *testing.T) {
	escaped := func(n int) string { return strings.Repeat(`\u003c`, n) }
	operation := fmt.Sprintf(`{"op":"release","namespace":"%s","lock":"%s","lease":"%s","token":%d,"lock_delay":"24h"}`,
		strings.Repeat("n", lease.MaxNamespaceBytes), escaped(lease.MaxLockNameBytes), fakeLeaseSecret, maxSafeInteger)
	members := fmt.Sprintf(`"lane":"%s","sequence":1,"owner":"%s","metadata":{"":"%s"},`,
		escaped(maxLaneBytes), escaped(maxOwnerBytes), escaped(maxMetadataBytes))
	body := batchBody(members, slices.Repeat([]string{operation}, api.MaxBatchOperations)...)
	prepare(t, new(fakeService)).call("POST", batchPath, body).wantCodes("ok" + strings.Repeat(" ok", 255))
}

// referenceOperation lets package json decode an operation, with the types of the other routes.
type referenceOperation struct {
	Kind batchKind `json:"op"`
	// GivenLock may be empty in a locate.
	GivenLock string `json:"lock"`
	lockName
	requestedMode
	releaseRequest
}

// FuzzBatch sends arbitrary bytes as a batch. They must be refused with a reason, or be strict JSON and get one result
// for each operation. Package json must read an accepted operation as the decoder of operations does.
func FuzzBatch(f *testing.F) {
	f.Add([]byte(batchBody(testLane+`"ttl":"5s","metadata":{"a":"b"},`, acquireOp, releaseOp, forgedReleaseOp)))
	f.Add([]byte(batchBody("", acquireWith+`"mode":"permit","limit":3}`, releaseWith+`"token":1,"lock_delay":"1s"}`)))
	f.Add([]byte(batchBody("", acquireWith+`"pool":["a","b"],"slots":true}`)))
	f.Add([]byte(`{"operations":[{"l\u006fck":"\ud83d\ude00",`))
	f.Add([]byte(byteOrderMark + batchBody("", acquireWith+`"slots":"false"}`)))
	f.Add([]byte(`{"operations":[{"op":"locate","namespace":"jobs","lock":""}]}`))
	for _, tt := range malformedOperations {
		f.Add([]byte(batchBody("", tt.operation)))
	}
	server := New(Config{}, new(quickService))
	f.Fuzz(func(t *testing.T, body []byte) {
		a := (&node{t: t, server: server}).call("POST", batchPath, string(body))
		if a.status == http.StatusBadRequest || a.status == http.StatusRequestEntityTooLarge {
			if detail, _ := a.object()["detail"].(string); detail == "" || strings.HasSuffix(detail, " ") {
				t.Errorf("refused without a reason: %s", a.text)
			}
			return
		}
		results := a.batchResults()
		body = bytes.TrimLeft(body, byteOrderMark)
		var raw struct {
			Operations []jsontext.Value `json:"operations"`
		}
		var req batchRequest
		if err := json.Unmarshal(body, &raw); err != nil || len(raw.Operations) != len(results) {
			t.Fatalf("%d results for %d operations: %v", len(results), len(raw.Operations), err)
		}
		if err := json.UnmarshalRead(bytes.NewReader(body), &req); err != nil {
			t.Fatal(err)
		}
		for i, got := range req.Operations {
			if results[i].Code == "invalid_request" {
				continue
			}
			var want referenceOperation
			err := json.Unmarshal(raw.Operations[i], &want, bodyOptions, json.RejectUnknownMembers(false))
			if err == nil && (want.GivenLock != "" || want.Kind != batchLocate) {
				err = want.Lock.UnmarshalText([]byte(want.GivenLock))
			}
			if err == nil && want.Kind == batchAcquire {
				err = want.checkAndFillDefaults("")
			}
			isSameSecret := want.Lease == nil && !got.hasSecret || want.Lease != nil && *want.Lease == got.secret
			hasReport := want.ExitStatus != nil || want.Reason != nil
			if err != nil || got.kind != want.Kind || got.lockName != want.lockName || !isSameSecret ||
				!reflect.DeepEqual(got.requestedMode, want.requestedMode) ||
				got.token != want.Token || roundUpToMillis(got.lockDelay) != want.lockDelayMs() || hasReport {
				t.Errorf("%s was read as %+v, want %+v, %v", raw.Operations[i], got, want, err)
			}
		}
	})
}
