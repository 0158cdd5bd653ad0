package httpapi

import (
	"bytes"
	"encoding/hex"
	"strings"
	"testing"

	"lockd/internal/access"
	"lockd/lease/leasepb"
)

// sendBatch returns what a node executes for a request.
func sendBatch(t *testing.T, svc *fakeService, body string, headers ...string) *leasepb.Batch {
	t.Helper()
	prepare(t, svc).call("POST", batchPath, body, headers...).batchResults()
	return svc.last().GetBatch()
}

func TestLanesBelongToTheirCaller(t *testing.T) {
	alice, aliceToken := tokenFor(1, "alice", "lock")
	rotated, rotatedToken := tokenFor(2, "alice", "lock")
	bob, bobToken := tokenFor(3, "bob", "lock")
	svc := &fakeService{policy: policyOf(aliceToken, rotatedToken, bobToken)}
	body := batchBody(testLane, acquireOp)
	first := sendBatch(t, svc, body, bearer(alice)...)
	if len(first.Lane) != 16 || first.Sequence != 7 || first.NewLease.MadeBy != "alice" {
		t.Errorf("got %v", first)
	}
	if !bytes.Equal(sendBatch(t, svc, body, bearer(rotated)...).Lane, first.Lane) {
		t.Error("a rotated token has another lane")
	}
	keyed := sendBatch(t, svc, batchBody("", acquireOp), append(bearer(alice), idempotencyHeader, "0123456789abcdef")...)
	if len(keyed.Lane) != 16 || keyed.Sequence != 1 || !bytes.Equal(keyed.BodyHash, first.BodyHash) {
		t.Errorf("with a key: %v", keyed)
	}
	for name, other := range map[string]*leasepb.Batch{
		"another caller":  sendBatch(t, svc, body, bearer(bob)...),
		"another lane":    sendBatch(t, svc, strings.Replace(body, "0123", "3210", 1), bearer(alice)...),
		"a key like that": keyed,
	} {
		if bytes.Equal(other.Lane, first.Lane) {
			t.Errorf("%s has the same lane", name)
		}
	}
}

func TestBodyHashDependsOnlyOnTheMeaning(t *testing.T) {
	const permit = `{"op":"acquire","namespace":"jobs","lock":"a","mode":"permit","limit":3}`
	release := strings.Replace(releaseOp, "}", `,"token":5,"lock_delay":"1s"}`, 1)
	body := batchBody(testLane+`"owner":"me","metadata":{"k":"v","l":"w"},`, permit, `{}`, acquireOp, release)
	hash := func(svc *fakeService, body string, headers ...string) string {
		return hex.EncodeToString(sendBatch(t, svc, body, headers...).BodyHash)
	}
	// A retry may reach a node of another release, so these hashes must never change.
	const want, wantLane = "cfe267af537075e1dd6781fe62b46018", "5f56a27a5ad1971833b409f2e62097db"
	if got := hex.EncodeToString(sendBatch(t, new(fakeService), body).Lane); got != wantLane {
		t.Errorf("the lane's hash is %s", got)
	}
	for _, same := range [][2]string{
		{"", ""}, {`"k":"v","l":"w"`, `"l":"w", "k":"v"`}, {`"owner"`, `"ttl":"30000ms","owner"`}, {`"me"`, `"m\u0065"`},
		{`"limit":3`, `"limit":3,"permits":1`}, {`"a"}`, `"a","mode":"exclusive"}`}, {`"1s"`, `"1000ms"`},
	} {
		if got := hash(new(fakeService), strings.Replace(body, same[0], same[1], 1)); got != want {
			t.Errorf("with %s for %s, the hash is %s", same[1], same[0], got)
		}
	}
	token, known := tokenFor(1, "ci", "lock:other")
	otherKeys := func() (*access.LeaseKeys, error) { return keysUpTo(3), nil }
	if got := hash(&fakeService{policy: policyOf(known), leaseKeys: otherKeys}, body, bearer(token)...); got != want {
		t.Errorf("at a node that refuses all operations, the hash is %s", got)
	}
	for _, other := range [][2]string{
		{`"owner"`, `"ttl":"31s","owner"`}, {`"me"`, `"you"`}, {`"v"`, `"x"`}, {`"k"`, `"j"`}, {`"jobs"`, `"other"`},
		{`"lock":"a"`, `"lock":"b"`}, {`"limit":3`, `"limit":4`}, {`"limit":3`, `"limit":3,"permits":2`},
		{`"a"}`, `"a","mode":"shared"}`}, {`"token":5`, `"token":6`}, {`"1s"`, `"2s"`}, {fakeLeaseSecret, "x"},
		{`{},`, ``}, {`{},` + acquireOp, acquireOp + `,{}`},
	} {
		if hash(new(fakeService), strings.Replace(body, other[0], other[1], 1)) == want {
			t.Errorf("%s for %s has the same hash", other[1], other[0])
		}
	}
}
