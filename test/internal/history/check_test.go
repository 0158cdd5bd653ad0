package history

import (
	"bytes"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"
)

const ms = int64(time.Millisecond)

// on sets the lock jobs/one and the times of a call and its answer, in milliseconds.
func on(call, ret int64, op Operation) Operation {
	op.Namespace, op.Lock = "jobs", "one"
	return during(call, ret, op)
}

func during(call, ret int64, op Operation) Operation {
	op.CalledAt, op.ReturnedAt = call*ms, ret*ms
	return op
}

// got is an exclusive grant to a one-shot lease with a TTL of one second.
func got(call, ret int64, lease string, token int64) Operation {
	return on(call, ret, Operation{Kind: KindAcquire, Outcome: OutcomeGranted, Lease: lease, Owner: lease, Token: token, IsOneShot: true, TTL: time.Second})
}

// lost is an acquire like that of got, but with a lost answer.
func lost(call int64, owner string) Operation {
	return on(call, call+10, Operation{Kind: KindAcquire, Outcome: OutcomeUnknown, Owner: owner, IsOneShot: true, TTL: time.Second})
}

func in(op Operation, mode LockMode, permits, limit int) Operation {
	op.Requested = RequestedMode{mode, permits, limit}
	return op
}

func refused(call, ret int64) Operation {
	return on(call, ret, Operation{Kind: KindAcquire, Outcome: OutcomeRefused, Owner: "refused", IsOneShot: true})
}

func waits(op Operation) Operation {
	op.MayWait = true
	return op
}

func key(key string, op Operation) Operation {
	op.IdempotencyKey = key
	return op
}

func release(call, ret int64, lease string, token int64, o Outcome) Operation {
	return on(call, ret, Operation{Kind: KindRelease, Outcome: o, Lease: lease, Token: token})
}

func read(call, ret, last int64, holders ...Holder) Operation {
	return on(call, ret, Operation{Kind: KindRead, Outcome: OutcomeDone, Answer: Answer{LastToken: last, Holders: holders}})
}

func held(lease string, token int64) Holder {
	return Holder{Lease: lease, Owner: lease, Mode: ModeExclusive, Token: token}
}

func event(seen int64, e EventType, lease string, token int64) Operation {
	return on(seen, seen, Operation{Kind: KindEvent, EventType: e, Lease: lease, Owner: lease, Requested: RequestedMode{Mode: ModeExclusive}, Token: token})
}

func alive(call, ret int64, lease string) Operation {
	return during(call, ret, Operation{Kind: KindKeepalive, Outcome: OutcomeDone, Lease: lease, TTL: time.Second})
}

func force(call, ret int64, o Outcome, ended ...int64) Operation {
	op := on(call, ret, Operation{Kind: KindForceRelease, Outcome: o})
	for _, token := range ended {
		op.Answer.EndedHolds = append(op.Answer.EndedHolds, HoldRef{"jobs", "one", token})
	}
	return op
}

// withdrawal withdraws an acquire like that of got, with the key "k".
func withdrawal(call, ret int64) Operation {
	return on(call, ret, Operation{Kind: KindWithdraw, Outcome: OutcomeDone, IdempotencyKey: "k", IsOneShot: true})
}

// reset is the loss of a lease's home group.
func reset(at int64, lease string) Operation {
	return during(at, at, Operation{Kind: KindRevoke, Outcome: OutcomeUnknown, Lease: lease, ForgetsKey: true})
}

// grantedAgainAround grants one key to the lease "a", and from 40 ms on to "b".
func grantedAgainAround(op Operation) []Operation {
	return []Operation{
		key("k", got(0, 10, "a", 1)), release(20, 30, "a", 1, OutcomeReleased), op, key("k", got(40, 50, "b", 2)),
	}
}

