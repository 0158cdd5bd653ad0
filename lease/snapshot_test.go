package lease

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"lockd/lease/leasepb"
)

// furnished returns a state with records of all kinds.
func furnished(t *testing.T) *State { return furnish(t).state }

func furnish(t *testing.T) *script {
	s := newScript(t)
	for _, line := range []string{
		"own jobs,other,leaving",
		"create a ttl=10s delay=5s owner=ann",
		"create b",
		"create c ns=other",
		"acquire jobs/x a key=k1",
		"acquire jobs/x b wait=5s attempt=1/1 owner=bob",
		"acquire jobs/x b wait=6s attempt=2/1 try=3 key=k4",
		"acquire jobs/s:shared a",
		"acquire jobs/s:shared b",
		"acquire other/p:permit:2/5 b",
		"acquire jobs/z e oneshot",
		"acquire jobs/y,jobs/x,jobs/q:permit:1/5 d oneshot wait=7s attempt=1/2 key=k2",
		"acquire jobs/z,other/t h oneshot attempt=1/9 key=k9 wait=8s", // begins a transaction
		"release-all jobs/z,jobs/w e key=k3",
		"create f delay=3s",
		"acquire jobs/closed f",
		"expire f",
		// Remote leases with intents, a holder and queued Prepares. One of the Prepares
		// depends on a held lock.
		"prepare 7 other/g1,other/g2:permit:1/3 u ns=far owner=una",
		"prepare 8 other/g3 v ns=far",
		"finish commit 8 other v locks=other/g3:%d decision=9",
		"prepare 10 other/g1 w ns=far wait=5s attempt=9/1",
		"prepare 11 other/g1,other/g3 v wait=5s attempt=9/2",
		// A pending transaction with an intent on a held lock, a committed one, and an
		// ended lease with a pending idempotency key.
		"create k",
		"acquire jobs/own k",
		"acquire jobs/own,far/t k attempt=1/10 key=k10",
		"create m",
		"acquire jobs/m,far/m,near/m m attempt=1/11",
		"decide commit %[2]d m locks=jobs/m:%[1]d,far/m:4,near/m:5",
		"create n",
		"acquire far/n,near/n n attempt=1/12",
		"decide commit %[2]d n locks=far/n:4,near/n:5",
		"end n key=k12",
		"dropped near n locks=near/n:5",
		// Minimum holds: beside a holder, after one, of a waiter and of a remote lease.
		"acquire jobs/h:permit:1/2 h1 oneshot hold=1h",
		"acquire jobs/h:permit:1/2 h2 oneshot hold=2h",
		"release jobs/h h1",
		"acquire jobs/h:permit:1/2 h3 oneshot hold=3h wait=5s attempt=1/13",
		"prepare 14 other/h h4 ns=far hold=4h",
		// A frozen range with remote leases on both sides, an activated range, and a
		// partly imported one.
		"create r ns=leaving",
		"acquire leaving/x,leaving/p:permit:1/2,jobs/r r key=k20",
		"acquire leaving/x q oneshot ns=leaving wait=5s attempt=1/20 key=k21",
		"acquire leaving/k k",
		"acquire far/q r wait=5s attempt=1/21",
		"prepare 12 leaving/g w",
		"freeze 100 leaving",
		"group z",
		"own coming",
		"create c1 ns=coming",
		"acquire coming/x c1 key=k22",
		"acquire coming/x c2 oneshot ns=coming wait=5s attempt=1/22",
		"prepare 13 coming/y a",
		"force coming/y", // a barrier, which only format 6 allows
		"freeze 101 coming",
		"export 101",
		"group a",
		"import 101 coming part=1/2",
		"import 101 coming part=2/2",
		"import 102 late of=101 part=1/2",
		"thaw 99 far",
		"discard 98 near",
	} {
		if strings.Contains(line, "%") {
			var last uint64
			s.state.Transactions(func(t TransactionID) bool {
				last = max(last, t.Number)
				return true
			})
			line = fmt.Sprintf(line, s.state.Counter(), last)
			line, _, _ = strings.Cut(line, "%!") // arguments that the line does not use
		}
		s.command(line)
	}
	return s
}

