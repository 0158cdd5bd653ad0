package lease

import (
	"iter"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/lease/leasepb"
)

// Limits of the lists in a view, so that every answer fits in a message, however much
// data clients have stored. Counts give the total numbers.
const (
	// MaxListed bounds the holders, and the queue entries, that a view of a lock lists.
	MaxListed = 100
	// maxListedBytes is the size at which a list of holders ends early: a refusal can
	// contain the lists of 64 locks.
	maxListedBytes = 128 << 10
	// maxPageBytes is the size at which a page of locks or leases ends early. The next
	// page continues.
	maxPageBytes = 4 << 20
)

// unknownMillis stands for a duration that only the leader's timers know.
const unknownMillis = -1

// Lock returns a lock as clients see it. A lock without a record is free; its last token
// is then its index, which is not below any granted token.
func (s *State) Lock(namespace, name string) *leasepb.LockView {
	return s.LockAfter(namespace, name, 0)
}

// LockAfter is Lock with a later page of the holders: those with a greater token than after.
func (s *State) LockAfter(namespace, name string, after uint64) *leasepb.LockView {
	n := lockName{namespace: namespace, lock: name}
	lock := s.lockRecord(n)
	if lock == nil {
		lock = &lockRecord{name: n, lastToken: s.indexOfRemovedLock(n)}
	}
	return s.buildLockView(lock, after)
}

// buildLockHeader returns a view without the lists of holders and waiting requests.
func (s *State) buildLockHeader(lock *lockRecord) *leasepb.LockView {
	v := &leasepb.LockView{
		Namespace:   lock.name.namespace,
		Lock:        lock.name.lock,
		Limit:       int64(lock.permitLimit),
		QueueLength: int64(lock.queue.len()),
		LastToken:   lock.lastToken,
		Index:       s.LockIndex(lock.name.namespace, lock.name.lock),
		Reserved:    lock.intent != nil && !lock.intent.alreadyHeld || lock.barrier != nil,

		HoldersCount: int64(lock.holders.len()),
		Permits:      int64(lock.usedPermits),
		Rank:         lock.rankNumber(),
	}
	lock.showLockDelay(v)
	switch {
	case lock.holders.len() > 0:
		v.Mode = lock.holders.firstEntry().mode
	case lock.queue.len() > 0:
		v.Mode = lock.queue.firstEntry().mode
	}
	return v
}

// showLockDelay adds the oldest lock-delay that closes the lock to its view, if there is one.
func (l *lockRecord) showLockDelay(v *leasepb.LockView) {
	if d := l.firstClosingDelay(); d != nil {
		v.InLockDelay, v.LockDelayLeftMs, v.LockDelayIndex = true, unknownMillis, d.index
	}
}

// buildLockView describes a lock with its holders after a token, and the front of its queue. Each list ends at
// MaxListed entries or maxListedBytes, but has at least one entry if there is any.
func (s *State) buildLockView(lock *lockRecord, holdersAfter uint64) *leasepb.LockView {
	v := s.buildLockHeader(lock)
	v.HoldersAfter, v.Pool = holdersAfter, lock.poolNames()
	size := int64(0)
	for entry := range lock.holders.entriesFrom(holdersAfter) {
		if entry.token == holdersAfter {
			continue
		}
		if size += entry.sizeBytes(); len(v.Holders) > 0 && (len(v.Holders) == MaxListed || size > maxListedBytes) {
			v.MoreHolders = true
			break
		}
		v.Holders = append(v.Holders, s.fullHolderMessage(entry))
	}
	size = 0
	for entry := range lock.queue.allEntries {
		r := s.mustQueuedRequest(entry.arrivalNumber)
		if size += r.sizeBytes() - r.poolBytes(); len(v.Queue) > 0 && (len(v.Queue) == MaxListed || size > maxListedBytes) {
			break
		}
		v.Queue = append(v.Queue, &leasepb.Waiter{
			Lease:    entry.lease[:],
			Owner:    entry.owner,
			Mode:     entry.mode,
			Permits:  int64(entry.permits),
			Position: int64(len(v.Queue)) + 1,
			AtUnixMs: r.queuedAtMillis,
			Metadata: metadataMessages(r.metadata),

			Supersede: r.supersedes(),
			Any:       r.wantsAny(),
			Rank:      r.requestedLocks[0].rank,
		})
	}
	return v
}