// leaseThatEnds creates the lease "a" in a namespace and revokes it. Its wait for jobs/one is told so, but a later
// read shows it as the holder.
func leaseThatEnds(home string) []Operation {
	return []Operation{
		during(0, 1, Operation{Kind: KindCreate, Outcome: OutcomeDone, Namespace: home, Lease: "a", TTL: time.Second}),
		during(10, 90, Operation{Kind: KindRevoke, Outcome: OutcomeDone, Lease: "a"}),
		waits(on(5, 30, Operation{Kind: KindAcquire, Outcome: OutcomeLeaseGone, Lease: "a", Owner: "a"})),
		read(40, 50, 1, held("a", 1)), read(100, 110, 1),
	}
}

func TestGoodHistories(t *testing.T) {
	for name, ops := range map[string][]Operation{
		"one after the other": {got(0, 10, "a", 1), release(20, 30, "a", 1, OutcomeReleased), got(40, 50, "b", 2)},
		"a retry is granted again after a reset has lost its key": grantedAgainAround(reset(35, "a")),
		"a lock that has expired is released by force": {
			got(0, 10, "a", 1), force(2000, 2010, OutcomeDone)},
		"a grant whose answer was lost is taken back, and made once more": {
			on(0, 60, Operation{Kind: KindAcquire, Outcome: OutcomeGranted, Owner: "a", Lease: "a", Token: 2}),
			event(20, EventAcquired, "a", 1), event(30, EventReleased, "a", 1)},
		"an update of a holder does not end its grant": {
			got(0, 10, "a", 1), event(20, "updated", "a", 1), read(30, 40, 1, held("a", 1))},
		"the same, after a request for more permits with an unknown outcome": {
			in(got(0, 5, "b", 1), ModePermit, 2, 3), in(on(6, 8, Operation{Kind: KindAcquire, Outcome: OutcomeUnknown, Owner: "a0", Lease: "a"}), ModePermit, 2, 3),
			in(on(10, 60, Operation{Kind: KindAcquire, Outcome: OutcomeGranted, Owner: "a", Lease: "a", Token: 3}), ModePermit, 1, 3),
			in(event(20, EventAcquired, "a", 2), ModePermit, 0, 0), in(event(30, EventReleased, "a", 2), ModePermit, 0, 0)},
		"a release that overlaps the next grant": {
			got(0, 10, "a", 1), waits(got(5, 25, "b", 2)), release(20, 30, "a", 1, OutcomeReleased)},
		"shared together, then exclusive": {
			in(got(0, 10, "a", 1), ModeShared, 0, 0), in(got(5, 15, "b", 2), ModeShared, 0, 0),
			release(20, 30, "b", 2, OutcomeReleased), release(20, 30, "a", 1, OutcomeReleased), got(25, 40, "c", 3)},
		"permits up to the limit": {
			in(got(0, 10, "a", 1), ModePermit, 2, 3), in(got(0, 10, "b", 2), ModePermit, 1, 3), in(refused(20, 30), ModePermit, 1, 3)},
		"expiry after the TTL":                      {got(0, 10, "a", 1), waits(got(20, 1010, "b", 2))},
		"expiry counts from the renewal":            {got(0, 10, "a", 1), alive(500, 510, "a"), waits(got(20, 1505, "b", 2))},
		"a release with a lost answer takes effect": {got(0, 10, "a", 1), release(20, 30, "a", 1, OutcomeUnknown), got(40, 50, "b", 2)},
		"a release that a node repeated": {
			got(0, 10, "a", 1), release(20, 60, "a", 1, OutcomeLeaseGone), event(30, EventReleased, "a", 1), got(40, 50, "b", 2)},
		"a grant that a node revoked and requested again": {
			got(0, 60, "a", 2), on(20, 20, Operation{Kind: KindEvent, EventType: EventAcquired, Lease: "a0", Owner: "a", Requested: RequestedMode{Mode: ModeExclusive}, Token: 1}),
			on(30, 30, Operation{Kind: KindEvent, EventType: EventReleased, Lease: "a0", Owner: "a", Requested: RequestedMode{Mode: ModeExclusive}, Token: 1}), read(70, 80, 2, held("a", 2))},
		"a grant that a node revoked and requested again, after an attempt that was not carried out": {
			got(0, 10, "b", 1), on(20, 30, Operation{Kind: KindAcquire, Outcome: OutcomeNotDone, Owner: "a", IsOneShot: true}),
			release(40, 50, "b", 1, OutcomeReleased), waits(got(45, 90, "a", 3)), read(60, 65, 2, Holder{Lease: "a0", Owner: "a", Mode: ModeExclusive, Token: 2})},
		"a grant that expired while a node looked for it": {
			on(0, 1500, Operation{Kind: KindAcquire, Outcome: OutcomeNotDone, Owner: "a", IsOneShot: true, TTL: time.Second}),
			event(100, EventAcquired, "a", 1), event(1200, EventExpired, "a", 1)},
		"the same, beside another client's lost acquire that has no owner and a later expiry": {
			on(0, 1500, Operation{Kind: KindAcquire, Outcome: OutcomeNotDone, Owner: "a", IsOneShot: true}),
			lost(50, ""), event(100, EventAcquired, "a", 1), event(1020, EventExpired, "a", 1)},
		"a grant with an idempotency key that is force-released before the answer": {
			key("k", on(0, 50, Operation{Kind: KindAcquire, Outcome: OutcomeLeaseGone, Owner: "a", IsOneShot: true, TTL: time.Second})),
			event(20, EventAcquired, "a", 1), event(30, EventForced, "a", 1), force(10, 40, OutcomeDone, 1)},
		"a grant that is force-released before its node learns of it": {
			on(0, 60, Operation{Kind: KindAcquire, Outcome: OutcomeGranted, Owner: "a", Lease: "a", Token: 2}),
			event(20, EventAcquired, "a", 1), event(30, EventForced, "a", 1), force(10, 40, OutcomeDone, 1)},
		"a grant after its client has disconnected": {
			waits(on(0, 10, Operation{Kind: KindAcquire, Outcome: OutcomeUnknown, Owner: "a", Lease: "a"})),
			event(20, EventAcquired, "a", 1), event(30, EventReleased, "a", 1), got(40, 50, "b", 2)},
		"a release with a lost answer has no effect": {got(0, 10, "a", 1), release(20, 30, "a", 1, OutcomeUnknown), read(40, 50, 1, held("a", 1))},
		"a release with a lost answer takes effect late": {
			got(0, 10, "a", 1), release(20, 30, "a", 1, OutcomeUnknown), read(40, 50, 1, held("a", 1)), read(60, 70, 1)},
		"a grant with a lost answer, shown by a read": {
			lost(0, "a"), read(20, 30, 1, held("a", 1)), refused(40, 50), waits(got(60, 1100, "b", 2))},
		"a grant with a lost answer, released at once": {
			lost(0, "a"), event(15, EventAcquired, "a", 1), event(16, EventReleased, "a", 1), got(20, 30, "b", 2)},
		"an acquire with a lost answer has no effect": {lost(0, "a"), read(20, 30, 0), got(40, 50, "b", 7)},
		"a retry with the same lease": {
			on(0, 10, Operation{Kind: KindAcquire, Outcome: OutcomeUnknown, Lease: "a"}),
			on(20, 30, Operation{Kind: KindAcquire, Outcome: OutcomeGranted, Lease: "a", Token: 1}),
			on(40, 50, Operation{Kind: KindAcquire, Outcome: OutcomeGranted, Lease: "a", Token: 1})},
		"an earlier attempt of the same lease takes effect after the release": {
			during(0, 1, Operation{Kind: KindCreate, Outcome: OutcomeDone, Namespace: "jobs", Lease: "a", TTL: time.Second}),
			on(2, 10, Operation{Kind: KindAcquire, Outcome: OutcomeUnknown, Lease: "a"}),
			on(20, 30, Operation{Kind: KindAcquire, Outcome: OutcomeGranted, Lease: "a", Token: 1}), release(40, 50, "a", 1, OutcomeReleased),
			read(60, 70, 2, held("a", 2))},
		"a retry with an idempotency key": {
			key("k", lost(0, "a")), key("k", got(20, 30, "a", 1)), read(11, 15, 1, held("a", 1))},
		"an acquire refused while another waits": {
			got(0, 10, "a", 1), waits(got(5, 40, "b", 2)), release(20, 30, "a", 1, OutcomeReleased), refused(25, 35)},
		"a wait that timed out":            {got(0, 10, "a", 1), waits(refused(20, 120)), read(130, 140, 1, held("a", 1))},
		"a lock-delay keeps others away":   {got(0, 10, "a", 1), event(1020, EventExpired, "a", 1), on(1030, 1040, Operation{Kind: KindAcquire, Outcome: OutcomeBlocked})},
		"force-release":                    {got(0, 10, "a", 1), force(20, 30, OutcomeDone, 1), got(40, 50, "b", 2), release(60, 70, "a", 1, OutcomeLeaseGone)},
		"force-release of several at once": {in(got(0, 10, "a", 1), ModeShared, 0, 0), in(got(0, 10, "b", 2), ModeShared, 0, 0), force(20, 30, OutcomeDone, 1, 2), read(20, 30, 2)},
		"revoke":                           {got(0, 10, "a", 1), during(20, 30, Operation{Kind: KindRevoke, Outcome: OutcomeDone, Lease: "a", Answer: Answer{EndedHolds: []HoldRef{{"jobs", "one", 1}}}}), got(25, 40, "b", 2)},
		"a free lock, removed meanwhile, has a higher last token": {got(0, 10, "a", 1), release(20, 30, "a", 1, OutcomeReleased), read(40, 50, 9), got(60, 70, "b", 10)},
		"a grant to a lease of another group that has ended":      leaseThatEnds("elsewhere"),
		"an undelivered grant with a key is taken back, and the retry starts again": {
			key("k", lost(0, "a")), read(20, 30, 1, Holder{"a0", "a", ModeExclusive, 0, 1, Slots{}}), key("k", got(40, 50, "a", 2))},
		"a withdrawal takes back a delivered grant": {key("k", got(0, 10, "a", 1)), withdrawal(20, 30), got(40, 50, "b", 2)},
		"a stale read": {got(0, 10, "a", 1), release(20, 30, "a", 1, OutcomeReleased), on(40, 50, Operation{Kind: KindRead, Outcome: OutcomeDone, IsStale: true, Answer: Answer{Holders: []Holder{held("a", 1)}}})},
		"verify": {got(0, 10, "a", 1), on(20, 30, Operation{Kind: KindVerify, Outcome: OutcomeDone, Token: 1, Answer: Answer{IsValid: true}}),
			release(40, 50, "a", 1, OutcomeReleased), on(45, 60, Operation{Kind: KindVerify, Outcome: OutcomeDone, Token: 1})},
	} {
		if _, err := CheckLocks(ops, time.Minute); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestBadHistories(t *testing.T) {
	for _, c := range []struct {
		name string
		rule string
		ops  []Operation
	}{
		{"double grant", "S1", []Operation{got(0, 10, "a", 1), got(20, 30, "b", 2)}},
		{"double grant to leases without end", "S1", []Operation{
			on(0, 10, Operation{Kind: KindAcquire, Outcome: OutcomeGranted, Lease: "a", Token: 1}), on(20, 30, Operation{Kind: KindAcquire, Outcome: OutcomeGranted, Lease: "b", Token: 2})}},
		{"double grant, one of them lost and read", "S6", []Operation{lost(0, "a"), read(15, 20, 1, held("a", 1)), got(30, 40, "b", 2), read(50, 60, 2, held("a", 1), held("b", 2))}},
		{"a smaller token later", "S2", []Operation{got(0, 10, "a", 5), release(20, 30, "a", 5, OutcomeReleased), got(40, 50, "b", 4)}},
		{"a repeated token", "S2", []Operation{got(0, 10, "a", 5), release(20, 30, "a", 5, OutcomeReleased), got(40, 50, "b", 5)}},
		{"token below what was read", "S2", []Operation{read(0, 10, 9), got(20, 30, "b", 7)}},
		{"grant to an ended lease", "S3", []Operation{
			during(0, 5, Operation{Kind: KindCreate, Outcome: OutcomeDone, Namespace: "jobs", Lease: "a", TTL: time.Second}),
			during(10, 20, Operation{Kind: KindRevoke, Outcome: OutcomeDone, Lease: "a"}),
			on(30, 40, Operation{Kind: KindAcquire, Outcome: OutcomeGranted, Lease: "a", Token: 1})}},
		{"keepalive of an expired lease", "S3", []Operation{got(0, 10, "a", 1), event(1010, EventExpired, "a", 1), alive(1020, 1030, "a")}},
		{"lost release", "S6", []Operation{got(0, 10, "a", 1), release(20, 30, "a", 1, OutcomeReleased), read(40, 50, 1, held("a", 1))}},
		{"a second release succeeds", "S6", []Operation{got(0, 10, "a", 1), release(20, 30, "a", 1, OutcomeReleased), release(40, 50, "a", 1, OutcomeReleased)}},
		{"stale read", "S6", []Operation{got(0, 10, "a", 1), release(20, 30, "a", 1, OutcomeReleased), got(40, 50, "b", 2), read(60, 70, 2, held("a", 1))}},
		{"read of a free lock while it is held", "S6", []Operation{got(0, 10, "a", 1), read(20, 30, 1)}},
		{"a read older than an earlier one", "S6", []Operation{waits(got(0, 100, "a", 1)), read(10, 20, 1, held("a", 1)), read(30, 40, 0)}},
		{"a smaller last token later", "S6", []Operation{read(0, 10, 9), read(20, 30, 8)}},
		{"early expiry", "S3", []Operation{got(0, 10, "a", 1), alive(500, 510, "a"), event(1400, EventExpired, "a", 1)}},
		{"early expiry with a new grant", "S1", []Operation{got(0, 10, "a", 1), alive(500, 510, "a"), waits(got(20, 1400, "b", 2))}},
		{"a lease ended early", "S3", []Operation{got(0, 10, "a", 1), alive(500, 510, "a"), during(900, 910, Operation{Kind: KindKeepalive, Outcome: OutcomeLeaseGone, Lease: "a"})}},
		{"shared with exclusive", "S1", []Operation{in(got(0, 10, "a", 1), ModeShared, 0, 0), got(5, 30, "b", 2), read(40, 50, 2, Holder{"a", "a", ModeShared, 0, 1, Slots{}}, held("b", 2))}},
		{"too many permits", "S1", []Operation{in(got(0, 10, "a", 1), ModePermit, 2, 3), in(got(20, 30, "b", 2), ModePermit, 2, 3)}},
		{"refused without a reason", "S6", []Operation{refused(0, 10), got(20, 30, "a", 1)}},
		{"acquire refused to the holder itself", "S6", []Operation{got(0, 10, "a", 1), on(20, 30, Operation{Kind: KindAcquire, Outcome: OutcomeRefused, Lease: "a"})}},
		{"granted after its wait has timed out", "R13", []Operation{waits(refused(0, 10)), event(30, EventAcquired, "refused", 1)}},
		{"answered as not done, but granted", "S6", []Operation{on(0, 10, Operation{Kind: KindAcquire, Outcome: OutcomeNotDone, Owner: "a", IsOneShot: true}), read(20, 30, 1, held("a", 1))}},
		{"grant without an acquire", "R13", []Operation{read(20, 30, 1, held("a", 1))}},
		{"a one-shot acquire with a lost answer does not explain a grant to an older lease", "R13", []Operation{
			during(0, 5, Operation{Kind: KindCreate, Outcome: OutcomeDone, Namespace: "jobs", Lease: "a"}),
			lost(10, ""), read(30, 40, 1, held("a", 1))}},
		{"release without a request", "S3", []Operation{got(0, 10, "a", 1), event(30, EventReleased, "a", 1)}},
		{"release refused to the holder", "S6", []Operation{got(0, 10, "a", 1), release(20, 30, "a", 1, OutcomeNotHolder), read(40, 50, 1, held("a", 1))}},
		{"release with a wrong token ends the grant", "S6", []Operation{got(0, 10, "a", 2), release(20, 30, "a", 1, OutcomeNotHolder), read(40, 50, 2)}},
		{"a grant ends without a request", "S3", []Operation{
			got(0, 25, "a", 1), on(10, 60, Operation{Kind: KindAcquire, Outcome: OutcomeGranted, Owner: "a", Lease: "a", Token: 2}),
			event(20, EventAcquired, "a", 1), event(30, EventReleased, "a", 1)}},
		{"a grant is revoked only after the refusal", "S6", []Operation{refused(0, 20), event(5, EventAcquired, "refused", 1), read(30, 40, 1, held("refused", 1)), event(50, EventReleased, "refused", 1)}},
		{"verified after the next grant", "S6", []Operation{got(0, 10, "a", 1), release(20, 30, "a", 1, OutcomeReleased), got(40, 50, "b", 2),
			on(60, 70, Operation{Kind: KindVerify, Outcome: OutcomeDone, Token: 1, Answer: Answer{IsValid: true}})}},
		{"force-release skips a holder", "S6", []Operation{in(got(0, 10, "a", 1), ModeShared, 0, 0), in(got(0, 10, "b", 2), ModeShared, 0, 0), force(20, 30, OutcomeDone, 1)}},
		{"force-release of a released grant", "S6", []Operation{got(0, 10, "a", 1), release(20, 30, "a", 1, OutcomeReleased), force(40, 50, OutcomeDone, 1)}},
		{"two grants with one idempotency key", "R8", []Operation{key("k", got(0, 10, "a", 1)), release(20, 30, "a", 1, OutcomeReleased), key("k", got(40, 50, "b", 2))}},
		{"the same, before a reset has lost the key", "R8", grantedAgainAround(reset(60, "a"))},
		{"the same, after a reset has lost another key", "R8", grantedAgainAround(reset(35, "c"))},
		{"an ended lease holds a lock at its home", "S6", leaseThatEnds("jobs")},
		{"a delivered grant with a key is taken back", "S3", []Operation{
			key("k", lost(0, "a")), key("k", got(20, 30, "a", 1)), event(50, EventReleased, "a", 1)}},
		{"a grant outlives its withdrawal", "S6", []Operation{
			key("k", lost(0, "a")), withdrawal(20, 30), read(40, 50, 1, held("a", 1))}},
		{"a grant after its withdrawal", "S3", []Operation{withdrawal(0, 10), key("k", got(20, 30, "a", 1))}},
		{"a withdrawal ends the grant of another request", "S3", []Operation{
			key("k", got(0, 10, "a", 1)), got(5, 15, "a", 1), withdrawal(20, 30), event(30, EventReleased, "a", 1)}},
		{"a grant in another mode than requested", "R13", []Operation{lost(0, "a"), read(20, 30, 1, Holder{"a", "a", ModeShared, 0, 1, Slots{}})}},
		{"refused because of a lock-delay before the lease can have expired", "S3", []Operation{
			got(0, 10, "a", 1), event(500, EventExpired, "a", 1), on(510, 520, Operation{Kind: KindAcquire, Outcome: OutcomeBlocked})}},
		// Any two of these answers fit together, but not all three.
		{"three answers that contradict each other only together", "S6", []Operation{
			in(got(0, 10, "a", 1), ModeShared, 0, 0), in(got(0, 10, "b", 2), ModeShared, 0, 0),
			release(20, 100, "a", 1, OutcomeReleased), release(20, 100, "b", 2, OutcomeReleased),
			on(30, 40, Operation{Kind: KindRead, Outcome: OutcomeDone, Answer: Answer{Holders: []Holder{{"a", "a", ModeShared, 0, 1, Slots{}}}}}),
			on(50, 60, Operation{Kind: KindRead, Outcome: OutcomeDone, Answer: Answer{Holders: []Holder{{"b", "b", ModeShared, 0, 2, Slots{}}}}})}},
	} {
		_, err := CheckLocks(c.ops, time.Minute)
		var v *Violation
		if !errors.As(err, &v) {
			t.Errorf("%s: not found: %v", c.name, err)
			continue
		}
		if v.Rule != c.rule {
			t.Errorf("%s: found as %v, want %s", c.name, v, c.rule)
		}
		if len(v.Operations) == 0 || len(v.Operations) > maxShownOperations+5 {
			t.Errorf("%s: %d operations as evidence: %v", c.name, len(v.Operations), v)
		}
	}
}

func TestListsOfANamespace(t *testing.T) {
	other := func(op Operation) Operation { op.Lock = "two"; return op }
	list := func(call, ret int64, listed ...ListedLock) Operation {
		return during(call, ret, Operation{Kind: KindList, Namespace: "jobs", Outcome: OutcomeDone, Answer: Answer{ListedLocks: listed}})
	}
	one, two := ListedLock{"one", []Holder{held("a", 1)}}, ListedLock{"two", []Holder{held("b", 2)}}
	both := []Operation{got(0, 10, "a", 1), other(got(0, 30, "b", 2))}
	for _, c := range []struct {
		name string
		good bool
		ops  []Operation
	}{
		{"both", true, append(both, list(40, 50, one, two))},
		{"before the second", true, append(both, list(15, 20, one))},
		{"a namespace is missing", false, append(both, list(40, 50, one))},
		{"a namespace without a held lock", false, []Operation{got(0, 10, "a", 1), list(20, 30, one, two)}},
		{"no single moment explains the list", false, append(both, release(15, 60, "a", 1, OutcomeReleased), list(20, 50, two), list(51, 55, one))},
	} {
		coverage, err := CheckLocks(c.ops, time.Minute)
		if (err == nil) != c.good {
			t.Errorf("%s: %v", c.name, err)
		}
		if c.good && coverage["lists"] == 0 {
			t.Errorf("%s: no list was checked", c.name)
		}
	}
}

func TestCoverageCountsCheckedOperations(t *testing.T) {
	c, err := CheckLocks([]Operation{
		lost(0, "a"), read(20, 30, 1, held("a", 1)), refused(40, 50),
		waits(got(60, 1100, "b", 2)), refused(1000, 1050), release(1200, 1210, "a", 1, OutcomeLeaseGone),
	}, time.Minute)
	want := Counts{"grants": 2, "lost grants": 1, "ends": 2, "reads": 1, "refusals": 2}
	if err != nil || !maps.Equal(c, want) {
		t.Errorf("%+v, %v, want %+v", c, err, want)
	}
}

func TestAFailedHistoryIsKept(t *testing.T) {
	ops := []Operation{got(0, 10, "a", 1), release(20, 30, "a", 1, OutcomeReleased), read(40, 50, 1, held("a", 1))}
	var b bytes.Buffer
	if err := WriteJSON(&b, ops); err != nil {
		t.Fatal(err)
	}
	for d, i := json.NewDecoder(&b), 0; i < len(ops); i++ {
		var back Operation
		if err := d.Decode(&back); err != nil || !reflect.DeepEqual(back, ops[i]) {
			t.Errorf("read back: %v, %v", back, err)
		}
	}
	path := filepath.Join(t.TempDir(), "page.html")
	if err := VisualizeFile(path, ops, "jobs", "one"); err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile(path)
	if err != nil || !strings.Contains(string(page), "grant a:1") {
		t.Errorf("the page of %d bytes does not show the grant: %v", len(page), err)
	}
}

func TestGuardRefusesLateWritersAndCountsLostUpdates(t *testing.T) {
	var g FencedStore
	v, _ := g.Read(5)
	g.Read(6)
	if g.Write(5, v) {
		t.Error("an old token wrote after a newer one had read")
	}
	if !g.Write(6, 0) {
		t.Error("the newest token was refused")
	}
	if _, ok := g.Read(5); ok {
		t.Error("an old token may read")
	}
	if !g.Write(6, 0) {
		t.Error("the newest token was refused")
	}
	if got, want := g.WriteCounts(), (FencedWriteCounts{AcceptedWrites: 2, StaleReads: 1, StaleWrites: 1, LostUpdates: 1}); got != want {
		t.Errorf("%+v, want %+v", got, want)
	}
}

// A read can see some holders of a forced release only if the release needed several entries.
func TestForcedReleaseInParts(t *testing.T) {
	for _, isInParts := range []bool{true, false} {
		forced := force(20, 50, OutcomeDone, 1, 2)
		forced.Answer.IsInParts = isInParts
		second := held("b", 2)
		second.Mode = ModeShared
		_, err := CheckLocks([]Operation{
			in(got(0, 10, "a", 1), ModeShared, 0, 0), in(got(0, 10, "b", 2), ModeShared, 0, 0),
			forced, read(30, 40, 2, second),
		}, time.Minute)
		if (err == nil) != isInParts {
			t.Errorf("in parts: %v; got %v", isInParts, err)
		}
	}
}

// A read can see a holder whose lease is known to be gone only if the end of the lease needed several entries.
func TestLeaseEndInParts(t *testing.T) {
	for _, isInParts := range []bool{true, false} {
		gone := release(2000, 2010, "a", 1, OutcomeLeaseGone)
		gone.Answer.IsInParts = isInParts
		_, err := CheckLocks([]Operation{got(0, 10, "a", 1), gone, read(2020, 2030, 1, held("a", 1))}, time.Minute)
		if (err == nil) != isInParts {
			t.Errorf("in parts: %v; got %v", isInParts, err)
		}
	}
}

// A free lock may be refused only while a transaction of the same lease may be asking for it (R29).
func TestRefusalBesideTransaction(t *testing.T) {
	for name, c := range map[string]struct {
		lease, secondNamespace string
		calledAt               int64
		outcome                Outcome
		isLegal                bool
	}{
		"pending":        {"a", "deploy", 0, OutcomeUnknown, true},
		"another lease":  {"b", "deploy", 0, OutcomeUnknown, false},
		"no transaction": {"a", "jobs", 0, OutcomeUnknown, false},
		"over":           {"a", "deploy", 0, OutcomeBlocked, false},
		"later":          {"a", "deploy", 40, OutcomeUnknown, false},
	} {
		first := waits(on(c.calledAt, c.calledAt+10, Operation{Kind: KindAcquire, Outcome: c.outcome, Lease: c.lease}))
		second := first
		second.Namespace, second.Lock = c.secondNamespace, "two"
		try := on(20, 30, Operation{Kind: KindAcquire, Outcome: OutcomeRefused, Lease: "a"})
		if _, err := CheckLocks([]Operation{first, second, try}, time.Minute); (err == nil) != c.isLegal {
			t.Errorf("%s: got %v, want legal: %t", name, err, c.isLegal)
		}
	}
}