func TestSnapshotRoundTrip(t *testing.T) {
	s := furnished(t)
	data := encode(t, s.Snapshot())
	for name, r := range map[string]io.Reader{
		"at once":      bytes.NewReader(data),
		"byte by byte": iotest.OneByteReader(bytes.NewReader(data)),
	} {
		restored, err := DecodeSnapshot(r)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if !bytes.Equal(encode(t, restored.Snapshot()), data) {
			t.Errorf("%s: another state", name)
		}
		if restored.Stats() != s.Stats() || restored.Counter() != s.Counter() {
			t.Errorf("%s: %+v, want %+v", name, restored.Stats(), s.Stats())
		}
	}
}

// TestDecodeDamage: DecodeSnapshot refuses a snapshot with any changed or missing byte.
func TestDecodeDamage(t *testing.T) {
	data := encode(t, furnished(t).Snapshot())
	for n := len(data) - 1; n >= 0; n -= damageStride {
		if _, err := DecodeSnapshot(bytes.NewReader(data[:n])); !errors.Is(err, ErrCorrupt) || !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Fatalf("the first %d bytes: %v", n, err)
		}
		damaged := bytes.Clone(data)
		damaged[n] ^= 0x10
		if _, err := DecodeSnapshot(bytes.NewReader(damaged)); err == nil {
			t.Fatalf("byte %d changed, and not noticed", n)
		}
	}
	broken := errors.New("broken disk")
	if _, err := DecodeSnapshot(iotest.ErrReader(broken)); !errors.Is(err, broken) {
		t.Error(err)
	}
}

// TestDecodeContradiction: DecodeSnapshot refuses records that contradict each other,
// even if the checksum is right.
func TestDecodeContradiction(t *testing.T) {
	fresh := func() *State { return furnished(t) }
	for name, spoil := range map[string]func(*State){
		"two exclusive holders": func(s *State) {
			l := s.lockRecord(lockName{"jobs", "x"})
			second := *l.holders.firstEntry()
			second.lease, second.token = l.queue.firstEntry().lease, l.lastToken
			l.holders.appendEntry(&second)
		},
		"a token above the counter": func(s *State) { s.lockRecord(lockName{"jobs", "x"}).lastToken = s.counter + 1 },
		"tokens out of order": func(s *State) {
			l := s.lockRecord(lockName{"jobs", "s"})
			h := l.holders.entrySlice
			h[0], h[1] = h[1], h[0]
		},
		"a free lock":             func(s *State) { s.mutableLock(lockName{"jobs", "free"}) },
		"a lock of another group": func(s *State) { s.activeRanges = hashRanges{{1, 2}} },
		"a one-shot lease without locks": func(s *State) {
			s.liveLease(s.lockRecord(lockName{"jobs", "x"}).holders.firstEntry().lease).isOneShot = true
			s.locks.Clear()
		},
		"an arrival number without a next one": func(s *State) {
			r, _ := s.queuedRequests.Max()
			r.arrivalNumber = math.MaxUint64
		},
		"a waiter left behind": func(s *State) { s.lockRecord(lockName{"jobs", "x"}).holders = entryList{} },
		"a lease without TTL": func(s *State) {
			s.liveLease(s.lockRecord(lockName{"jobs", "x"}).holders.firstEntry().lease).ttlMillis = 0
		},
		"a key without request": func(s *State) {
			s.keyRecords.Set(&keyRecord{hash: hashText("lost"), replayRule: replayWhileHeld, state: keyWaiting})
		},
		"an intent without a transaction":                     func(s *State) { s.transactions.Delete(pendingWithIntent(s)) },
		"an intent above the counter":                         func(s *State) { intentOf(s, "other", "g1").token = s.counter + 1 },
		"an intent with another token than the holder":        func(s *State) { intentOf(s, "jobs", "own").token++ },
		"an intent beside a holder":                           func(s *State) { holds(s, "other", "g1") },
		"a remote lease without locks":                        func(s *State) { s.leases.Set(&lease{id: NewID("far", [12]byte{9}), isRemote: true, ttlStarted: true}) },
		"a remote lease in its home group":                    func(s *State) { s.leases.Set(&lease{id: NewID("jobs", [12]byte{9}), isRemote: true, ttlStarted: true}) },
		"a committed transaction without remote participants": func(s *State) { committedOf(s).unacknowledged = nil },
		"a committed transaction that is finished everywhere": func(s *State) { committedOf(s).unacknowledged = []string{"jobs"} },
		"a committed transaction without a token":             func(s *State) { committedOf(s).tokens = committedOf(s).tokens[1:] },
		"an ended lease with a live record": func(s *State) {
			s.endedLeases.Set(&endedLease{id: s.lockRecord(lockName{"jobs", "x"}).holders.firstEntry().lease, unacknowledged: listOf("far")})
		},
		"an ended lease without namespaces to wait for":  func(s *State) { endedLeaseOf(s).unacknowledged = listOf() },
		"an ended lease without its key":                 func(s *State) { endedLeaseOf(s).keyHash = nil },
		"an active namespace on the list of remote ones": func(s *State) { s.liveLease(committedOf(s).lease).remoteNamespaces = listOf("jobs") },
		"a frozen range that is active":                  func(s *State) { s.frozenRanges[0].state.activeRanges = s.activeRanges },
		"a staged range with an inconsistent state":      func(s *State) { s.stagedRanges[0].exportedRange.state.leases.Clear() },
		"a frozen range with an initialized state":       func(s *State) { s.frozenRanges[0].state.isInitialized = true },
		"an open move that has ended": func(s *State) {
			s.endedMoves = s.endedMoves.withEndedMove(rangeMove{100, s.frozenRanges[0].state.activeRanges}, stepThaw)
		},
		"a history of another group": func(s *State) {
			other := newScript(t)
			other.runJob("elsewhere/x", 1)
			s.copyHistories(other.state)
		},
		"a staged range without chunks": func(s *State) { s.stagedRanges[1].chunks = nil },
		"permits over the limit": func(s *State) {
			l := s.lockRecord(lockName{"other", "p"})
			p := *l.holders.firstEntry()
			p.permits = 6
			l.holders.entrySlice[0] = &p
		},
	} {
		s := fresh()
		spoil(s)
		if _, err := DecodeSnapshot(bytes.NewReader(encode(t, s.Snapshot()))); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%s: %v", name, err)
		}
		if name != "a token above the counter" && s.Check() == nil {
			t.Errorf("%s: Check does not notice", name)
		}
	}
}

