package lease

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"lockd/lease/leasepb"
)

// model is a second implementation of State, as simple as possible: lists that are
// searched from end to end, and grants found by trying every request until none can be
// granted. It has no tokens, timers, keys or events.
type model struct {
	leases map[ID]*modelLease
	claims []*modelClaim // held or waiting, in order of arrival
	// delayed are the claims that stay taken after their holders have gone.
	delayed []*modelClaim
	ended   []lockDelayPosition // the lock-delays that the next command ends
	// attempts are the waiting attempts by the number of their request, each with its
	// latest send.
	attempts  map[int]map[AttemptID]uint64
	next      int
	cancelled bool               // by the last command, a Cancel
	keyed     map[AttemptID]bool // the last send that waits has an idempotency key
	// repeatsKey is set if the idempotency key of the next command is pending.
	repeatsKey bool
	grants     grantCounts
}

// modelGrant identifies a grant, and so its minimum hold, without a token. The zero value stands for none.
type modelGrant struct {
	lease ID
	lock  lockName
	nth   int // of the grants of that lock to that lease
}

// grantCounts numbers grants. Its keys have no nth.
type grantCounts map[modelGrant]int

func (counts grantCounts) next(id ID, lock lockName) modelGrant {
	g := modelGrant{lease: id, lock: lock}
	counts[g]++
	g.nth = counts[g]
	return g
}

// lockDelayPosition is a lock-delay by its position among those of its lock that are no minimum holds, or else
// by its grant.
type lockDelayPosition struct {
	holdOf   modelGrant
	lock     lockName
	position int
}

type modelLease struct {
	oneShot, running bool
	delay, hold      bool
	owner            string
	lost             []lockName // by force, and not granted again
}

// modelValues are an owner and metadata, as texts. In a request, "" is a value that was left out.
type modelValues struct{ owner, metadata string }

func valuesOfAcquire(cmd *leasepb.Acquire) modelValues {
	return modelValues{owner: cmd.Owner, metadata: valuesText("", newMetadataPairs(cmd.Metadata))}
}

func (v modelValues) over(old modelValues) modelValues {
	return modelValues{owner: cmp.Or(v.owner, old.owner), metadata: cmp.Or(v.metadata, old.metadata)}
}

// modelClaim is a holder or a queue entry. Claims with the same number belong to one
// request.
type modelClaim struct {
	lease  ID
	want   requestedLock
	limit  int32 // of the lock; want has that of the request
	number int
	held   bool
	hold   modelGrant  // set while the minimum hold of a granted claim runs (R52)
	slots  []int32     // of a holder that has asked for them
	values modelValues // without an owner, the claim has that of its lease
	counts []lockName  // for a waiting claim: held locks on which the request depends
	// recipients are the attempts that were answered with this grant, each with its
	// latest send, or none if another request relies on the lock.
	recipients map[AttemptID]uint64
}

func newModel() *model {
	return &model{
		leases: make(map[ID]*modelLease), attempts: make(map[int]map[AttemptID]uint64), keyed: make(map[AttemptID]bool),
		grants: make(grantCounts),
	}
}

func newModelLease(of *leasepb.NewLease) *modelLease {
	return &modelLease{delay: of.LockDelayMs > 0, hold: of.HoldMs > 0, owner: of.Owner}
}

// close keeps the share of a holder that goes taken, for a lock-delay or for the rest of its minimum hold.
func (m *model) close(c *modelClaim, delay, endsHold bool) {
	if delay || endsHold {
		c.hold = modelGrant{}
	}
	if delay || c.hold != (modelGrant{}) {
		m.delayed = append(m.delayed, c)
	}
}

