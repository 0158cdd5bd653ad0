package lease

import (
	"fmt"
	"reflect"
	"slices"
	"testing"

	"lockd/lease/leasepb"
)

// The values of an acquire are copied field by field on their way to a holder, in other places for each kind of
// grant. A field that one of them forgets is silently zero. A new field of lockEntry belongs in fullAcquire and
// fullHolder, and in prepareFor if the acquire carries it.

const holderPathMillis = 1_800_000_000_000 // the time of all entries

const holderPathHoldMillis = 3_600_000

var holderPathLock = lockName{namespace: "jobs", lock: "x"}

// fullAcquire asks for holderPathLock with every value that a holder stores, and for the lock y in other namespaces.
func fullAcquire(id ID, others ...string) *leasepb.Acquire {
	a := &leasepb.Acquire{
		Lease: id[:], Owner: "ann", Metadata: []*leasepb.MetadataPair{{Key: "k", Value: "v"}},
		// The lease is long, to survive a restore.
		OneShot: &leasepb.NewLease{Owner: "lease", TtlMs: 2 * maxOrdinaryTTLMillis, HoldMs: holderPathHoldMillis},
		Attempt: &leasepb.Attempt{Boot: 1, Id: 7, SendCount: 3},
	}
	for _, namespace := range others {
		a.Locks = append(a.Locks, &leasepb.LockRequest{Namespace: namespace, Lock: "y", Permits: 1})
	}
	a.Locks = append(a.Locks, &leasepb.LockRequest{
		Namespace: holderPathLock.namespace, Lock: holderPathLock.lock,
		Mode: modePermit, Permits: 2, Limit: 3, Slots: true, Pool: []string{"a", "b", "c"},
	})
	return a
}

// fullHolder returns the holder that fullAcquire must yield.
func fullHolder(id ID, token uint64) lockEntry {
	return lockEntry{
		lease: id, lock: holderPathLock, mode: modePermit, permits: 2, permitLimit: 3,
		owner: "ann", metadata: []metadataPair{{key: "k", value: "v"}},
		token: token, grantedAtMillis: holderPathMillis,
		recipients: trackedAttempts{{attemptID: AttemptID{Boot: 1, Number: 7}, sendCount: 3}},
		slots:      &heldSlots{numbers: []int32{0, 1}, resources: []string{"a", "b"}},
	}
}

// prepareFor builds a Prepare from the transaction alone, as the coordinator in sharding/datagroup does.
func prepareFor(x *Transaction, lock *leasepb.LockRequest, waitMillis int64) *leasepb.Command {
	return &leasepb.Command{Op: &leasepb.Command_Prepare{Prepare: &leasepb.Prepare{
		Transaction: x.ID.Message(), LeaseStays: !x.OneShot, LeaseIsLong: x.LeaseIsLong, HoldMs: x.HoldMs,
		Acquire: &leasepb.Acquire{
			Lease: x.Lease[:], Locks: []*leasepb.LockRequest{lock}, WaitMs: waitMillis,
			Attempt: &leasepb.Attempt{Boot: 2, Id: 1},
			Owner:   x.Owner, OwnerOfLease: x.OwnerOfLease, NamesOwner: x.NamesOwner, Metadata: x.Metadata,
		},
	}}}
}

// holderPath is a way in which fullAcquire is granted. One group has the namespaces jobs and near, and another far.
type holderPath struct {
	name    string
	home    string   // of the lease
	others  []string // namespaces of further locks
	waits   bool     // behind another holder of holderPathLock
	isEarly bool     // the Prepares precede the transaction's record (R44)
}

var holderPaths = []holderPath{
	{name: "direct", home: "jobs"},
	{name: "from the queue", home: "jobs", waits: true},
	{name: "multi-lock in a group", home: "jobs", others: []string{"near"}},
	{name: "multi-lock that waits in a namespace", home: "jobs", others: []string{"jobs"}, waits: true},
	{name: "multi-lock that waits in a group", home: "near", others: []string{"near"}, waits: true},
	{name: "across groups, at home", home: "jobs", others: []string{"far"}},
	{name: "across groups, away from home", home: "far", others: []string{"far"}},
	{name: "across groups, from the queue", home: "far", others: []string{"far"}, waits: true},
	{name: "across groups, in an early round", home: "far", others: []string{"far"}, isEarly: true},
}

func TestHolderKeepsEveryFieldOnEveryPath(t *testing.T) {
	for field, value := range reflect.ValueOf(fullHolder(numberedLease(1), 1)).Fields() {
		if value.IsZero() && field.Name != "arrivalNumber" { // only a queue entry has that
			t.Fatalf("lockEntry.%s is zero in fullHolder: set it there and in fullAcquire", field.Name)
		}
	}
	for _, path := range holderPaths {
		for _, restarts := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/restarts=%v", path.name, restarts), func(t *testing.T) {
				c := &holderCluster{t: t, holderPath: path, restarts: restarts, id: NewID(path.home, [12]byte{1})}
				c.claimRanges()
				c.acquire()
				granted := c.groups[0]
				c.checkHolder("the grant", granted)
				c.checkHolder("a snapshot", mustDecode(t, granted.Snapshot()))
				c.checkHolder("a move", moveHome(t, mustDecode(t, granted.Snapshot())))
				c.checkHold("a move", moveHome(t, mustDecode(t, granted.Snapshot())))
				survivors, err := CombineSurvivors(c.groups, 0)
				if err != nil {
					t.Fatal(err)
				}
				c.checkHolder("a restore", survivors.State)
				c.checkHold("a restore", survivors.State)
				c.checkHolder("a restore of long leases", survivors.State.WithOnlyLongLeases())
			})
		}
	}
}