// keyOf returns a key that is stored in the namespace jobs.
func changeKey(s *State, name string, change func(*keyRecord)) {
	k := s.keyRecord(HashNamespace("jobs"), hashText(name))
	change(k)
	s.keyRecords.Set(k)
}

func intentOf(s *State, namespace, name string) *intent {
	return s.lockRecord(lockName{namespace, name}).intent
}

func pendingWithIntent(s *State) *transaction {
	return s.transaction(intentOf(s, "jobs", "own").transactionID)
}

func committedOf(s *State) (found *transaction) {
	s.transactions.Scan(func(t *transaction) bool {
		if !t.isPending() {
			found = t
		}
		return found == nil
	})
	return found
}

func endedLeaseOf(s *State) *endedLease {
	e, _ := s.endedLeases.Min()
	return e
}

// holds makes the holder of other/g3 the holder of another lock too.
func holds(s *State, namespace, name string) {
	p := *s.lockRecord(lockName{"other", "g3"}).holders.firstEntry()
	l := s.lockRecord(lockName{namespace, name})
	p.lock = l.name
	l.holders.appendEntry(&p)
}

// TestCheckSeesWrongCounts: Check notices derived data that does not agree with its
// source.
func TestCheckSeesWrongCounts(t *testing.T) {
	lockOf := func(s *State, namespace, name string) *lockRecord { return s.lockRecord(lockName{namespace, name}) }
	holderOf := func(s *State) *lease { return s.liveLease(lockOf(s, "jobs", "x").holders.firstEntry().lease) }
	requestOf := func(s *State) *queuedRequest {
		return s.queuedRequest(lockOf(s, "jobs", "x").queue.firstEntry().arrivalNumber)
	}
	for name, spoil := range map[string]func(*State){
		"permits used":                  func(s *State) { lockOf(s, "other", "p").usedPermits++ },
		"entries with permits":          func(s *State) { lockOf(s, "other", "p").permitEntryCount++ },
		"a permit lock without a limit": func(s *State) { lockOf(s, "other", "p").permitLimit = 0 },
		"a limit without permits":       func(s *State) { lockOf(s, "jobs", "x").permitLimit = 1 },
		"lost locks":                    func(s *State) { s.derived.lostLockCount++ },
		"leases of a maker":             func(s *State) { s.derived.leasesByMaker.add("ci", 1) },
		"holders of a lease":            func(s *State) { holderOf(s).uses.held++ },
		"queue entries of a lease":      func(s *State) { holderOf(s).uses.queued++ },
		"held locks":                    func(s *State) { s.derived.heldLockCount++ },
		"waiters":                       func(s *State) { s.derived.waiterCount++ },
		"locks of a namespace":          func(s *State) { s.namespaceUsage("jobs").lockCount++ },
		"leases of a namespace":         func(s *State) { s.namespaceUsage("jobs").leaseCount++ },
		"hash of a namespace":           func(s *State) { s.namespaceUsage("jobs").hash++ },
		"an empty namespace":            func(s *State) { s.mutableNamespace("nothing") },
		"an additional entry":           func(s *State) { s.derived.lockEntries.Set(&lockEntry{lock: lockName{"a", "b"}}) },
		"an additional lock-delay":      func(s *State) { s.derived.lockDelays.Set(&lockDelay{index: 1}) },
		"a missing lock-delay":          func(s *State) { s.derived.lockDelays.Clear() },
		"a lock that was not rechecked": func(s *State) { lockOf(s, "jobs", "x").recheckScheduled = true },
		"an entry of another lock":      func(s *State) { lockOf(s, "jobs", "x").holders.firstEntry().lock.lock = "w" },
		"a lease without a running TTL": func(s *State) {
			holderOf(s).ttlStarted = false
		},
		"a TTL of 0":                          func(s *State) { holderOf(s).ttlMillis = 0 },
		"an endless TTL":                      func(s *State) { holderOf(s).ttlMillis = maxDurationMillis + 1 },
		"a negative lock-delay":               func(s *State) { holderOf(s).lockDelayMillis = -1 },
		"an endless lock-delay":               func(s *State) { holderOf(s).lockDelayMillis = maxDurationMillis + 1 },
		"a lock-delay above the counter":      func(s *State) { lockOf(s, "jobs", "closed").lockDelays[0].index = s.counter + 1 },
		"a hold without a holder":             func(s *State) { lockOf(s, "jobs", "closed").lockDelays[0].hasHolder = true },
		"a negative duration of a lock-delay": func(s *State) { lockOf(s, "jobs", "closed").lockDelays[0].delayMillis = -1 },
		"an endless duration of a lock-delay": func(s *State) { lockOf(s, "jobs", "closed").lockDelays[0].delayMillis = maxDurationMillis + 1 },
		"an attempt without a wait":           func(s *State) { requestOf(s).attempts[1].waitMillis = 0 },
		"an endless wait":                     func(s *State) { requestOf(s).attempts[0].waitMillis = maxDurationMillis + 1 },
		"an attempt twice":                    func(s *State) { requestOf(s).attempts[0].attemptID = requestOf(s).attempts[1].attemptID },
		"an attempt without its key":          func(s *State) { requestOf(s).attempts[1].keyHash = nil },
		"a request for a lock without an entry": func(s *State) {
			r := requestOf(s)
			r.requestedLocks = append(r.requestedLocks, requestedLock{lock: lockName{"jobs", "unknown"}})
		},
		"no attempts": func(s *State) { requestOf(s).attempts = nil },
		"too many attempts": func(s *State) {
			for n := range uint64(maxAttemptsPerRequest) {
				requestOf(s).attempts = append(requestOf(s).attempts, trackedAttempt{attemptID: AttemptID{Boot: 9, Number: n}, waitMillis: 1})
			}
		},
		"a request above the last arrival number": func(s *State) { s.lastArrivalNumber = 0 },
		"a lease without its home":                func(s *State) { holderOf(s).homeNamespace = "other" },
		"ranges out of order":                     func(s *State) { s.activeRanges = hashRanges{s.activeRanges[0], s.activeRanges[0]} },
		"a reversed range":                        func(s *State) { s.activeRanges = append(hashRanges{{2, 1}}, HashRange{3, s.activeRanges[0].Last}) },
		"a key with an unknown replay rule":       func(s *State) { changeKey(s, "k3", func(k *keyRecord) { k.replayRule = 9 }) },
		"a key of another group":                  func(s *State) { s.activeRanges = hashRanges{{1, 2}} },
		"a key without an index":                  func(s *State) { changeKey(s, "k1", func(k *keyRecord) { k.index = 0 }) },
		"a key above the counter":                 func(s *State) { changeKey(s, "k1", func(k *keyRecord) { k.index = s.counter + 1 }) },
		"a key that granted nothing":              func(s *State) { changeKey(s, "k1", func(k *keyRecord) { k.lockEntries = nil }) },
		"a pending key with a result": func(s *State) {
			changeKey(s, "k2", func(k *keyRecord) { k.index = 1 })
		},
		"a pending key without a request":                 func(s *State) { changeKey(s, "k1", func(k *keyRecord) { k.state = keyWaiting }) },
		"intents of a lease":                              func(s *State) { s.liveLease(intentOf(s, "other", "g1").lease).uses.intents++ },
		"count of remote leases":                          func(s *State) { s.derived.remoteLeaseCount++ },
		"an additional intent":                            func(s *State) { s.derived.intents.Set(&intent{lockEntry: lockEntry{lock: lockName{"a", "b"}}}) },
		"a missing intent":                                func(s *State) { s.derived.intents.Delete(intentOf(s, "other", "g1")) },
		"an intent without a token":                       func(s *State) { intentOf(s, "other", "g1").token = 0 },
		"an intent above the counter":                     func(s *State) { intentOf(s, "other", "g1").token = s.counter + 1 },
		"an intent below the last token":                  func(s *State) { lockOf(s, "other", "g1").lastToken = s.counter },
		"an intent of another lock":                       func(s *State) { intentOf(s, "other", "g1").lock.lock = "g4" },
		"an intent with another token than the holder":    func(s *State) { intentOf(s, "jobs", "own").token++ },
		"an intent on a held lock that is marked as free": func(s *State) { intentOf(s, "jobs", "own").alreadyHeld = false },
		"an intent on a free lock that is marked as held": func(s *State) { intentOf(s, "other", "g1").alreadyHeld = true },
		"an intent in another mode than the holder":       func(s *State) { intentOf(s, "jobs", "own").mode = modeShared },
		"an intent beside a holder":                       func(s *State) { holds(s, "other", "g1") },
		"permits of an intent":                            func(s *State) { lockOf(s, "other", "g2").permitEntryCount-- },
		"an intent without a transaction":                 func(s *State) { s.transactions.Delete(pendingWithIntent(s)) },
		"an intent on another's lock":                     func(s *State) { pendingWithIntent(s).requestedLocks[0].lock.lock = "y" },
		"waits of jobs":                                   func(s *State) { s.derived.jobWaits.Set(jobWait{}) },
		"dependencies on held locks":                      func(s *State) { s.derived.holdDependencies.Clear() },
		"a remote lease without locks": func(s *State) {
			s.leases.Set(&lease{id: NewID("far", [12]byte{9}), isRemote: true, ttlStarted: true})
			s.derived.remoteLeaseCount++
		},
		"a remote lease in its home group": func(s *State) { holderOf(s).isRemote = true },
		"a remote lease that is one-shot": func(s *State) {
			s.liveLease(intentOf(s, "other", "g1").lease).isOneShot = true
		},
		"a remote lease with a pending transaction": func(s *State) {
			s.liveLease(intentOf(s, "other", "g1").lease).pendingTransactions = []uint64{committedOf(s).number}
		},
		"a remote lease in a namespace without locks": func(s *State) {
			s.liveLease(lockOf(s, "other", "g3").holders.firstEntry().lease).remoteNamespaces = listOf("far")
		},
		"an active namespace on the list of remote ones": func(s *State) { s.liveLease(committedOf(s).lease).remoteNamespaces = listOf("jobs") },
		"a pending transaction without a record":         func(s *State) { holderOf(s).pendingTransactions = []uint64{1} },
		"a pending transaction that was committed": func(s *State) {
			l := s.liveLease(committedOf(s).lease)
			l.pendingTransactions = []uint64{committedOf(s).number}
		},
		"a transaction that its lease does not list":                 func(s *State) { s.liveLease(pendingWithIntent(s).lease).pendingTransactions = nil },
		"a transaction above the counter":                            func(s *State) { committedOf(s).number = s.counter + 1 },
		"a transaction of another home group":                        func(s *State) { committedOf(s).lease = NewID("far", [12]byte{9}) },
		"a transaction without locks":                                func(s *State) { committedOf(s).requestedLocks, committedOf(s).tokens = nil, []uint64{} },
		"a committed transaction without remote participants":        func(s *State) { committedOf(s).unacknowledged = nil },
		"a committed transaction that is finished everywhere":        func(s *State) { committedOf(s).unacknowledged = []string{"jobs"} },
		"a committed transaction that waits for an active namespace": func(s *State) { committedOf(s).unacknowledged = []string{"nowhere"} },
		"a committed transaction without a token":                    func(s *State) { committedOf(s).tokens = committedOf(s).tokens[1:] },
		"a committed transaction with attempts": func(s *State) {
			committedOf(s).attempts = trackedAttempts{{attemptID: AttemptID{Boot: 9}}}
		},
		"a pending transaction without attempts":                 func(s *State) { pendingWithIntent(s).attempts = nil },
		"a pending transaction with acknowledgments to wait for": func(s *State) { pendingWithIntent(s).unacknowledged = []string{"far"} },
		"a pending transaction without its key":                  func(s *State) { pendingWithIntent(s).attempts[0].keyHash = nil },
		"a pending transaction with an endless wait":             func(s *State) { pendingWithIntent(s).attempts[0].waitMillis = maxDurationMillis + 1 },
		"a pending transaction with a negative wait":             func(s *State) { pendingWithIntent(s).attempts[0].waitMillis = -1 },
		"a pending transaction with an attempt twice": func(s *State) {
			p := pendingWithIntent(s)
			p.attempts = append(p.attempts, trackedAttempt{attemptID: p.attempts[0].attemptID})
		},
		"a pending transaction with too many attempts": func(s *State) {
			for n := range uint64(maxAttemptsPerRequest) {
				p := pendingWithIntent(s)
				p.attempts = append(p.attempts, trackedAttempt{attemptID: AttemptID{Boot: 9, Number: n}})
			}
		},
		"an ended lease with a live record":                 func(s *State) { endedLeaseOf(s).id = lockOf(s, "jobs", "x").holders.firstEntry().lease },
		"an ended lease of another home group":              func(s *State) { endedLeaseOf(s).id = NewID("far", [12]byte{9}) },
		"an ended lease without namespaces to wait for":     func(s *State) { endedLeaseOf(s).unacknowledged = listOf() },
		"an ended lease that waits for an active namespace": func(s *State) { endedLeaseOf(s).unacknowledged = listOf("jobs") },
		"an ended lease without its key":                    func(s *State) { endedLeaseOf(s).keyHash = nil },
		"an ended lease with another key":                   func(s *State) { h := hashText("k10"); endedLeaseOf(s).keyHash = &h },
		"a queued request of a transaction that does not exist": func(s *State) {
			requestOf(s).transactionID = TransactionID{HomeHash: HashNamespace("jobs"), Number: 1}
		},
		"a queued request of a remote lease without a transaction": func(s *State) {
			s.queuedRequests.Scan(func(r *queuedRequest) bool {
				found := r.transactionID != (TransactionID{}) && !slices.ContainsFunc(r.requestedLocks, func(w requestedLock) bool { return !w.needsGrant })
				if found {
					r.transactionID = TransactionID{}
				}
				return !found
			})
		},
		"unsorted ended moves":                                  func(s *State) { s.endedMoves[0], s.endedMoves[1] = s.endedMoves[1], s.endedMoves[0] },
		"an ended move without a number":                        func(s *State) { s.endedMoves[0].number = 0 },
		"an ended move without its last step":                   func(s *State) { s.endedMoves[0].finalStep = 0 },
		"an ended move with a reversed range":                   func(s *State) { s.endedMoves[0].First = s.endedMoves[0].Last + 1 },
		"frozen twice":                                          func(s *State) { s.frozenRanges = append(s.frozenRanges, s.frozenRanges[0]) },
		"frozen by a move without a number":                     func(s *State) { s.frozenRanges[0].moveNumber = 0 },
		"a frozen range above the counter":                      func(s *State) { s.frozenRanges[0].state.counter = s.counter + 1 },
		"a frozen range that miscounts its waiters":             func(s *State) { s.frozenRanges[0].state.derived.waiterCount++ },
		"a frozen range without hashes":                         func(s *State) { s.frozenRanges[0].state.activeRanges = nil },
		"staged and active":                                     func(s *State) { s.stagedRanges[1].ranges = s.activeRanges },
		"staged twice":                                          func(s *State) { s.stagedRanges[1].ranges = s.stagedRanges[0].ranges },
		"staged out of order":                                   func(s *State) { s.stagedRanges[0], s.stagedRanges[1] = s.stagedRanges[1], s.stagedRanges[0] },
		"staged before the first ranges":                        func(s *State) { s.isInitialized = false },
		"staged by a move that has ended":                       func(s *State) { s.endedMoves = s.endedMoves.withEndedMove(s.stagedRanges[1].rangeMove, stepDiscard) },
		"a missing chunk":                                       func(s *State) { s.stagedRanges[1].chunkCount++ },
		"a staged range of other hashes":                        func(s *State) { s.stagedRanges[0].ranges = hashRanges{{7, 7}} },
		"a staged range that is not marked as complete":         func(s *State) { s.stagedRanges[0].isComplete = false },
		"complete, and in chunks":                               func(s *State) { s.stagedRanges[1].isComplete = true },
		"an additional entry of the index of remote namespaces": func(s *State) { s.derived.remoteNamespaces.Set(remoteNamespaceKey{namespace: "far"}) },
		"a missing entry of the index of remote namespaces": func(s *State) {
			o, _ := s.derived.remoteNamespaces.Min()
			s.derived.remoteNamespaces.Delete(o)
		},
		"a queued request that can be granted": func(s *State) {
			p := lockOf(s, "jobs", "x").holders.firstEntry()
			s.removeHolder(s.mustMutableLease(p.lease), p, endCause{eventType: leasepb.EventType_EVENT_RELEASED})
			for _, l := range s.scratch.locksToRecheck {
				l.recheckScheduled = false
			}
		},
	} {
		s := furnished(t)
		if err := s.Check(); err != nil {
			t.Fatal(err)
		}
		spoil(s)
		if s.Check() == nil {
			t.Errorf("%s: nothing is noticed", name)
		}
	}
}

