package lease

import (
	"math"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"lockd/lease/leasepb"
)

func TestDecodeCommand(t *testing.T) {
	encoded, err := proto.Marshal(acquireCommand(numberedLease(1), "nightly", 0))
	if err != nil {
		t.Fatal(err)
	}
	if cmd, err := DecodeCommand(encoded); err != nil || cmd.GetAcquire().GetLocks()[0].GetLock() != "nightly" {
		t.Errorf("decoded %v, %v", cmd, err)
	}
	for name, data := range map[string][]byte{
		"cut off":             encoded[:len(encoded)-1],
		"empty":               nil,
		"no operation":        protowire.AppendVarint(protowire.AppendTag(nil, 1, protowire.VarintType), 7),
		"no known operation":  protowire.AppendBytes(protowire.AppendTag(nil, 99, protowire.BytesType), nil),
		"larger than allowed": append(encoded, protowire.AppendBytes(protowire.AppendTag(nil, 98, protowire.BytesType), make([]byte, MaxCommandBytes))...),
	} {
		if cmd, err := DecodeCommand(data); err == nil {
			t.Errorf("%s: decoded as %v", name, cmd)
		}
	}
}

// TestInvalid: a malformed command is refused and does not change the state. Otherwise a
// faulty node could damage all replicas.
func TestInvalid(t *testing.T) {
	acquire := func(change func(*leasepb.Acquire)) *leasepb.Command {
		cmd := acquireCommand(numberedLease(1), "x", 0)
		cmd.GetAcquire().OneShot = &leasepb.NewLease{TtlMs: 1000}
		change(cmd.GetAcquire())
		return cmd
	}
	lock := func(change func(*leasepb.LockRequest)) *leasepb.Command {
		return acquire(func(a *leasepb.Acquire) { change(a.Locks[0]) })
	}
	create := func(change func(*leasepb.CreateLease)) *leasepb.Command {
		cmd := createCommand(numberedLease(1))
		change(cmd.GetCreateLease())
		return cmd
	}
	release := func(change func(*leasepb.Release)) *leasepb.Command {
		cmd := releaseCommand(numberedLease(1), "x")
		change(cmd.GetRelease())
		return cmd
	}
	keyed := func(cmd *leasepb.Command, key *leasepb.IdempotencyKey) *leasepb.Command {
		cmd.Key = key
		return cmd
	}
	someLease := numberedLease(1)
	transaction := func() *leasepb.TransactionID {
		return TransactionID{HomeHash: someLease.HomeHash(), Number: 7}.Message()
	}
	prepare := func(change func(*leasepb.Prepare)) *leasepb.Command {
		p := &leasepb.Prepare{Transaction: transaction(), Acquire: &leasepb.Acquire{Lease: someLease[:], Locks: []*leasepb.LockRequest{
			{Namespace: "p", Lock: "x", Permits: 1}, {Namespace: "p", Lock: "y", Permits: 1},
		}}}
		change(p)
		return &leasepb.Command{Op: &leasepb.Command_Prepare{Prepare: p}}
	}
	decide := func(change func(*leasepb.Decide)) *leasepb.Command {
		d := &leasepb.Decide{Transaction: transaction(), Verdict: leasepb.Verdict_VERDICT_ABORT}
		change(d)
		return &leasepb.Command{Term: 1, Op: &leasepb.Command_Decide{Decide: d}}
	}
	finish := func(change func(*leasepb.Finish)) *leasepb.Command {
		f := &leasepb.Finish{Transaction: transaction(), Lease: someLease[:], Namespace: "p"}
		change(f)
		return &leasepb.Command{Op: &leasepb.Command_Finish{Finish: f}}
	}
	drop := func(change func(*leasepb.DropRemoteLease)) *leasepb.Command {
		d := &leasepb.DropRemoteLease{Lease: someLease[:], Namespace: "p"}
		change(d)
		return &leasepb.Command{Op: &leasepb.Command_DropRemoteLease{DropRemoteLease: d}}
	}
	dropped := func(g *leasepb.Grant) *leasepb.Command {
		return &leasepb.Command{Op: &leasepb.Command_RemoteLeasesDropped{RemoteLeasesDropped: &leasepb.RemoteLeasesDropped{
			Acks: []*leasepb.RemoteLeaseDroppedAck{{Lease: someLease[:], Namespace: "p", Released: []*leasepb.Grant{g}}},
		}}}
	}
	goodKey := &leasepb.IdempotencyKey{Hash: make([]byte, 16), BodyHash: make([]byte, 16)}
	long := strings.Repeat("x", 1000)
	for name, cmd := range map[string]*leasepb.Command{
		"nothing":             {},
		"nil":                 nil,
		"empty acquire":       {Op: &leasepb.Command_Acquire{}},
		"empty create":        {Op: &leasepb.Command_CreateLease{}},
		"empty release":       {Op: &leasepb.Command_Release{}},
		"empty cancel":        {Op: &leasepb.Command_Cancel{}},
		"empty end":           {Op: &leasepb.Command_EndLease{}},
		"empty force-release": {Op: &leasepb.Command_ForceRelease{}},
		"short lease id":      acquire(func(a *leasepb.Acquire) { a.Lease = a.Lease[1:] }),
		"no locks":            acquire(func(a *leasepb.Acquire) { a.Locks = nil }),
		"nil lock":            acquire(func(a *leasepb.Acquire) { a.Locks[0] = nil }),
		"too many locks":      acquire(func(a *leasepb.Acquire) { a.Locks = make([]*leasepb.LockRequest, MaxLocksPerAcquire+1) }),
		"a lock twice":        acquire(func(a *leasepb.Acquire) { a.Locks = append(a.Locks, a.Locks[0]) }),
		"negative wait":       acquire(func(a *leasepb.Acquire) { a.WaitMs = -1 }),
		"endless wait":        acquire(func(a *leasepb.Acquire) { a.WaitMs = math.MaxInt64 }),
		"one-shot without TTL": acquire(func(a *leasepb.Acquire) {
			a.OneShot.TtlMs = 0
		}),
		"one-shot homed elsewhere": lock(func(r *leasepb.LockRequest) { r.Namespace = "other" }),
		"no namespace":             lock(func(r *leasepb.LockRequest) { r.Namespace = "" }),
		"long namespace":           lock(func(r *leasepb.LockRequest) { r.Namespace = long }),
		"no lock name":             lock(func(r *leasepb.LockRequest) { r.Lock = "" }),
		"long lock name":           lock(func(r *leasepb.LockRequest) { r.Lock = long }),
		"unknown mode":             lock(func(r *leasepb.LockRequest) { r.Mode = 3 }),
		"no permits":               lock(func(r *leasepb.LockRequest) { r.Mode, r.Permits, r.Limit = modePermit, 0, 1 }),
		"more permits than limit":  lock(func(r *leasepb.LockRequest) { r.Mode, r.Permits, r.Limit = modePermit, 2, 1 }),
		"limit too high":           lock(func(r *leasepb.LockRequest) { r.Mode, r.Limit = modePermit, 1_000_001 }),
		"permits of a shared one":  lock(func(r *leasepb.LockRequest) { r.Mode, r.Permits = modeShared, 2 }),
		"limit of an exclusive":    lock(func(r *leasepb.LockRequest) { r.Limit = 1 }),
		"lease homed elsewhere":    create(func(c *leasepb.CreateLease) { c.Namespace = "other" }),
		"lease without TTL":        create(func(c *leasepb.CreateLease) { c.New = nil }),
		"endless TTL":              create(func(c *leasepb.CreateLease) { c.New.TtlMs = math.MaxInt64 }),
		"negative lock-delay":      create(func(c *leasepb.CreateLease) { c.New.LockDelayMs = -1 }),
		"release of two":           release(func(r *leasepb.Release) { r.Locks = append(r.Locks, r.Locks[0]) }),
		"release of none":          release(func(r *leasepb.Release) { r.Locks = nil }),
		"release of nil":           release(func(r *leasepb.Release) { r.Locks[0] = nil }),
		"short key":                keyed(createCommand(numberedLease(1)), &leasepb.IdempotencyKey{Hash: []byte{1}, BodyHash: make([]byte, 16)}),
		"key without body":         keyed(createCommand(numberedLease(1)), &leasepb.IdempotencyKey{Hash: make([]byte, 16)}),
		"key of a leader's command": keyed(&leasepb.Command{
			Term: 1, Op: &leasepb.Command_Expire{Expire: &leasepb.Expire{}},
		}, goodKey),
		"empty prepare":                       {Op: &leasepb.Command_Prepare{}},
		"empty decision":                      {Term: 1, Op: &leasepb.Command_Decide{}},
		"empty finish":                        {Op: &leasepb.Command_Finish{}},
		"empty drop of a remote lease":        {Op: &leasepb.Command_DropRemoteLease{}},
		"prepare without a transaction":       prepare(func(p *leasepb.Prepare) { p.Transaction = nil }),
		"prepare of another home":             prepare(func(p *leasepb.Prepare) { p.Transaction.HomeHash++ }),
		"prepare without locks":               prepare(func(p *leasepb.Prepare) { p.Acquire.Locks = nil }),
		"prepare without an acquire":          prepare(func(p *leasepb.Prepare) { p.Acquire = nil }),
		"prepare of a one-shot lease":         prepare(func(p *leasepb.Prepare) { p.Acquire.OneShot = &leasepb.NewLease{TtlMs: 1000} }),
		"prepare over namespaces":             prepare(func(p *leasepb.Prepare) { p.Acquire.Locks[1].Namespace = "q" }),
		"prepare under a key":                 keyed(prepare(func(*leasepb.Prepare) {}), goodKey),
		"decision without a transaction":      decide(func(d *leasepb.Decide) { d.Transaction = nil }),
		"decision with an unknown verdict":    decide(func(d *leasepb.Decide) { d.Verdict = 3 }),
		"decision with a negative verdict":    decide(func(d *leasepb.Decide) { d.Verdict = -1 }),
		"decision with code QUEUED":           decide(func(d *leasepb.Decide) { d.Code = leasepb.Code_QUEUED }),
		"decision with code RELEASE_PENDING":  decide(func(d *leasepb.Decide) { d.Code = leasepb.Code_RELEASE_PENDING }),
		"decision with an unknown code":       decide(func(d *leasepb.Decide) { d.Code = 99 }),
		"finish without a transaction":        finish(func(f *leasepb.Finish) { f.Transaction = nil }),
		"finish without a lease":              finish(func(f *leasepb.Finish) { f.Lease = nil }),
		"finish without a namespace":          finish(func(f *leasepb.Finish) { f.Namespace = "" }),
		"finish in a long namespace":          finish(func(f *leasepb.Finish) { f.Namespace = long }),
		"finished without a lease":            {Op: &leasepb.Command_Finished{Finished: &leasepb.Finished{Acks: []*leasepb.FinishedAck{nil}}}},
		"drop without a lease":                drop(func(d *leasepb.DropRemoteLease) { d.Lease = nil }),
		"drop without a namespace":            drop(func(d *leasepb.DropRemoteLease) { d.Namespace = "" }),
		"drop with a negative lock-delay":     drop(func(d *leasepb.DropRemoteLease) { d.LockDelayMs = -1 }),
		"drop with an endless lock-delay":     drop(func(d *leasepb.DropRemoteLease) { d.LockDelayMs = maxDurationMillis + 1 }),
		"dropped without a lease":             {Op: &leasepb.Command_RemoteLeasesDropped{RemoteLeasesDropped: &leasepb.RemoteLeasesDropped{Acks: []*leasepb.RemoteLeaseDroppedAck{nil}}}},
		"dropped a nil lock":                  dropped(nil),
		"dropped a lock without a lease":      dropped(&leasepb.Grant{Namespace: "p", Lock: "x"}),
		"dropped a lock without a name":       dropped(&leasepb.Grant{Namespace: "p", Lease: someLease[:]}),
		"dropped a lock without a namespace":  dropped(&leasepb.Grant{Lock: "x", Lease: someLease[:]}),
		"dropped with negative permits":       dropped(&leasepb.Grant{Namespace: "p", Lock: "x", Lease: someLease[:], Permits: -1}),
		"dropped with too many permits":       dropped(&leasepb.Grant{Namespace: "p", Lock: "x", Lease: someLease[:], Permits: MaxPermitLimit + 1}),
		"dropped a lock with an unknown mode": dropped(&leasepb.Grant{Namespace: "p", Lock: "x", Lease: someLease[:], Mode: 3}),
		"dropped a lock with a negative mode": dropped(&leasepb.Grant{Namespace: "p", Lock: "x", Lease: someLease[:], Mode: -1}),
		"empty remote lease without an id":    {Op: &leasepb.Command_RemoteLeasesEmpty{RemoteLeasesEmpty: &leasepb.RemoteLeasesEmpty{Leases: []*leasepb.EmptyRemoteLease{nil}}}},
		"expiry with a malformed lease id":    {Term: 1, Op: &leasepb.Command_Expire{Expire: &leasepb.Expire{Leases: [][]byte{{1}}}}},
		"end of a nil lock-delay":             {Term: 1, Op: &leasepb.Command_EndLockDelay{EndLockDelay: &leasepb.EndLockDelay{Locks: []*leasepb.LockDelayRef{nil}}}},
		"nil key to forget":                   {Term: 1, Op: &leasepb.Command_ForgetKeys{ForgetKeys: &leasepb.ForgetKeys{Keys: []*leasepb.RememberedKeyRef{nil}}}},
		"range that ends before it begins": {Op: &leasepb.Command_ClaimInitialRanges{ClaimInitialRanges: &leasepb.ClaimInitialRanges{
			Ranges: []*leasepb.HashRange{{First: 2, Last: 1}},
		}}},
	} {
		s := loaded(0, 0)
		before := encode(t, s.Snapshot())
		o := s.Apply(1, 1, cmd)
		if o.Result.Code != leasepb.Code_INVALID || o.Result.Detail == "" {
			t.Errorf("%s: %v", name, o.Result)
		}
		if string(encode(t, s.Snapshot())) != string(before) || len(o.Events)+len(o.Timers) > 0 {
			t.Errorf("%s: the command changed the state", name)
		}
	}
}