func (m *model) endLockDelay(d lockDelayPosition) {
	if d.holdOf != (modelGrant{}) {
		m.delayed = slices.DeleteFunc(m.delayed, func(c *modelClaim) bool { return c.hold == d.holdOf })
		if c := m.claim(d.holdOf.lease, d.lock); c != nil && c.hold == d.holdOf {
			c.hold = modelGrant{}
		}
		return
	}
	position := 0
	m.delayed = slices.DeleteFunc(m.delayed, func(c *modelClaim) bool {
		if c.want.lock != d.lock || c.hold != (modelGrant{}) {
			return false
		}
		position++
		return position == d.position+1
	})
}

func (m *model) claim(id ID, name lockName) *modelClaim {
	for _, c := range m.claims {
		if c.lease == id && c.want.lock == name {
			return c
		}
	}
	return nil
}

func (m *model) drop(which func(*modelClaim) bool) {
	m.claims = slices.DeleteFunc(m.claims, which)
}

// apply applies a command and returns the code of its result.
func (m *model) apply(cmd *leasepb.Command) leasepb.Code {
	m.cancelled = false
	code := m.decide(cmd)
	m.grant()
	for number := range m.attempts {
		if !slices.ContainsFunc(m.claims, func(c *modelClaim) bool { return !c.held && c.number == number }) {
			delete(m.attempts, number)
		}
	}
	for id, l := range m.leases {
		if l.oneShot && !slices.ContainsFunc(m.claims, func(c *modelClaim) bool { return c.lease == id }) {
			delete(m.leases, id)
		}
	}
	return code
}

func (m *model) decide(cmd *leasepb.Command) leasepb.Code {
	switch op := cmd.Op.(type) {
	case *leasepb.Command_CreateLease:
		id := IDFromBytes(op.CreateLease.Lease)
		if m.leases[id] == nil {
			m.leases[id] = newModelLease(op.CreateLease.New)
			m.leases[id].running = true
		}
	case *leasepb.Command_Acquire:
		return m.acquire(op.Acquire, cmd.Key != nil)
	case *leasepb.Command_Release:
		return m.release(op.Release, cmd.Ending.GetEndsHold())
	case *leasepb.Command_Cancel:
		c := m.claim(IDFromBytes(op.Cancel.Lease), lockNameOf(op.Cancel.Lock))
		if c == nil {
			break
		}
		a := attemptIDOf(op.Cancel.Attempt)
		if c.held {
			if try, told := c.recipients[a]; told && try <= op.Cancel.Attempt.GetSendCount() && op.Cancel.Reason != leasepb.CancelReason_CANCEL_WAIT_OVER {
				if delete(c.recipients, a); len(c.recipients) == 0 {
					m.end1(c)
				}
			}
			break
		}
		if try, waits := m.attempts[c.number][a]; waits && try <= op.Cancel.Attempt.GetSendCount() {
			m.cancelled = true
			delete(m.attempts[c.number], a)
		}
		if len(m.attempts[c.number]) == 0 {
			m.drop(func(other *modelClaim) bool { return !other.held && other.number == c.number })
		}
	case *leasepb.Command_EndLease:
		id := IDFromBytes(op.EndLease.Lease)
		if m.leases[id] == nil {
			return leasepb.Code_LEASE_NOT_FOUND
		}
		m.end(id, op.EndLease.Forced && (op.EndLease.LockDelayMs == nil || *op.EndLease.LockDelayMs > 0), op.EndLease.Forced)
	case *leasepb.Command_ChangeLease:
		if m.leases[IDFromBytes(op.ChangeLease.Lease)] == nil {
			return leasepb.Code_LEASE_NOT_FOUND
		}
	case *leasepb.Command_Expire:
		for _, b := range op.Expire.Leases {
			id := IDFromBytes(b)
			l := m.leases[id]
			if l == nil || !l.running {
				continue
			}
			m.end(id, l.delay, false)
		}
	case *leasepb.Command_EndLockDelay:
		for _, d := range m.ended {
			m.endLockDelay(d)
		}
	case *leasepb.Command_ForceRelease:
		name := lockNameOf(op.ForceRelease.Lock)
		for _, c := range slices.Clone(m.claims) {
			if c.held && c.want.lock == name {
				m.leases[c.lease].lost = append(m.leases[c.lease].lost, name)
				m.end1(c)
				d := op.ForceRelease.LockDelayMs
				m.close(c, d == nil || *d > 0, true)
			}
		}
		if d := op.ForceRelease.LockDelayMs; d != nil && *d == 0 {
			m.delayed = slices.DeleteFunc(m.delayed, func(c *modelClaim) bool { return c.want.lock == name })
		}
	}
	return leasepb.Code_OK
}