func TestEncodeError(t *testing.T) {
	full := errors.New("disk full")
	if err := loaded(500, 10).Snapshot().Encode(failAfter{1000, full}); !errors.Is(err, full) {
		t.Error(err)
	}
}

// Encode neither holds the whole snapshot in memory, nor writes each record by itself.
func TestEncodeWritesInPieces(t *testing.T) {
	var sizes writeSizes
	if err := loaded(500, 10).Snapshot().Encode(&sizes); err != nil {
		t.Fatal(err)
	}
	isOdd := func(size int) bool { return size < writtenBytes || size > writtenBytes+1000 }
	if len(sizes) < 3 || slices.ContainsFunc(sizes[:len(sizes)-2], isOdd) {
		t.Errorf("%d writes of %d to %d bytes", len(sizes), slices.Min(sizes), slices.Max(sizes))
	}
}

// writeSizes is a writer that records the size of each write.
type writeSizes []int

func (w *writeSizes) Write(b []byte) (int, error) {
	*w = append(*w, len(b))
	return len(b), nil
}

// failAfter is a writer that takes at most n bytes at a time, and returns err.
type failAfter struct {
	n   int
	err error
}

func (w failAfter) Write(b []byte) (int, error) { return min(len(b), w.n), w.err }

// TestExportedRangeWhileApplying encodes an exported range on another goroutine while the
// range is thawed and changed. Only the race detector can find a fault here.
func TestExportedRangeWhileApplying(t *testing.T) {
	s := loaded(200, 5)
	s.Apply(1, 1, acquireCommand(numberedLease(1), "lock-0000000", 5000))
	jobs := HashNamespace("jobs")
	m := &leasepb.Move{Number: 1, Ranges: []*leasepb.HashRange{{First: jobs, Last: jobs}}}
	s.Apply(1, 1, &leasepb.Command{Op: &leasepb.Command_Freeze{Freeze: &leasepb.Freeze{Move: m}}})
	restored, err := DecodeSnapshot(bytes.NewReader(encode(t, s.Snapshot())))
	if err != nil {
		t.Fatal(err)
	}
	thawWhileEncoding(t, s, m)
	thawWhileEncoding(t, restored, m)
}