// holderMessage describes a holder of a lock, without its metadata.
func (entry *lockEntry) holderMessage() *leasepb.Holder {
	return &leasepb.Holder{
		Lease: entry.lease[:], Owner: entry.owner, Mode: entry.mode, Permits: int64(entry.permits), Token: entry.token,
		AtUnixMs: entry.grantedAtMillis, ExpiresInMs: unknownMillis,
		Slots: entry.slots.getNumbers(), Resources: entry.slots.getResources(),
	}
}

// IsHeldUnderToken reports whether a lock has a holder with this token.
func (s *State) IsHeldUnderToken(namespace, name string, token uint64) bool {
	lock := s.lockRecord(lockName{namespace: namespace, lock: name})
	return lock != nil && lock.holders.entryWithNumber(token) != nil
}

// HoldsLock reports whether a lease holds a lock.
func (s *State) HoldsLock(id ID, namespace, name string) bool {
	entry := s.lockEntry(id, lockName{namespace: namespace, lock: name})
	return entry != nil && !entry.isWaiting()
}

// LockListOptions selects locks of a namespace, in order of name.
type LockListOptions struct {
	Namespace  string
	NamePrefix string
	StartAfter string // the last name of the page before; "" for the first page
	HeldOnly   bool
	Limit      int
	// Contains selects the names with this text. The last lock of a page may then match neither Contains nor
	// HeldOnly: see maxSearchedRecords.
	Contains string
	// IgnoreCase makes Contains a part of "namespace/lock" in any case, as in JobListOptions.
	IgnoreCase bool
}

func (o LockListOptions) nameMatcher() func(lock string) bool {
	if !o.IgnoreCase || o.Contains == "" {
		return containsText(o.Contains)
	}
	matches := containsInAnyCase(o.Contains)
	return func(lock string) bool { return matches(o.Namespace + "/" + lock) }
}

// Locks returns a page of locks, the StartAfter of the next page, "" on the last, and the
// intents on locks of the page. A page with HeldOnly leaves out reserved locks, although their
// transactions may be committed.
func (s *State) Locks(page LockListOptions) (locks []*leasepb.LockView, next string, met []Intent) {
	from := lockName{namespace: page.Namespace, lock: max(page.NamePrefix, page.StartAfter)}
	matches := page.nameMatcher()
	size, searched := 0, 0
	for lock := range itemsFrom(s.locks, &lockRecord{name: from}) {
		if lock.name.namespace != page.Namespace || !strings.HasPrefix(lock.name.lock, page.NamePrefix) {
			break
		}
		if lock.name.lock == page.StartAfter {
			continue
		}
		if page.Contains != "" {
			searched++
		}
		endsSearch := searched >= maxSearchedRecords
		if !endsSearch && !matches(lock.name.lock) {
			continue
		}
		met = append(met, lock.reservation()...)
		if !endsSearch && page.HeldOnly && lock.holders.len() == 0 {
			continue
		}
		if len(locks) == page.Limit || size > maxPageBytes || searched > maxSearchedRecords {
			next = locks[len(locks)-1].Lock
			break
		}
		v := s.buildLockView(lock, 0)
		size += proto.Size(v)
		locks = append(locks, v)
	}
	return locks, next, met
}

// Lease returns a lease with its home here as clients see it, and whether it exists.
func (s *State) Lease(id ID) (*leasepb.LeaseView, bool) {
	l := s.liveLease(id)
	if l == nil || l.isRemote {
		return nil, false
	}
	return s.buildLeaseView(l), true
}

// LeaseTimes is Lease with only the id and the durations. Its cost does not depend on the lease's locks.
func (s *State) LeaseTimes(id ID) (*leasepb.LeaseView, bool) {
	l := s.liveLease(id)
	if l == nil || l.isRemote {
		return nil, false
	}
	return &leasepb.LeaseView{
		Lease: l.id[:], TtlMs: l.ttlMillis, LockDelayMs: l.lockDelayMillis, PromisedMs: l.promisedMillis,
		ExpiresInMs: unknownMillis,
	}, true
}