// holderCluster takes one acquire along its path.
type holderCluster struct {
	holderPath
	t        *testing.T
	restarts bool // from a snapshot after each entry, which covers queued requests, transactions and intents
	id       ID
	groups   []*State
	token    uint64 // of holderPathLock, as its event has reported it
}

func (c *holderCluster) claimRanges() {
	for _, ranges := range [][]*leasepb.HashRange{{around("jobs"), around("near")}, {around("far")}} {
		s, claim := New(), ownAll()
		claim.GetClaimInitialRanges().Ranges = ranges
		mustApply(c.t, s, claim)
		c.groups = append(c.groups, s)
	}
}

func (c *holderCluster) groupOf(namespace string) int {
	if namespace == "far" {
		return 1
	}
	return 0
}

func (c *holderCluster) apply(namespace string, cmd *leasepb.Command) *leasepb.Result {
	c.t.Helper()
	i := c.groupOf(namespace)
	cmd.Term, cmd.AtUnixMs = 1, holderPathMillis
	o := c.groups[i].Apply(1, 1, cmd)
	if o.Result.Code != leasepb.Code_OK && o.Result.Code != leasepb.Code_QUEUED {
		c.t.Fatalf("%v: %v", cmd, o.Result)
	}
	for _, e := range o.Events {
		if e.Type == leasepb.EventType_EVENT_ACQUIRED && e.Lease == c.id && e.Lock == holderPathLock.lock {
			c.token = e.Token
		}
	}
	if c.restarts {
		c.groups[i] = mustDecode(c.t, c.groups[i].Snapshot())
	}
	return o.Result
}

func (c *holderCluster) acquire() {
	a := fullAcquire(c.id, c.others...)
	if c.home == holderPathLock.namespace {
		slices.Reverse(a.Locks) // a one-shot lease has its home with the first lock
	}
	home := func() *State { return c.groups[c.groupOf(c.home)] }
	if c.waits {
		a.WaitMs = 5000
		other := fullAcquire(numberedLease(2))
		other.Attempt.Id++
		c.apply("jobs", &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: other}})
	}
	if c.isEarly {
		round, x := home().PlanEarlyRound(a, 5)
		round.Votes = []*leasepb.PreparedLock{c.vote(x, len(x.Locks)-1)}
		a.EarlyRound = round
	}
	c.apply(c.home, &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: a}})
	begun, isTransaction := home().transactions.Min()
	if !isTransaction {
		if c.waits {
			c.releaseOtherHolder()
		}
		return
	}
	if x := home().Transaction(begun.id()); !x.Committed {
		commit := &leasepb.Decide{Transaction: x.ID.Message(), Verdict: leasepb.Verdict_VERDICT_COMMIT}
		for i := range x.Locks {
			commit.Locks = append(commit.Locks, c.vote(x, i))
		}
		c.apply(c.home, &leasepb.Command{Op: &leasepb.Command_Decide{Decide: commit}})
	}
	if committed := home().transaction(begun.id()); committed != nil {
		for _, namespace := range committed.unacknowledged {
			finish := committed.finishCommand(namespace)
			c.apply(namespace, &leasepb.Command{Op: &leasepb.Command_Finish{Finish: finish}})
		}
	}
}

func (c *holderCluster) releaseOtherHolder() {
	release := releaseCommand(numberedLease(2), holderPathLock.lock)
	release.Ending = &leasepb.Ending{EndsHold: true}
	c.apply("jobs", release)
}

// vote reserves one lock of a transaction, unless the transaction's first entry has done so.
func (c *holderCluster) vote(x *Transaction, i int) *leasepb.PreparedLock {
	lock := x.Locks[i]
	if x.Tokens[i] != 0 {
		return &leasepb.PreparedLock{Namespace: lock.Namespace, Lock: lock.Lock, Token: x.Tokens[i]}
	}
	if c.waits && lock.Lock == holderPathLock.lock {
		c.apply(lock.Namespace, prepareFor(x, lock, 5000))
		c.releaseOtherHolder() // the Prepare below is then a repeat, which returns the vote
	}
	g := c.apply(lock.Namespace, prepareFor(x, lock, 0)).Grants[0]
	return &leasepb.PreparedLock{Namespace: g.Namespace, Lock: g.Lock, Token: g.Token, Slots: g.Slots}
}

// checkHold checks that the holder's minimum hold runs, and that its lease knows the length (R52).
func (c *holderCluster) checkHold(after string, s *State) {
	c.t.Helper()
	id := TimerID{Kind: TimerLockDelay, Namespace: holderPathLock.namespace, Lock: holderPathLock.lock, Number: c.token}
	timer, _ := s.Timer(id)
	shown := s.Lock(id.Namespace, id.Lock).Holders[0].HoldMs
	if timer.Duration != milliseconds(holderPathHoldMillis) || shown != holderPathHoldMillis {
		c.t.Fatalf("after %s, the hold runs for %v, and the holder shows %d ms", after, timer.Duration, shown)
	}
}

func (c *holderCluster) checkHolder(after string, s *State) {
	c.t.Helper()
	holder := s.lockEntry(c.id, holderPathLock)
	if holder == nil || holder.isWaiting() {
		c.t.Fatalf("after %s, the lease does not hold the lock", after)
	}
	wanted := reflect.ValueOf(fullHolder(c.id, c.token))
	for field, value := range reflect.ValueOf(*holder).Fields() {
		// Package fmt can read unexported fields, which reflect.DeepEqual could only compare all together.
		got, want := fmt.Sprintf("%+v", value), fmt.Sprintf("%+v", wanted.FieldByIndex(field.Index))
		if got != want {
			c.t.Fatalf("after %s, lockEntry.%s is %s, want %s", after, field.Name, got, want)
		}
	}
}