func thawWhileEncoding(t *testing.T, s *State, m *leasepb.Move) {
	p := s.FrozenRange(m.Number)
	encoded := func() []byte {
		var b bytes.Buffer
		if err := p.Encode(&b); err != nil {
			t.Error(err)
		}
		return b.Bytes()
	}
	want := encoded()
	done := make(chan []byte)
	go func() { done <- encoded() }()
	s.Apply(1, 1, &leasepb.Command{Op: &leasepb.Command_Thaw{Thaw: &leasepb.Thaw{Move: m}}})
	for i := range 200 {
		id := numberedLease(i)
		s.Apply(1, 1, releaseCommand(id, fmt.Sprintf("lock-%07d", i)))
		s.Apply(1, 1, acquireCommand(id, "hot", 5000))
		if i%2 == 0 {
			s.Apply(1, 1, &leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: id[:]}}})
		}
	}
	if !bytes.Equal(<-done, want) || !bytes.Equal(encoded(), want) {
		t.Error("the exported range has changed")
	}
	must(t, s)
}

// TestSnapshotWhileApplying encodes a snapshot on another goroutine while the state
// changes, and once more afterwards.
func TestSnapshotWhileApplying(t *testing.T) {
	s := loaded(200, 5)
	want := encode(t, s.Snapshot())
	snapshot := s.Snapshot()
	type encoded struct {
		data []byte
		err  error
	}
	done := make(chan encoded)
	go func() {
		var b bytes.Buffer
		err := snapshot.Encode(&b)
		done <- encoded{b.Bytes(), err}
	}()
	for i := range 200 {
		id := numberedLease(i)
		s.Apply(1, 1, releaseCommand(id, fmt.Sprintf("lock-%07d", i)))
		s.Apply(1, 1, acquireCommand(id, "hot", 5000))
		if i%2 == 0 {
			s.Apply(1, 1, &leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: id[:]}}})
		}
		s.Lock("jobs", "hot")
		s.Lease(id)
	}
	got := <-done
	if got.err != nil || !bytes.Equal(got.data, want) {
		t.Errorf("the snapshot is not of the moment at which it was taken: %v", got.err)
	}
	if !bytes.Equal(encode(t, snapshot), want) { // the goroutine may have ended before the first change
		t.Error("the snapshot has changed with the state")
	}
	if err := s.Check(); err != nil {
		t.Error(err)
	}
}