// The renewal mark in a view of a holder or a lease is the time of the last keepalive, on the clock of the leader that
// received it. It has no meaning except that two renewals have different marks. These values stand for no renewal.
const (
	RenewalUnknown  = 0  // the view is not from the leader of the lease's home group
	RenewalNotHeard = -1 // no keepalive has reached this leader yet
)

// RemoteLease returns the locks that a lease holds in a namespace, or in all of this group if
// namespace is "", and its intents there. Both are in order of lock.
func (s *State) RemoteLease(id ID, namespace string) (held []*leasepb.Grant, intents []Intent) {
	var list grantLister
	for entry := range s.lockEntriesOf(id, namespace) {
		if !entry.isWaiting() {
			held = append(held, list.grantMessage(entry))
		}
	}
	for in := range s.intentsOf(id, namespace) {
		intents = append(intents, in.publicView())
	}
	return held, intents
}

// RemoteWaits returns the locks for which a lease waits in a namespace, in order. It leaves out transactions, which
// the home group lists.
func (s *State) RemoteWaits(id ID, namespace string) (waiting []*leasepb.Grant) {
	for entry := range s.lockEntriesOf(id, namespace) {
		if entry.isWaiting() && !s.isQueuedPrepare(entry) {
			waiting = append(waiting, s.waitMessage(entry))
		}
	}
	return waiting
}

// waitMessage describes an entry of a queue, with the time at which it was queued.
func (s *State) waitMessage(entry *lockEntry) *leasepb.Grant {
	g := entry.grantMessage()
	g.AtUnixMs = s.mustQueuedRequest(entry.arrivalNumber).queuedAtMillis
	return g
}

// buildLeaseView describes a lease with the locks that it holds or waits for in this group, and those for which its
// pending transactions wait in any group.
func (s *State) buildLeaseView(l *lease) *leasepb.LeaseView {
	v := &leasepb.LeaseView{
		Lease:       l.id[:],
		Namespace:   l.homeNamespace,
		Owner:       l.owner,
		MadeBy:      l.madeBy,
		MadeWithJwt: l.isMadeWithJWT,
		TtlMs:       l.ttlMillis,
		Metadata:    metadataMessages(l.metadata),
		LockDelayMs: l.lockDelayMillis,
		PromisedMs:  l.promisedMillis,
		HoldMs:      l.holdMillis,
		OneShot:     l.isOneShot,
		ExpiresInMs: unknownMillis,

		RemoteNamespaces: l.remoteNamespaces.names(),
	}
	var list grantLister
	for entry := range s.lockEntriesOf(l.id, "") {
		if entry.isWaiting() {
			v.Waiting = append(v.Waiting, s.waitMessage(entry))
		} else {
			v.Locks = append(v.Locks, list.grantMessage(entry))
			v.HoldsMonitoredJob = v.HoldsMonitoredJob || s.isMarkedOnMonitoredJob(entry)
		}
		if len(v.Waiting)+len(v.Locks) == maxLockEntriesPerLease {
			break
		}
	}
	for t := range s.pendingTransactionsOf(l) {
		for _, requested := range t.requestedLocks {
			if requested.needsGrant && len(v.Waiting)+len(v.Locks) < maxLockEntriesPerLease &&
				s.lockEntry(l.id, requested.lock) == nil {
				v.Waiting = append(v.Waiting, (&lockEntry{
					lease: l.id, lock: requested.lock, mode: requested.mode, permits: requested.permits,
					permitLimit: requested.permitLimit, owner: t.owner,
				}).grantMessage())
			}
		}
	}
	return v
}

// LongestTTL returns the longest TTL of the next count leases after an id, and one that has
// it. last is the last of these leases, or ID{} if none follow. A long lease counts as an hour (R26).
func (s *State) LongestTTL(after ID, count int) (longest ID, ttlMillis int64, last ID) {
	for l := range itemsFrom(s.leases, &lease{id: after}) {
		if count == 0 {
			return longest, ttlMillis, last
		}
		last = l.id
		if ttl := l.timeToStopMillis(); l.id != after && !l.isRemote && l.endRecord == nil && ttl > ttlMillis {
			longest, ttlMillis = l.id, ttl
		}
		count--
	}
	return longest, ttlMillis, ID{}
}