// end ends a lease. With delay, its locks stay taken.
func (m *model) end(id ID, delay, endsHolds bool) {
	delete(m.leases, id)
	for _, c := range m.claims {
		if c.held && c.lease == id {
			m.close(c, delay, endsHolds)
		}
	}
	m.drop(func(c *modelClaim) bool { return c.lease == id })
}

// end1 ends a claim. If it waits, its whole request ends; if it is held, the requests
// that depend on it end too.
func (m *model) end1(ended *modelClaim) {
	numbers := map[int]bool{}
	if !ended.held {
		numbers[ended.number] = true
	}
	for _, c := range m.claims {
		if ended.held && !c.held && c.lease == ended.lease && slices.Contains(c.counts, ended.want.lock) {
			numbers[c.number] = true
		}
	}
	m.drop(func(c *modelClaim) bool { return c == ended || !c.held && numbers[c.number] })
}

func (m *model) release(cmd *leasepb.Release, endsHold bool) leasepb.Code {
	id := IDFromBytes(cmd.Lease)
	if m.leases[id] == nil {
		return leasepb.Code_LEASE_NOT_FOUND
	}
	var ended []*modelClaim
	for _, c := range m.claims {
		named := slices.ContainsFunc(cmd.Locks, func(r *leasepb.ReleaseRef) bool {
			return c.want.lock == lockName{namespace: r.Namespace, lock: r.Lock}
		})
		if c.lease == id && (named || len(cmd.Locks) == 0) {
			ended = append(ended, c)
		}
	}
	if len(ended) == 0 {
		return leasepb.Code_NOT_HOLDER
	}
	for _, c := range ended {
		if slices.Contains(m.claims, c) {
			m.end1(c)
			if c.held {
				m.close(c, cmd.LockDelayMs > 0, endsHold)
			}
		}
	}
	return leasepb.Code_OK
}