func TestNinthFlagIsRefused(t *testing.T) {
	defer func() {
		if recover() == nil {
			t.Error("the codec has accepted a flag that it cannot store")
		}
	}()
	new(snapshotCodec).codeFlags(slices.Repeat([]*bool{new(true)}, 9)...)
}

// After a failover, the coordinator continues with the age and the patience of the stored round.
func TestSnapshotKeepsTheRoundOfATransaction(t *testing.T) {
	s := newScript(t)
	s.command("own jobs")
	s.command("acquire jobs/x,far/y a oneshot wait=9s attempt=1/1")
	want := Round{Kind: leasepb.RoundKind_ROUND_WALK, Age: 3 * time.Second, Patience: 5 * time.Second}
	stored, _ := s.state.transactions.Min()
	stored.round = want
	s.snapshot()
	if restored, _ := s.state.transactions.Min(); restored.round != want {
		t.Errorf("round %+v, want %+v", restored.round, want)
	}
}

// The state machine never stores such a key, but a damaged snapshot could contain one.
func TestCheckFindsMalformedKeysOfWaiters(t *testing.T) {
	for name, damage := range map[string]func(*keyRecord){
		"of another lease": func(k *keyRecord) { k.lease = NewID("jobs", [12]byte{0xff}) },
		"of a release":     func(k *keyRecord) { k.replayRule = replayAlways },
	} {
		t.Run(name, func(t *testing.T) {
			s := newScript(t)
			s.commands("acquire jobs/x h oneshot\nacquire jobs/x a oneshot wait=9s attempt=1/1 key=k")
			if err := s.state.checkRecords(); err != nil {
				t.Fatalf("before the damage: %v", err)
			}
			key := slices.Collect(s.state.keyRecords.Scan)[0]
			damage(key)
			s.state.setKeyRecord(key)
			if err := s.state.checkRecords(); err == nil || !strings.Contains(err.Error(), "key is not pending") {
				t.Errorf("got %v, want a key that is not pending", err)
			}
		})
	}
}