// Leases returns a page of the leases with their home in a namespace, in order of id, or
// of all leases if namespace is "". The page begins after the id after. more reports
// whether another page follows.
func (s *State) Leases(namespace string, after ID, limit int) (leases []*leasepb.LeaseView, more bool) {
	all := func(from ID) iter.Seq[*lease] { return itemsFrom(s.leases, &lease{id: from}) }
	return s.leasePage(all, namespace, after, limit)
}

// leasePage is Leases for some candidates, which leasesFrom yields in order of id.
func (s *State) leasePage(
	leasesFrom func(ID) iter.Seq[*lease], namespace string, after ID, limit int,
) (leases []*leasepb.LeaseView, more bool) {
	from, last := ID{}, uint64(math.MaxUint64)
	if namespace != "" {
		last = HashNamespace(namespace)
		from = smallestLeaseID(last)
	}
	if from.HomeHash() <= after.HomeHash() {
		from = after
	}
	size := 0
	for l := range leasesFrom(from) {
		if l.id.HomeHash() > last {
			break
		}
		if l.id == after || !l.isListedIn(namespace) {
			continue
		}
		if more = len(leases) == limit || size > maxPageBytes; more {
			break
		}
		v := s.buildLeaseView(l)
		size += proto.Size(v)
		leases = append(leases, v)
	}
	return leases, more
}

// isListedIn reports whether the lease belongs in this group's list for a namespace, or for all if that is "".
func (l *lease) isListedIn(namespace string) bool {
	return !l.isRemote && l.endRecord == nil && (namespace == "" || l.homeNamespace == namespace)
}

// Namespaces returns a page of the namespaces that have a lock or a lease, in order of
// name, and the after of the next page, "" on the last.
func (s *State) Namespaces(after string, limit int) (names []string, next string) {
	for n := range itemsFrom(s.derived.namespaces, &namespaceUsage{name: after}) {
		if n.name == after {
			continue
		}
		if len(names) == limit {
			next = names[len(names)-1]
			break
		}
		names = append(names, n.name)
	}
	return names, next
}

// maxScannedWaits bounds the requests that one call of Waits looks at. That takes some
// milliseconds.
const maxScannedWaits = 50_000

// WaitListOptions selects waits of a group.
type WaitListOptions struct {
	Limit int
	// HoldersOnly leaves out the waits for a single lock of leases that hold no lock in any
	// group. Only the others can be part of a deadlock. A request for any lock is then listed
	// with each of its locks, and otherwise with only one.
	HoldersOnly bool
	// HoldsOthers, if set, has the leases whose waits stay because their callers hold locks under other leases.
	HoldsOthers interface{ Contains(ID) bool }
	MaxHolders  int // listed for each lock
}

// Waits returns the longest waits for locks, the longest first: for each, the lock with its
// first holders, the multi-lock that is ahead, and a queue with only the request that waits.
// Requests that came with a move are ordered as if they had been queued then. The views have no
// metadata. more reports whether there can be others.
func (s *State) Waits(o WaitListOptions) (waits []*leasepb.LockView, more bool) {
	scanned, size := 0, 0
	for r := range s.queuedRequests.Scan {
		if more = len(waits) >= o.Limit || scanned == maxScannedWaits || size >= maxPageBytes; more {
			break
		}
		scanned++
		l := s.leaseRecord(r.lease)
		mayBlockOthers := l.mayHoldLocks() || r.isMultilock() || o.HoldsOthers != nil && o.HoldsOthers.Contains(r.lease)
		if l.endRecord != nil || o.HoldersOnly && !mayBlockOthers {
			continue
		}
		if r.wantsAny() && s.firstAvailable(r) >= 0 {
			continue // only the budget of an entry has delayed its grant
		}
		listed := r.requestedLocks
		if r.wantsAny() && !o.HoldersOnly { // otherwise a few jobs with many devices would fill the list
			listed = []requestedLock{r.firstAlternativeByName()}
		}
		for i := range listed {
			requested := &listed[i]
			if !requested.needsGrant || s.canGrantLockTo(r, requested) ||
				o.HoldersOnly && s.isOnlyBehindAlternative(requested) {
				continue
			}
			v := s.buildWaitView(r, requested, o.MaxHolders)
			waits, size = append(waits, v), size+proto.Size(v)
		}
	}
	return waits, more
}

