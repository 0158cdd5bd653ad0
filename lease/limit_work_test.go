package lease

import (
	"encoding/binary"
	"fmt"
	"testing"

	"lockd/lease/leasepb"
)

// clients is a group with very many clients of the same kind. Its methods apply commands.
type clients struct {
	t     *testing.T
	state *State
	// worst is the greatest number of records that an entry has touched since worst was
	// set to 0.
	worst int
}

func newClients(t *testing.T) *clients {
	c := &clients{t: t, state: New()}
	c.apply(ownAll())
	return c
}

func (c *clients) apply(cmd *leasepb.Command) *leasepb.Result {
	r := c.state.Apply(1, 1, cmd).Result
	c.worst = max(c.worst, c.state.scratch.touchedRecords)
	return r
}

// finish applies ContinueUnfinished until there is no unfinished work, and returns the number of
// entries.
func (c *clients) finish() (entries int) {
	for ; c.state.HasUnfinishedWork(); entries++ {
		c.apply(proceedCommand())
	}
	if err := c.state.Check(); err != nil {
		c.t.Fatal(err)
	}
	return entries
}

func clientID(n int) ID {
	var random [12]byte
	binary.BigEndian.PutUint64(random[:], uint64(n))
	return NewID("jobs", random)
}

func (c *clients) acquire(n int, mode leasepb.Mode, wait int64, locks ...string) leasepb.Code {
	id := clientID(n)
	a := &leasepb.Acquire{Lease: id[:], OneShot: &leasepb.NewLease{TtlMs: 1000}, WaitMs: wait, Attempt: &leasepb.Attempt{Boot: 1, Id: uint64(n) + 1}}
	for i, name := range locks {
		r := &leasepb.LockRequest{Namespace: "jobs", Lock: name, Mode: mode, Permits: 1}
		if i > 0 {
			r.Mode = modeExclusive
		}
		a.Locks = append(a.Locks, r)
	}
	return c.apply(&leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: a}}).Code
}

func (c *clients) release(n int, lock string) {
	id := clientID(n)
	r := c.apply(&leasepb.Command{Op: &leasepb.Command_Release{Release: &leasepb.Release{
		Lease: id[:], Locks: []*leasepb.ReleaseRef{{Namespace: "jobs", Lock: lock}},
	}}})
	if r.Code != leasepb.Code_OK {
		c.t.Fatalf("release of %s by %d: %v", lock, n, r)
	}
}

// hold creates a lease that holds many locks.
func (c *clients) hold(n, locks int) ID {
	id := clientID(n)
	c.apply(createCommand(id))
	for i := range locks {
		if r := c.apply(acquireCommand(id, fmt.Sprintf("%d-%d", n, i), 0)); r.Code != leasepb.Code_OK {
			c.t.Fatal(r)
		}
	}
	return id
}

// TestEntriesAreBounded: no entry touches more records than its budget allows, also if it
// ends a lease with very many locks. Later entries do the remaining work.
func TestEntriesAreBounded(t *testing.T) {
	const many = 3 * defaultRecordBudget
	for name, happens := range map[string]func(*clients){
		"leases with many locks expire": func(c *clients) {
			e := new(leasepb.Expire)
			for n := range 4 {
				id := c.hold(n, many/4)
				e.Leases = append(e.Leases, id[:])
			}
			c.worst = 0
			c.apply(&leasepb.Command{Term: 1, Op: &leasepb.Command_Expire{Expire: e}})
			for _, id := range e.Leases {
				if r := c.apply(acquireCommand(IDFromBytes(id), "another", 0)); r.Code != leasepb.Code_LEASE_NOT_FOUND {
					c.t.Errorf("a lease that has expired gets %v", r)
				}
			}
		},
		"a lease with many locks is revoked": func(c *clients) {
			id := c.hold(1, many)
			c.worst = 0
			if r := c.apply(&leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: id[:]}}}); r.Code != leasepb.Code_RELEASE_PENDING {
				c.t.Errorf("the revocation is answered before all locks are released: %v", r.Code)
			}
		},
		"a remote lease with many queued requests expires": func(c *clients) {
			c.state = New()
			here := ownAll()
			here.GetClaimInitialRanges().Ranges = []*leasepb.HashRange{{First: HashNamespace("jobs"), Last: HashNamespace("jobs")}}
			c.apply(here)
			e := new(leasepb.Expire)
			for n := range 4 {
				id := c.hold(n, 0)
				e.Leases = append(e.Leases, id[:])
				for i := range maxPendingTransactions {
					cmd := acquireCommand(id, fmt.Sprint(i), 1000)
					cmd.GetAcquire().Locks[0].Namespace = "far"
					cmd.GetAcquire().Attempt.Id = uint64(n*maxPendingTransactions + i)
					if r := c.apply(cmd); r.Code != leasepb.Code_QUEUED {
						c.t.Fatal(r)
					}
				}
			}
			c.worst = 0
			c.apply(&leasepb.Command{Term: 1, Op: &leasepb.Command_Expire{Expire: e}})
		},
		"one entry can grant a lock to many requests": func(c *clients) {
			c.acquire(1, modeExclusive, 0, "l")
			for n := range many {
				c.acquire(2+n, modeShared, 1000, "l")
			}
			c.worst = 0
			c.release(1, "l")
			if c.acquire(1, modeExclusive, 0, "l") != leasepb.Code_LOCK_HELD {
				c.t.Error("a new request is granted before the ones that wait for ContinueUnfinished")
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newClients(t)
			happens(c)
			if entries := c.finish(); entries < 3 {
				t.Errorf("the test needs expiries that take several entries: %d entries", entries)
			}
			if c.worst > defaultRecordBudget+10 {
				t.Errorf("an entry has touched %d records", c.worst)
			}
		})
	}
}