func (m *model) acquire(cmd *leasepb.Acquire, isKeyed bool) leasepb.Code {
	id := IDFromBytes(cmd.Lease)
	if m.leases[id] == nil && cmd.OneShot == nil {
		return leasepb.Code_LEASE_NOT_FOUND
	}
	var missing []requestedLock
	var held []lockName
	var joined *modelClaim
	for _, r := range cmd.Locks {
		w := newRequestedLock(r)
		c := m.claim(id, w.lock)
		limit := m.limit(w.lock)
		if w.mode == modePermit && m.hasOtherPool(w) {
			return leasepb.Code_MODE_CONFLICT
		}
		if c == nil && w.mode == modePermit && limit != 0 && limit != w.permitLimit && !w.resizes {
			return leasepb.Code_MODE_CONFLICT
		}
		if c != nil && (w.resizes || w.permitLimit == limit) {
			w.permitLimit = c.want.permitLimit
		}
		w.resizes = false
		switch {
		case c == nil:
			missing = append(missing, w)
		case c.want != w:
			return leasepb.Code_MODE_CONFLICT
		case c.held:
			held = append(held, w.lock)
		default:
			joined = c
			missing = append(missing, w)
		}
	}
	// A retry does not resize again: another request may have set a later limit.
	if r := cmd.Locks[0]; r.Resize && !m.repeatsKey && m.limit(lockName{r.Namespace, r.Lock}) != 0 {
		m.resize(lockName{r.Namespace, r.Lock}, int32(r.Limit))
	}
	switch {
	case len(missing) == 0:
		a := attemptIDOf(cmd.Attempt)
		for _, name := range held {
			c := m.claim(id, name)
			c.values = valuesOfAcquire(cmd).over(c.values)
			if try, told := c.recipients[a]; told && !isKeyed {
				c.recipients[a] = max(try, cmd.Attempt.GetSendCount())
			} else {
				c.recipients = nil
			}
		}
		return leasepb.Code_OK
	case joined != nil:
		return m.join(cmd, isKeyed, joined, missing, held)
	}
	for _, w := range missing {
		m.claims = append(m.claims, &modelClaim{
			lease: id, want: w, limit: cmp.Or(m.limit(w.lock), w.permitLimit), number: m.next, counts: held, values: valuesOfAcquire(cmd),
		})
	}
	m.attempts[m.next] = map[AttemptID]uint64{attemptIDOf(cmd.Attempt): cmd.Attempt.GetSendCount()}
	m.keyed[attemptIDOf(cmd.Attempt)] = isKeyed
	number := m.next
	m.next++
	granted := m.mayHave(number)
	if !granted && cmd.WaitMs == 0 {
		m.drop(func(c *modelClaim) bool { return !c.held && c.number == number })
		return leasepb.Code_LOCK_HELD
	}
	for _, name := range held {
		m.claim(id, name).recipients = nil
	}
	if m.leases[id] == nil {
		m.leases[id] = newModelLease(cmd.OneShot)
		m.leases[id].oneShot = true
	}
	if !granted {
		return leasepb.Code_QUEUED
	}
	return leasepb.Code_OK // grant grants it later
}

// limit returns the limit of a permit lock, 0 if it has none.
func (m *model) limit(name lockName) int32 {
	for _, c := range slices.Concat(m.claims, m.delayed) {
		if c.want.lock == name && c.want.mode == modePermit {
			return c.limit
		}
	}
	return 0
}

func (m *model) resize(name lockName, limit int32) {
	for _, c := range slices.Concat(m.claims, m.delayed) {
		if c.want.lock == name {
			c.limit = limit
		}
	}
	for _, c := range slices.Clone(m.claims) {
		if c.want.lock == name && !c.held && c.want.mode == modePermit && c.want.permits > limit {
			m.end1(c)
		}
	}
}

func (m *model) join(cmd *leasepb.Acquire, isKeyed bool, joined *modelClaim, missing []requestedLock, held []lockName) leasepb.Code {
	a, attempts := attemptIDOf(cmd.Attempt), m.attempts[joined.number]
	if cmd.WaitMs == 0 || attempts[a] > cmd.Attempt.GetSendCount() {
		return leasepb.Code_LOCK_HELD
	}
	var waiting []requestedLock
	for _, c := range m.claims {
		if !c.held && c.number == joined.number {
			waiting = append(waiting, c.want)
		}
	}
	if !sameSet(waiting, missing) || !sameSet(joined.counts, held) {
		return leasepb.Code_MODE_CONFLICT
	}
	if _, isDuplicate := attempts[a]; !isDuplicate && !m.repeatsKey {
		for _, c := range m.claims {
			if !c.held && c.number == joined.number {
				c.values = valuesOfAcquire(cmd).over(c.values)
			}
		}
	}
	attempts[a], m.keyed[a] = cmd.Attempt.GetSendCount(), isKeyed
	return leasepb.Code_QUEUED
}

func sameSet[T comparable](a, b []T) bool {
	return len(a) == len(b) && !slices.ContainsFunc(a, func(t T) bool { return !slices.Contains(b, t) })
}

// mayHave reports whether all claims of a request can be granted now.
func (m *model) mayHave(number int) bool {
	for _, c := range m.claims {
		if !c.held && c.number == number && !m.mayHaveOne(c) {
			return false
		}
	}
	return true
}