// isOnlyBehindAlternative reports whether a request could share a lock with its holders, and the head of the queue is
// an alternative. That may leave for another lock, so the request does not depend on the holders.
func (s *State) isOnlyBehindAlternative(requested *requestedLock) bool {
	lock := s.lockRecord(requested.lock)
	return lock.hasRoomFor(requested.mode, requested.permits) &&
		s.mustQueuedRequest(lock.queue.firstEntry().arrivalNumber).wantsAny()
}

// mayHoldLocks reports whether a lease may hold a lock, here or in another group. A group
// does not know the locks that a remote lease holds elsewhere.
func (l *lease) mayHoldLocks() bool {
	return l.isRemote || l.uses.held > 0 || l.remoteNamespaces.len() > 0
}

func (s *State) buildWaitView(r *queuedRequest, requested *requestedLock, maxHolders int) *leasepb.LockView {
	lock := s.lockRecord(requested.lock)
	v := s.buildLockHeader(lock)
	for entry := range lock.holders.allEntries {
		if len(v.Holders) == maxHolders {
			break
		}
		v.Holders = append(v.Holders, s.briefHolderMessage(entry))
	}
	v.NextPermits = int64(lock.queue.firstEntry().permits)
	waiter := r.waiterIdentity()
	waiter.Mode, waiter.Permits, waiter.AtUnixMs = requested.mode, int64(requested.permits), r.queuedAtMillis
	waiter.Supersede, waiter.Rank = requested.supersedes, requested.rank
	waiter.Any = requested.isAlternative
	v.Queue, v.Ahead = []*leasepb.Waiter{waiter}, s.multilockAhead(lock, r, requested.mode)
	return v
}

// isMultilock reports whether a request can wait for other locks while it blocks one.
func (r *queuedRequest) isMultilock() bool {
	return r.isPrepare() || len(r.requestedLocks) > 1 && !r.wantsAny()
}

// waiterIdentity returns the fields that identify a request in a list of waits.
func (r *queuedRequest) waiterIdentity() *leasepb.Waiter {
	w := &leasepb.Waiter{Lease: r.lease[:], Owner: r.owner, TransactionNumber: r.transactionID.Number}
	if !r.isPrepare() {
		w.ArrivalNumber = r.arrivalNumber
	}
	return w
}

// multilockAhead returns the multi-lock that keeps a lock from a request without holding it, or nil. It has reserved
// the lock, or it heads the queue while it waits for another lock. A multi-lock further back is reported once it
// has reached the head.
func (s *State) multilockAhead(lock *lockRecord, r *queuedRequest, mode leasepb.Mode) *leasepb.Waiter {
	if in := lock.intent; in != nil {
		return &leasepb.Waiter{Lease: in.lease[:], Owner: in.owner, TransactionNumber: in.transactionID.Number}
	}
	if lock.isNextInQueue(mode, r.arrivalNumber) {
		return nil
	}
	head := s.mustQueuedRequest(lock.queue.firstEntry().arrivalNumber)
	isOther := func(name lockName) bool { return name != lock.name }
	if head.wantsAny() || !slices.ContainsFunc(s.blockingLocks(head), isOther) {
		return nil
	}
	return head.waiterIdentity()
}

// KeepaliveResult is the outcome of a keepalive for one lease.
type KeepaliveResult struct {
	Lease     ID
	TTL       time.Duration
	ExpiresIn time.Duration // negative if unknown, as for a one-shot lease that still waits for its lock
	// LostLocks are the latest locks that the lease has lost by force and not got again, up
	// to MaxListed. LostCount is the number of all.
	LostLocks []*leasepb.LostLock
	LostCount int
	Err       error
}