// TestContinuedReleasesAreBounded: a release that exceeds its budget returns More, and repeats of the
// command complete it.
func TestContinuedReleasesAreBounded(t *testing.T) {
	const many = 3 * defaultRecordBudget
	for name, command := range map[string]func(*clients) *leasepb.Command{
		"a forced release": func(c *clients) *leasepb.Command {
			for n := range many {
				c.acquire(n, modeShared, 0, "l")
			}
			return &leasepb.Command{Op: &leasepb.Command_ForceRelease{ForceRelease: &leasepb.ForceRelease{Lock: lockName{"jobs", "l"}.lockRefMessage()}}}
		},
		"a release of all": func(c *clients) *leasepb.Command {
			id := c.hold(1, many)
			return &leasepb.Command{Op: &leasepb.Command_Release{Release: &leasepb.Release{Lease: id[:], Multi: true}}}
		},
		"a release of all with a key": func(c *clients) *leasepb.Command {
			id := c.hold(1, many)
			hash := hashText("key")
			return &leasepb.Command{Key: &leasepb.IdempotencyKey{Hash: hash[:], BodyHash: hash[:]}, Op: &leasepb.Command_Release{Release: &leasepb.Release{Lease: id[:], Multi: true}}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newClients(t)
			cmd := command(c)
			c.worst = 0
			released, entries := 0, 0
			for more := true; more; entries++ {
				r := c.apply(cmd)
				if r.Code != leasepb.Code_OK {
					t.Fatal(r)
				}
				released += len(r.Released)
				more = r.More
			}
			c.finish()
			if released != many || entries < 3 || c.worst > defaultRecordBudget+10 {
				t.Errorf("%d locks were released by %d entries, one of which touched %d records", released, entries, c.worst)
			}
			if cmd.Key == nil {
				return
			}
			if r := c.apply(cmd); r.Code != leasepb.Code_OK || len(r.Released) != many {
				t.Errorf("a repeat is answered %v, with %d locks", r.Code, len(r.Released))
			}
		})
	}
}

// TestReleaseTouchesFewRecordsUnderManyWaiters: a command of one client touches as few records with very many
// waiting clients as with a few.
func TestReleaseTouchesFewRecordsUnderManyWaiters(t *testing.T) {
	for _, many := range []int{10, 10_000} {
		c := newClients(t)
		c.acquire(1, modeExclusive, 0, "busy")
		for n := range many {
			if code := c.acquire(10+n, modeShared, 1000, "config", "busy"); code != leasepb.Code_QUEUED {
				t.Fatal(code)
			}
		}
		c.acquire(2, modeShared, 0, "config")
		c.release(2, "config") // grantFromQueue passes all shared entries once
		c.finish()
		c.worst = 0
		c.acquire(2, modeShared, 0, "config")
		c.release(2, "config")
		id := clientID(10 + many/2)
		c.apply(&leasepb.Command{Op: &leasepb.Command_Cancel{Cancel: &leasepb.Cancel{
			Lease: id[:], Lock: lockName{"jobs", "busy"}.lockRefMessage(), Reason: leasepb.CancelReason_CANCEL_CLIENT_GONE,
			Attempt: &leasepb.Attempt{Boot: 1, Id: uint64(10+many/2) + 1},
		}}})
		if c.state.liveLease(id) != nil {
			t.Fatal("the wait goes on")
		}
		if c.worst > 12 {
			t.Errorf("with %d waiters, an entry of one client touched %d records", many, c.worst)
		}
		c.finish()
	}
}

func TestEachIntentCountsAsOneRecord(t *testing.T) {
	for locks, want := range map[string]int{"far/x": 1, "far/x,far/y,far/z": 3} {
		s := newScript(t)
		s.commands("own far\nprepare 1 " + locks + " a")
		if got := s.state.scratch.touchedRecords; got != want {
			t.Errorf("a Prepare of %s has touched %d records, want %d", locks, got, want)
		}
	}
}

func TestEachUpdatedHolderCountsAsOneRecord(t *testing.T) {
	s := runLines(t, "create a", "acquire jobs/x,jobs/y a meta=1", "acquire jobs/x,jobs/y a meta=2")
	if got := s.state.scratch.touchedRecords; got != 2 {
		t.Errorf("an update of two holders has touched %d records, want 2", got)
	}
}

// The budget of an entry can end between a holder of an ended lease and the request that depends on it.
func TestEndedLeaseRefusesADependentRequestWithItsHolder(t *testing.T) {
	s := runLines(t, "create a", "acquire jobs/z other oneshot", "acquire jobs/x a",
		"acquire jobs/x,jobs/z a wait=1m attempt=1/1", "budget 2")
	o := s.applied(s.index+1, s.build(parseCall(t, "end a")))
	if len(o.AttemptResults) != 1 || o.AttemptResults[0].Result().Code != leasepb.Code_LEASE_NOT_FOUND {
		t.Errorf("the waiting attempt gets %v, want LEASE_NOT_FOUND", o.AttemptResults)
	}
}