func (m *model) mayHaveOne(c *modelClaim) bool {
	used := c.want.permits
	for _, d := range m.delayed {
		switch {
		case d.want.lock != c.want.lock:
		case d.want.mode != c.want.mode || c.want.mode == modeExclusive:
			return false
		default:
			used += d.want.permits
		}
	}
	for _, other := range m.claims {
		switch {
		case other.want.lock != c.want.lock || other == c:
		case other.held && (other.want.mode != c.want.mode || c.want.mode == modeExclusive):
			return false
		case other.held:
			used += other.want.permits
		case other.number < c.number && (other.want.mode != modeShared || c.want.mode != modeShared):
			return false // that request came first
		}
	}
	return c.want.mode != modePermit || used <= c.limit
}

// grant grants requests, in any order, until none can be granted.
func (m *model) grant() {
	for again := true; again; {
		again = false
		for number := range m.next {
			var mine []*modelClaim
			for _, c := range m.claims {
				if !c.held && c.number == number {
					mine = append(mine, c)
				}
			}
			if len(mine) == 0 || !m.mayHave(number) {
				continue
			}
			for _, c := range mine {
				c.slots = m.lowestFreeSlots(c.want)
				c.held, c.recipients = true, maps.Clone(m.attempts[number])
				l := m.leases[c.lease]
				if grant := m.grants.next(c.lease, c.want.lock); l.hold {
					c.hold = grant
				}
				if i := slices.Index(l.lost, c.want.lock); i >= 0 {
					l.lost, c.recipients = slices.Delete(l.lost, i, i+1), nil
				}
				for a := range c.recipients {
					if m.keyed[a] {
						c.recipients = nil
						break
					}
				}
			}
			for _, name := range mine[0].counts {
				c := m.claim(mine[0].lease, name)
				c.values = mine[0].values.over(c.values)
			}
			m.leases[mine[0].lease].running = true
			again = true
		}
	}
}

// waiting returns all waiting attempts.
func (m *model) waiting() map[AttemptID]bool {
	all := make(map[AttemptID]bool)
	for _, attempts := range m.attempts {
		for a := range attempts {
			all[a] = true
		}
	}
	return all
}

// describe lists the holders by lease, and the queues in order.
func (m *model) describe() string {
	return describe(func(yield func(ID, lockName, bool, leasepb.Mode, string)) {
		for _, c := range m.claims {
			yield(c.lease, c.want.lock, c.held, c.want.mode, cmp.Or(c.values.owner, m.leases[c.lease].owner)+c.values.metadata)
		}
	})
}

func (s *State) describe() string {
	return describe(func(yield func(ID, lockName, bool, leasepb.Mode, string)) {
		s.locks.Scan(func(l *lockRecord) bool {
			for p := range l.allEntries {
				metadata := p.metadata
				if p.isWaiting() {
					metadata = s.mustQueuedRequest(p.arrivalNumber).metadata
				}
				yield(p.lease, p.lock, !p.isWaiting(), p.mode, valuesText(p.owner, metadata))
			}
			return true
		})
	})
}

func describe(all func(yield func(ID, lockName, bool, leasepb.Mode, string))) string {
	holders, queues := map[lockName][]string{}, map[lockName][]string{}
	var names []lockName
	all(func(id ID, name lockName, held bool, mode leasepb.Mode, values string) {
		if holders[name] == nil && queues[name] == nil {
			names = append(names, name)
		}
		text := fmt.Sprintf("%s %s %s", strings.TrimRight(string(id[8:]), "\x00"), mode, values)
		if held {
			holders[name] = append(holders[name], text)
		} else {
			queues[name] = append(queues[name], text)
		}
	})
	slices.SortFunc(names, lockName.compare)
	var b strings.Builder
	for _, name := range names {
		slices.SortFunc(holders[name], cmp.Compare[string])
		fmt.Fprintf(&b, "%v holders=%v queue=%v\n", name, holders[name], queues[name])
	}
	return b.String()
}
