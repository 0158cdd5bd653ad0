package lease

import (
	"strings"
	"testing"

	"lockd/lease/leasepb"
)

// R8: a retry finds the key that was stored under the exact text of its request, by a node of v0.1.0.
// Other keys are found under any equivalent text. Otherwise the retry would be carried out a second time.
func TestR8KeysAreFoundAfterTheUpgrade(t *testing.T) {
	s := New()
	s.Apply(1, 1, ownAll())
	hash := func(b byte) []byte { h := KeyHash{b}; return h[:] }
	acquire := func(n int, key *leasepb.IdempotencyKey) *leasepb.Result {
		id := numberedLease(n)
		return s.Apply(1, 1, &leasepb.Command{Key: key, Op: &leasepb.Command_Acquire{Acquire: &leasepb.Acquire{
			Lease: id[:], OneShot: &leasepb.NewLease{TtlMs: 30_000}, Attempt: &leasepb.Attempt{Boot: 1, Id: uint64(n)},
			Locks: []*leasepb.LockRequest{{Namespace: "jobs", Lock: "pool", Mode: modePermit, Permits: 1, Limit: 9}},
		}}}).Result
	}
	spelled := func(spelling, meaning byte) *leasepb.IdempotencyKey {
		return &leasepb.IdempotencyKey{Hash: hash(spelling), BodyHash: hash(spelling), CanonicalHash: hash(meaning), CanonicalBodyHash: hash(meaning)}
	}
	for i, keys := range [][2]*leasepb.IdempotencyKey{
		{{Hash: hash(1), BodyHash: hash(1)}, spelled(1, 100)},
		{spelled(2, 101), spelled(3, 101)},
		{{Hash: hash(102), BodyHash: hash(102)}, spelled(4, 102)},
	} {
		first, again := acquire(2*i, keys[0]), acquire(2*i+1, keys[1])
		if len(again.Grants) != 1 || again.Grants[0].Token != first.Grants[0].Token {
			t.Errorf("a retry with the key %v got %v, the first request %v", keys[1], again, first)
		}
	}
}

// A replica of v0.2.0 ignores the number of a request, so all replicas of its format must.
func TestR27NumbersNeedTheirFormat(t *testing.T) {
	s, claim, cmd := New(), ownAll(), createCommand(numberedLease(1))
	claim.Format, cmd.Request = uint64(oldNoNumberedRequests), &leasepb.Attempt{Boot: 1, Id: 1, SendCount: 1}
	s.Apply(1, 1, claim)
	if r := s.Apply(2, 1, cmd).Result; r.Code != leasepb.Code_OK || s.keyRecords.Len() != 0 {
		t.Errorf("%v, and %d records", r, s.keyRecords.Len())
	}
}

// A release makes room in a full group at once, and not when its process has heard the answer.
func TestR27ReleasedLocksDoNotFillTheGroup(t *testing.T) {
	s, id := New(), numberedLease(1)
	s.Apply(1, 1, ownAll())
	s.Apply(2, 1, createCommand(id))
	s.Apply(3, 1, acquireCommand(id, "x", 0))
	end := &leasepb.Command{Request: &leasepb.Attempt{Boot: 1, Id: 1, SendCount: 1}, Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: id[:]}}}
	if r := s.Apply(4, 1, end).Result; len(r.Released) != 1 || s.Stats().Bytes != 0 {
		t.Errorf("%v, and %d bytes are left", r, s.Stats().Bytes)
	}
}

// To finish a key again would replace the result that its retries get, so the replica stops instead.
func TestOnlyAPendingKeyCanBeFinished(t *testing.T) {
	s := newScript(t)
	s.commands("create a key=done")
	for _, key := range []string{"done", "unknown"} {
		t.Run(key, func(t *testing.T) {
			defer func() {
				if problem, _ := recover().(string); !strings.Contains(problem, "inconsistent state") {
					t.Errorf("got the panic %q, want one that reports an inconsistent state", problem)
				}
			}()
			s.state.finishKey(keyRef{homeHash: HashNamespace("jobs"), hash: hashText(key)}, nil, false)
		})
	}
}