// TestBounds: a value at a limit is accepted, and one beyond the limit is refused.
func TestBounds(t *testing.T) {
	acquire := func(change func(a *leasepb.Acquire, n int64)) func(int64) *leasepb.Command {
		return func(n int64) *leasepb.Command {
			id := NewID("jobs", [12]byte{1})
			a := &leasepb.Acquire{
				Lease: id[:], OneShot: &leasepb.NewLease{TtlMs: 1000},
				Locks: []*leasepb.LockRequest{{Namespace: "jobs", Lock: "x", Permits: 1}},
			}
			change(a, n)
			return &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: a}}
		}
	}
	name := func(n int64) string { return strings.Repeat("x", int(n)) }
	for _, test := range []struct {
		name        string
		first, last int64
		command     func(n int64) *leasepb.Command
	}{
		{"TTL", 1, maxDurationMillis, acquire(func(a *leasepb.Acquire, n int64) { a.OneShot.TtlMs = n })},
		{"lock-delay", 0, maxDurationMillis, acquire(func(a *leasepb.Acquire, n int64) { a.OneShot.LockDelayMs = n })},
		{"wait", 0, maxDurationMillis, acquire(func(a *leasepb.Acquire, n int64) { a.WaitMs = n })},
		{"lock name", 1, MaxLockNameBytes, acquire(func(a *leasepb.Acquire, n int64) { a.Locks[0].Lock = name(n) })},
		{"namespace", 1, MaxNamespaceBytes, acquire(func(a *leasepb.Acquire, n int64) {
			id := NewID(name(n), [12]byte{1})
			a.Lease, a.Locks[0].Namespace = id[:], name(n)
		})},
		{"permits", 1, 5, acquire(func(a *leasepb.Acquire, n int64) {
			a.Locks[0].Mode, a.Locks[0].Permits, a.Locks[0].Limit = modePermit, n, 5
		})},
		{"limit", 2, MaxPermitLimit, acquire(func(a *leasepb.Acquire, n int64) {
			a.Locks[0].Mode, a.Locks[0].Permits, a.Locks[0].Limit = modePermit, 2, n
		})},
		{"locks", 1, MaxLocksPerAcquire, acquire(func(a *leasepb.Acquire, n int64) {
			a.Locks = nil
			for i := range n {
				a.Locks = append(a.Locks, &leasepb.LockRequest{Namespace: "jobs", Lock: name(i + 1), Permits: 1})
			}
		})},
		{"lock-delay of an ended remote lease", 0, maxDurationMillis, func(n int64) *leasepb.Command {
			id := NewID("elsewhere", [12]byte{1})
			return &leasepb.Command{Op: &leasepb.Command_DropRemoteLease{DropRemoteLease: &leasepb.DropRemoteLease{Lease: id[:], Namespace: "jobs", LockDelayMs: n}}}
		}},
		{"permits of a lock that another group released", 0, MaxPermitLimit, func(n int64) *leasepb.Command {
			id := NewID("jobs", [12]byte{1})
			return &leasepb.Command{Op: &leasepb.Command_RemoteLeasesDropped{RemoteLeasesDropped: &leasepb.RemoteLeasesDropped{Acks: []*leasepb.RemoteLeaseDroppedAck{{
				Lease: id[:], Released: []*leasepb.Grant{{Lease: id[:], Namespace: "p", Lock: "x", Permits: n}},
			}}}}}
		}},
		{"range", 7, math.MaxInt64, func(n int64) *leasepb.Command {
			return &leasepb.Command{Op: &leasepb.Command_ClaimInitialRanges{ClaimInitialRanges: &leasepb.ClaimInitialRanges{Ranges: []*leasepb.HashRange{{First: 7, Last: uint64(n)}}}}}
		}},
	} {
		for n, want := range map[int64]leasepb.Code{
			test.first - 1: leasepb.Code_INVALID, test.first: leasepb.Code_OK, test.last: leasepb.Code_OK, test.last + 1: leasepb.Code_INVALID,
		} {
			if n < 0 && test.first > 0 {
				continue // int64 has no greater number
			}
			s := loaded(0, 0)
			if r := s.Apply(1, 1, test.command(n)).Result; r.Code != want {
				t.Errorf("%s of %d: %v", test.name, n, r)
			}
			if err := s.Check(); err != nil {
				t.Errorf("%s of %d: %v", test.name, n, err)
			}
		}
	}
}

func TestMalformedDirectAcquires(t *testing.T) {
	other := &leasepb.LockRequest{Namespace: "other", Lock: "y", Permits: 1}
	for name, change := range map[string]func(*leasepb.Acquire){
		"of a registered lease": func(a *leasepb.Acquire) { a.ForLockGroup = true },
		"over namespaces":       func(a *leasepb.Acquire) { a.Locks = append(a.Locks, other) },
	} {
		cmd := acquireCommand(numberedLease(0), "x", 0)
		cmd.GetAcquire().LockGroupDecision = 1
		change(cmd.GetAcquire())
		if r := loaded(1, 0).Apply(1, 1, cmd).Result; r.Code != leasepb.Code_INVALID || r.Detail != malformedForLockGroup {
			t.Errorf("%s: %v", name, r)
		}
	}
}
