package lease

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"lockd/lease/leasepb"
)

// TestTransactions runs two-phase commit over three groups with a coordinator that
// ignores the order of rounds: it begins, prepares, decides and restarts at any time.
// Messages arrive late, twice, in another order, or never.
//
// After every step the rules of each group hold. The locks of a committed transaction are
// held until they are released, an aborted number never gets a lock, and an ended lease
// holds none after its end is acknowledged, even if messages arrive later. In the end all
// groups are empty.
func TestTransactions(t *testing.T) {
	seen := make(map[string]int)
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(t, seen)
		for range rapid.SampledFrom([]int{30, 120, 250, 400}).Draw(t, "steps") {
			w.step()
		}
		w.finish()
	})
	if !expectsCoverage(t) {
		return
	}
	for _, what := range []string{
		"commit over groups", "restart", "prepare after the decision", "drop before finish", "transaction on a held lock committed",
		"one-shot lease ended by its last release elsewhere", "keyed transaction replayed", "queued prepare granted", "queued prepare superseded",
		"commit with home group 1", "intents made by the first entry", "commit of an ended lease finished", "release blocked by an intent", "drop of an intent starts a lock-delay",
		"release in several entries", "proceeded",
		"registered lease granted", "registered lease queued", "ticket invalidated", "idle lease removed",
		"slots reported again", "early round committed",
	} {
		if seen[what] == 0 {
			t.Errorf("never happened: %s", what)
		}
	}
	t.Log(seen)
}

// The groups of the test, with the namespaces that each owns.
var territories = [][]string{{"h", "h2"}, {"p"}, {"q"}}

// around returns a range that contains more than the namespace's hash.
func around(namespace string) *leasepb.HashRange {
	return &leasepb.HashRange{First: HashNamespace(namespace) - 5, Last: HashNamespace(namespace) + 7}
}

// groupOf returns the group in which a hash is active, or else frozen.
func (w *world) groupOf(hash uint64) int {
	at := slices.IndexFunc(w.groups, func(g *told) bool { return g.state.OwnsHash(hash) })
	if at < 0 {
		at = slices.IndexFunc(w.groups, func(g *told) bool {
			return slices.ContainsFunc(g.state.frozenRanges, func(p *ExportedRange) bool { return p.state.OwnsHash(hash) })
		})
	}
	if at < 0 {
		w.t.Fatalf("the namespaces of %x are lost", hash)
	}
	return at
}

// view returns the state that has a hash, active or frozen.
func (w *world) view(hash uint64) *State {
	s := w.groups[w.groupOf(hash)].state
	if s.OwnsHash(hash) {
		return s
	}
	return s.frozenRanges[slices.IndexFunc(s.frozenRanges, func(p *ExportedRange) bool { return p.state.OwnsHash(hash) })].state
}

var transactionLocks = []lockName{
	{"h", "x"}, {"h", "y"}, {"h2", "x"}, {"p", "x"}, {"p", "y"}, {"p", "z"}, {"q", "x"}, {"q", "y"}, {"q", "w"},
}

// message is a command for the group of a namespace. then handles its result at the
// sender.
type message struct {
	hash uint64
	cmd  *leasepb.Command
	then func(*leasepb.Result)
}

// coordinated is a transaction as its coordinator knows it.
type coordinated struct {
	id      TransactionID
	index   int
	lease   ID
	locks   []*leasepb.LockRequest
	votes   map[lockName]uint64
	slots   map[lockName][]int32 // of the votes
	decided bool                 // a commit, abort or restart was applied
	tries   uint64
}

type heldLock struct {
	lease ID
	lock  lockName
}

type tokenOf struct {
	lock  lockName
	token uint64
}

// world has the groups, the messages between them, and the grants that were reported to
// clients.
type world struct {
	t      *rapid.T
	seen   map[string]int
	groups []*told
	twins  []*State
	index  uint64
	budget int  // budget of the entries
	moving bool // whether namespaces move between groups
	// holding is set during a backup, which delays the steps in heldBack. No lock is
	// released meanwhile, to keep the expected grants simple.
	holding bool
	mover

	bag       []message
	delivered []message
	leases    []ID // all leases that were ever created
	oneShots  map[ID]bool
	attempts  uint64
	keys      []message             // acquires with a key
	keyOf     map[AttemptID]KeyHash // key of an acquire
	results   map[KeyHash][]tokenOf
	all       []*coordinated
	prepares  map[AttemptID]*coordinated // by the attempt of the Prepare

	// promised are the locks of committed transactions that were not released. committed
	// has the tokens of the intents that may become holders.
	promised  map[heldLock]uint64
	committed map[tokenOf]bool
	over      map[ID]bool // ended leases; later grants to them do not count
	shown     shown
	slots     toldSlots
}

func newWorld(t *rapid.T, seen map[string]int) *world {
	w := &world{
		t: t, seen: seen, slots: make(toldSlots),
		oneShots: make(map[ID]bool), keyOf: make(map[AttemptID]KeyHash), results: make(map[KeyHash][]tokenOf),
		prepares: make(map[AttemptID]*coordinated), promised: make(map[heldLock]uint64), committed: make(map[tokenOf]bool),
		over: make(map[ID]bool), shown: make(shown), budget: rapid.SampledFrom([]int{defaultRecordBudget, defaultRecordBudget, 2, 5}).Draw(t, "budget"),
	}
	for _, names := range territories {
		h := newTold()
		w.groups = append(w.groups, &h)
		w.twins = append(w.twins, New())
		h.state.recordBudget, w.twins[len(w.twins)-1].recordBudget = w.budget, w.budget
		own := new(leasepb.ClaimInitialRanges)
		for _, n := range names {
			own.Ranges = append(own.Ranges, around(n))
		}
		w.apply(len(w.groups)-1, &leasepb.Command{Format: Format, Op: &leasepb.Command_ClaimInitialRanges{ClaimInitialRanges: own}})
	}
	for _, home := range []string{"h", "h", "h2", "p"} {
		w.create(home)
	}
	return w
}

func (w *world) create(home string) {
	id := w.newLease(home)
	w.apply(w.groupOf(id.HomeHash()), &leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: &leasepb.CreateLease{
		Lease: id[:], Namespace: home, New: w.drawNewLease(),
	}}})
}

func (w *world) drawNewLease() *leasepb.NewLease {
	of := drawNewLease(w.t)
	of.LockDelayMs = rapid.SampledFrom([]int64{0, 2000}).Draw(w.t, "lock-delay")
	return of
}

func (w *world) newLease(home string) ID {
	var random [12]byte
	copy(random[:], fmt.Sprintf("lease %d", len(w.leases)))
	id := NewID(home, random)
	w.leases = append(w.leases, id)
	return id
}

func (w *world) home(id ID) *State { return w.view(id.HomeHash()) }

// apply applies a command in a group, and repeats it until its work is complete.
func (w *world) apply(to int, cmd *leasepb.Command) *leasepb.Result {
	r := w.enter(to, cmd)
	if !r.More {
		return r
	}
	w.seen["release in several entries"]++
	for _, lost := range r.UnnotedLosses {
		w.seen["forced release noted by the home group"]++
		w.apply(w.groupOf(IDFromBytes(lost.Lease).HomeHash()), &leasepb.Command{Op: &leasepb.Command_NoteLostLocks{NoteLostLocks: &leasepb.NoteLostLocks{Locks: []*leasepb.LostLock{lost}}}})
	}
	released := r.Released
	if r = proto.CloneOf(w.apply(to, RemainingCommand(cmd, r))); r.Code == leasepb.Code_OK {
		r.Released = slices.Concat(released, r.Released)
	}
	return r
}

// proceed applies ContinueUnfinished until a group has no unfinished work.
func (w *world) proceed(at int) {
	if w.groups[at].state.HasUnfinishedWork() {
		w.seen["proceeded"]++
		w.enter(at, proceedCommand())
	}
}

// enter applies an entry in a group, and checks its outcome.
func (w *world) enter(to int, cmd *leasepb.Command) *leasepb.Result {
	w.index++
	g := w.groups[to]
	data, err := proto.Marshal(cmd)
	if err != nil {
		w.t.Fatal(err)
	}
	decoded, err := DecodeCommand(data)
	if err != nil {
		w.t.Fatal(err)
	}
	w.before(to, cmd)
	exported := w.stateToMerge(to, cmd)
	o := g.state.Apply(w.index, 1, cmd)
	twin := w.twins[to].Apply(w.index, 1, decoded)
	switch {
	case !proto.Equal(o.Result, twin.Result):
		w.t.Fatalf("%v:\n%v in one replica\n%v in the other", cmd, o.Result, twin.Result)
	case o.Result.Code == leasepb.Code_INVALID && cmd.GetImport() == nil || !w.moving && (o.Result.Code == leasepb.Code_WRONG_GROUP || o.Result.Code == leasepb.Code_SPANS_GROUPS):
		w.t.Fatalf("group %d: %v: %v", to, cmd, o.Result)
	}
	if err := errors.Join(g.state.Check(), checkLeaseSearch(g.state)); err != nil {
		w.t.Fatalf("group %d after %v: %v", to, cmd, err)
	}
	if o.ActiveRangesChanged && exported != nil {
		exported.WaitingAttempts(func(v WaitingAttempt) bool {
			g.waiting[v.Attempt] = true
			return true
		})
	}
	g.follow(w.t, cmd, o)
	w.shown.follow(w.t, g.state, transactionLocks, cmd, o)
	w.slots.follow(w.t, o, w.seen)
	w.after(to, cmd, o)
	if w.moving {
		w.watch(to, cmd, o, exported)
	}
	w.audit(to, cmd)
	return o.Result
}

// before records the state that a command will meet.
func (w *world) before(to int, cmd *leasepb.Command) {
	s := w.groups[to].state
	switch op := cmd.Op.(type) {
	case *leasepb.Command_Prepare:
		p := op.Prepare
		if t := w.home(IDFromBytes(p.Acquire.Lease)).transaction(TransactionIDOf(p.Transaction)); t == nil || !t.isPending() {
			w.seen["prepare after the decision"]++
		}
		for _, r := range p.Acquire.Locks {
			if at := s.lockEntry(IDFromBytes(p.Acquire.Lease), lockName{r.Namespace, r.Lock}); at != nil && at.isWaiting() {
				if s.mustQueuedRequest(at.arrivalNumber).transactionID.Number < p.Transaction.Number {
					w.seen["queued prepare superseded"]++
				}
			}
		}
	case *leasepb.Command_DropRemoteLease:
		for x := range s.intentsOf(IDFromBytes(op.DropRemoteLease.Lease), op.DropRemoteLease.Namespace) {
			if w.committed[tokenOf{x.lock, x.token}] {
				w.seen["drop before finish"]++
			}
		}
	case *leasepb.Command_RemoteLeasesEmpty:
		for _, d := range op.RemoteLeasesEmpty.Leases {
			if l := s.liveLease(IDFromBytes(d.Lease)); l != nil && l.isOneShot {
				w.oneShots[l.id] = true
			}
		}
	}
}

// after does the work of the group's leader after an entry, and updates the expected
// grants.
func (w *world) after(to int, cmd *leasepb.Command, o Outcome) {
	s := w.groups[to].state
	if d := cmd.GetDecide(); d != nil && o.Result.Code == leasepb.Code_OK {
		w.decided(to, d)
	}
	if a := cmd.GetAcquire(); a.GetEarlyRound() != nil {
		w.followEarlyRound(to, a, o)
	}
	for _, e := range o.Events {
		name := lockName{namespace: e.Namespace, lock: e.Lock}
		switch e.Type {
		case leasepb.EventType_EVENT_ACQUIRED:
			if e.Token != e.Index && !w.committed[tokenOf{name, e.Token}] {
				w.t.Fatalf("%v: lease %v got %v under token %d, which was not committed", cmd, e.Lease, name, e.Token)
			}
		case leasepb.EventType_EVENT_RELEASED, leasepb.EventType_EVENT_EXPIRED, leasepb.EventType_EVENT_FORCED:
			if held := (heldLock{e.Lease, name}); e.Token != 0 && w.promised[held] == e.Token {
				delete(w.promised, held)
			}
		}
	}
	if d := cmd.GetDropRemoteLease(); d != nil && o.Result.Code == leasepb.Code_OK {
		for held := range w.promised {
			if held.lease != IDFromBytes(d.Lease) || held.lock.namespace != d.Namespace || o.Result.More && s.has(held) {
				continue
			}
			delete(w.promised, held)
			if d.Expired && d.LockDelayMs > 0 {
				w.seen["drop of an intent starts a lock-delay"]++
				if l := s.lockRecord(held.lock); l == nil || len(l.lockDelays) == 0 {
					w.t.Fatalf("%v: %v was granted, and is open at once", cmd, held.lock) // R14
				}
			}
		}
	}
	for _, a := range o.AttemptResults {
		r := a.Result()
		if c := w.prepares[a.Attempt]; c != nil {
			if r.Code == leasepb.Code_OK {
				w.seen["queued prepare granted"]++
				w.vote(c, r)
			}
			continue
		}
		w.granted(a.Attempt, r)
	}
	if a := cmd.GetAcquire(); a != nil {
		w.granted(attemptIDOf(a.Attempt), o.Result)
	}
	for _, n := range o.TransactionsToCoordinate {
		w.coordinate(to, n)
	}
	for _, d := range o.EmptyRemoteLeases {
		w.bag = append(w.bag, message{hash: d.Lease.HomeHash(), cmd: &leasepb.Command{Op: &leasepb.Command_RemoteLeasesEmpty{RemoteLeasesEmpty: &leasepb.RemoteLeasesEmpty{
			Leases: []*leasepb.EmptyRemoteLease{{Lease: bytes.Clone(d.Lease[:]), Namespace: d.Namespace, DecisionNumber: d.DecisionNumber}},
		}}}})
	}
	if cmd.GetRemoteLeasesEmpty() != nil {
		for id := range w.oneShots {
			if s.liveLease(id) == nil && s.endedLease(id) == nil {
				w.seen["one-shot lease ended by its last release elsewhere"]++
			}
		}
		clear(w.oneShots)
	}
}

// has reports whether a lease has a lock or an intent on it.
func (s *State) has(h heldLock) bool {
	l := s.lockRecord(h.lock)
	return s.lockEntry(h.lease, h.lock) != nil || l != nil && l.intent != nil && l.intent.lease == h.lease
}

// granted checks that a repeat with an idempotency key returns the first grants.
func (w *world) granted(a AttemptID, r *leasepb.Result) {
	hash, ok := w.keyOf[a]
	if !ok || r.Code != leasepb.Code_OK {
		return
	}
	var tokens []tokenOf
	for _, g := range r.Grants {
		tokens = append(tokens, tokenOf{lockName{g.Namespace, g.Lock}, g.Token})
	}
	switch first := w.results[hash]; {
	case !r.HasIdempotencyKey:
		w.t.Fatalf("attempt %v: %v, without its key", a, r)
	case first == nil:
		w.results[hash] = tokens
	case !slices.Equal(first, tokens):
		w.t.Fatalf("attempt %v: %v, first %v", a, tokens, first)
	default:
		w.seen["keyed transaction replayed"]++
	}
}

// decided records a decision that was applied.
func (w *world) decided(to int, d *leasepb.Decide) {
	i := slices.IndexFunc(w.all, func(c *coordinated) bool { return c.id == TransactionIDOf(d.Transaction) })
	c := w.all[i]
	if c.decided {
		w.t.Fatalf("transaction %v is decided twice", c.id)
	}
	c.decided = true
	if d.Verdict != leasepb.Verdict_VERDICT_COMMIT {
		return
	}
	groups := make(map[int]bool)
	for _, v := range d.Locks {
		name := lockName{v.Namespace, v.Lock}
		at := w.groupOf(HashNamespace(v.Namespace))
		groups[at] = true
		w.committed[tokenOf{name, v.Token}] = true
		w.promised[heldLock{c.lease, name}] = v.Token
		if l := w.view(HashNamespace(v.Namespace)).lockRecord(name); at != to && l != nil && l.intent != nil && l.intent.alreadyHeld {
			w.seen["transaction on a held lock committed"]++
		}
	}
	if len(groups) > 1 {
		w.seen["commit over groups"]++
	}
	if to == 1 {
		w.seen["commit with home group 1"]++
	}
}

// audit compares all groups with the expected grants.
func (w *world) audit(at int, cmd *leasepb.Command) {
	for _, id := range w.leases {
		home := w.home(id)
		if home.liveLease(id) != nil {
			continue
		}
		w.over[id] = w.over[id] || !home.hasEnded(id)
	}
	for held, token := range w.promised {
		s := w.view(HashNamespace(held.lock.namespace))
		if p := s.lockEntry(held.lease, held.lock); p != nil && p.token == token {
			continue
		}
		if l := s.lockRecord(held.lock); l != nil && l.intent != nil && l.intent.lease == held.lease && l.intent.token == token {
			continue
		}
		w.t.Fatalf("group %d after %v: lease %v has lost %v:%d", at, cmd, held.lease, held.lock, token)
	}
	w.auditRegistrations(at, cmd)
	for id := range w.over {
		if !w.over[id] {
			continue
		}
		if l := w.home(id).liveLease(id); l != nil {
			w.t.Fatalf("group %d after %v: lease %v is back", at, cmd, id)
		}
		for i, g := range w.groups {
			if held, _ := g.state.RemoteLease(id, ""); len(held) > 0 {
				w.t.Fatalf("group %d after %v: lease %v has ended, and holds %v in group %d", at, cmd, id, held, i) // R3, R12
			}
		}
	}
}

// coordinate adds a transaction that its home group has begun.
func (w *world) coordinate(home int, id TransactionID) {
	c := w.addCoordinated(w.groups[home].state.Transaction(id))
	for _, namespace := range c.namespaces() {
		w.bag = append(w.bag, w.prepare(c, namespace))
	}
}

// addCoordinated returns the coordinator's view of a transaction. That of an early round precedes its record.
func (w *world) addCoordinated(v *Transaction) *coordinated {
	if i := slices.IndexFunc(w.all, func(c *coordinated) bool { return c.id == v.ID }); i >= 0 {
		return w.all[i]
	}
	c := &coordinated{id: v.ID, index: len(w.all), lease: v.Lease, locks: v.Locks, votes: make(map[lockName]uint64)}
	c.slots = make(map[lockName][]int32)
	w.all = append(w.all, c)
	return c
}

func (c *coordinated) namespaces() (names []string) {
	for _, r := range c.locks {
		names = insertName(names, r.Namespace)
	}
	return names
}

// prepare returns the Prepare of a transaction for one of its namespaces.
func (w *world) prepare(c *coordinated, namespace string) message {
	c.tries++
	a := &leasepb.Acquire{
		Lease:   bytes.Clone(c.lease[:]),
		Attempt: &leasepb.Attempt{Boot: 100 + uint64(10*c.index+slices.Index(c.namespaces(), namespace)), Id: c.id.Number, SendCount: c.tries},
		WaitMs:  rapid.SampledFrom([]int64{0, 3000}).Draw(w.t, "wait"),
	}
	for _, r := range c.locks {
		if r.Namespace == namespace {
			a.Locks = append(a.Locks, r)
		}
	}
	w.prepares[attemptIDOf(a.Attempt)] = c
	return message{
		hash: HashNamespace(namespace),
		cmd:  &leasepb.Command{Op: &leasepb.Command_Prepare{Prepare: &leasepb.Prepare{Transaction: c.id.Message(), Acquire: a}}},
		then: func(r *leasepb.Result) { w.vote(c, r) },
	}
}

// vote records a vote, if the transaction is still pending under its number.
func (w *world) vote(c *coordinated, r *leasepb.Result) {
	if r.Code != leasepb.Code_OK || w.pending(c) == nil {
		return
	}
	for _, g := range r.Grants {
		name := lockName{g.Namespace, g.Lock}
		if was, ok := c.votes[name]; ok && was != g.Token {
			w.t.Fatalf("transaction %v: vote %d on %v, before %d", c.id, g.Token, name, was)
		}
		c.votes[name], c.slots[name] = g.Token, g.Slots
	}
}

// pending returns a transaction from its home group, or nil if it is decided.
func (w *world) pending(c *coordinated) *Transaction {
	s := w.groups[w.groupOf(c.id.HomeHash)].state
	if v := s.Transaction(c.id); v != nil && !v.Committed {
		return v
	}
	return nil
}

// commit returns the commit of a transaction that has all votes, or nil.
func (w *world) commit(c *coordinated) *leasepb.Decide {
	v := w.pending(c)
	if v == nil {
		return nil
	}
	d := &leasepb.Decide{Transaction: c.id.Message()}
	for i, r := range c.locks {
		token := v.Tokens[i]
		if vote := c.votes[lockName{r.Namespace, r.Lock}]; token == 0 {
			token = vote
		} else if vote == 0 {
			w.seen["intents made by the first entry"]++
		}
		if token == 0 {
			return nil
		}
		d.Locks = append(d.Locks, &leasepb.PreparedLock{
			Namespace: r.Namespace, Lock: r.Lock, Token: token, Slots: c.slots[lockName{r.Namespace, r.Lock}],
		})
	}
	return d
}

// send queues a message for delivery. Reports of completed work may get lost.
func (w *world) send(m message) {
	if w.holding && (m.cmd.GetFinished() != nil || m.cmd.GetRemoteLeasesDropped() != nil) {
		return
	}
	w.bag = append(w.bag, m)
}

// heldBack are the steps that do not happen during a backup.
var heldBack = []string{"commit", "drive", "release", "let go", "release all", "force"}

// sometimesAtOnce delivers the messages that send queues either at once or later.
func (w *world) sometimesAtOnce(send func()) {
	before := len(w.bag)
	send()
	if rapid.Bool().Draw(w.t, "later") {
		return
	}
	sent := slices.Clone(w.bag[before:])
	w.bag = w.bag[:before]
	for _, m := range sent {
		w.deliver(m)
	}
}

// deliver applies a message, and keeps it for a later repeat.
func (w *world) deliver(m message) {
	w.delivered = append(w.delivered, m)
	r := w.apply(w.groupOf(m.hash), m.cmd)
	switch {
	case w.moving && (r.Code == leasepb.Code_WRONG_GROUP || r.Code == leasepb.Code_SPANS_GROUPS):
		w.bag = append(w.bag, m) // not acknowledged, so it is sent again
	case m.then != nil:
		m.then(r)
	}
}

// sendFinishes sends Finish to the participants that have not acknowledged it.
func (w *world) sendFinishes(v *Transaction) {
	for _, namespace := range v.Unacknowledged {
		w.send(w.finishOf(v, namespace))
	}
}

// finishAll finishes the committed transactions of a lease at all participants.
func (w *world) finishAll(id ID) {
	home := w.groupOf(id.HomeHash())
	for _, c := range w.all {
		v := w.groups[home].state.Transaction(c.id)
		if c.lease != id || v == nil || !v.Committed {
			continue
		}
		for _, namespace := range v.Unacknowledged {
			w.deliver(w.finishOf(v, namespace))
		}
	}
}

func (w *world) finishOf(v *Transaction, namespace string) message {
	f := &leasepb.Finish{
		Transaction: v.ID.Message(), Lease: bytes.Clone(v.Lease[:]), Namespace: namespace, Commit: true, DecisionNumber: v.DecisionNumber,
	}
	for i, r := range v.Locks {
		f.Locks = append(f.Locks, &leasepb.PreparedLock{Namespace: r.Namespace, Lock: r.Lock, Token: v.Tokens[i]})
	}
	finished := &leasepb.FinishedAck{Lease: f.Lease, Number: v.ID.Number, Namespaces: []string{namespace}}
	if w.home(v.Lease).liveLease(v.Lease) == nil {
		w.seen["commit of an ended lease finished"]++
	}
	return message{
		hash: HashNamespace(namespace),
		cmd:  &leasepb.Command{Op: &leasepb.Command_Finish{Finish: f}},
		then: func(*leasepb.Result) {
			w.send(message{hash: v.ID.HomeHash, cmd: &leasepb.Command{Op: &leasepb.Command_Finished{
				Finished: &leasepb.Finished{Acks: []*leasepb.FinishedAck{finished}},
			}}})
		},
	}
}

// inquire asks the home group about an intent. A late answer stays valid.
func (w *world) inquire(x Intent) {
	home := w.groups[w.groupOf(x.Transaction.HomeHash)].state
	v := home.Transaction(x.Transaction)
	switch {
	case !home.OwnsHash(x.Transaction.HomeHash): // the home is frozen: no answer
	case v == nil || v.ID != x.Transaction:
		w.send(message{hash: HashNamespace(x.Namespace), cmd: &leasepb.Command{Op: &leasepb.Command_Finish{Finish: &leasepb.Finish{
			Transaction: x.Transaction.Message(), Lease: bytes.Clone(x.Lease[:]), Namespace: x.Namespace,
		}}}})
	case v.Committed:
		w.send(w.finishOf(v, x.Namespace))
	}
}

func (w *world) intents(at int) (all []Intent) {
	s := w.groups[at].state
	s.Intents(func(x Intent) bool {
		if !s.OwnsHash(x.Transaction.HomeHash) {
			all = append(all, x)
		}
		return true
	})
	return all
}

func (w *world) sendDrops(drops []*leasepb.DropRemoteLease) {
	if w.holding {
		return
	}
	for _, drop := range drops {
		lease, namespace := drop.Lease, drop.Namespace
		w.send(message{
			hash: HashNamespace(namespace),
			cmd:  &leasepb.Command{Op: &leasepb.Command_DropRemoteLease{DropRemoteLease: drop}},
			then: func(r *leasepb.Result) {
				w.send(message{hash: IDFromBytes(lease).HomeHash(), cmd: &leasepb.Command{Op: &leasepb.Command_RemoteLeasesDropped{RemoteLeasesDropped: &leasepb.RemoteLeasesDropped{
					Acks: []*leasepb.RemoteLeaseDroppedAck{{Lease: lease, Namespace: namespace, Released: r.Released}},
				}}}})
			},
		})
	}
}

// step does one random step.
func (w *world) step() {
	t := w.t
	at := rapid.IntRange(0, len(w.groups)-1).Draw(t, "group")
	s := w.groups[at].state
	kind := rapid.SampledFrom([]string{
		"acquire", "acquire", "acquire", "acquire", "again", "deliver", "deliver", "deliver", "deliver", "deliver", "deliver",
		"prepare", "commit", "commit", "drive", "drive", "drive", "drive", "decide", "inquire", "inquire", "finish", "finish", "drop",
		"create", "release", "release", "let go", "let go", "release all", "force", "end", "expire", "open", "cancel", "forget", "restore",
		"acquire", "idle",
	}).Draw(t, "step")
	if w.holding && slices.Contains(heldBack, kind) {
		return
	}
	switch kind {
	case "acquire":
		w.acquire()
	case "again":
		if len(w.keys) > 0 {
			m := rapid.SampledFrom(w.keys).Draw(t, "keyed")
			again := proto.CloneOf(m.cmd)
			a := again.GetAcquire()
			a.Attempt, a.EarlyRound = w.attempt(storedKey(again)), nil
			if a.OneShot != nil { // a repeated request creates a new id
				id := w.newLease(a.Locks[0].Namespace)
				a.Lease = id[:]
			}
			w.apply(w.groupOf(m.hash), again)
		}
	case "deliver":
		if len(w.bag) > 0 {
			i := rapid.IntRange(0, len(w.bag)-1).Draw(t, "message")
			m := w.bag[i]
			if rapid.IntRange(0, 3).Draw(t, "twice") > 0 {
				w.bag = slices.Delete(w.bag, i, i+1)
			}
			w.deliver(m)
		}
	case "prepare":
		if len(w.all) > 0 {
			c := rapid.SampledFrom(w.all[max(0, len(w.all)-6):]).Draw(t, "transaction")
			w.deliver(w.prepare(c, rapid.SampledFrom(c.namespaces()).Draw(t, "namespace")))
		}
	case "drive":
		if c := w.drawPending(); c != nil {
			w.drive(c)
		}
	case "commit":
		var ready []*leasepb.Decide
		for _, c := range w.all {
			if d := w.commit(c); d != nil {
				ready = append(ready, d)
			}
		}
		if len(ready) > 0 {
			i := rapid.IntRange(0, len(ready)-1).Draw(t, "transaction")
			w.decide(ready[i])
		}
	case "decide":
		if c := w.drawPending(); c != nil {
			d := &leasepb.Decide{Transaction: c.id.Message(), Verdict: leasepb.Verdict_VERDICT_RESTART}
			if rapid.IntRange(0, 2).Draw(t, "abort") == 0 {
				d.Verdict = leasepb.Verdict_VERDICT_ABORT
				d.Code = rapid.SampledFrom([]leasepb.Code{leasepb.Code_OK, leasepb.Code_LOCK_HELD, leasepb.Code_UNAVAILABLE}).Draw(t, "code")
			} else {
				w.seen["restart"]++
			}
			w.decide(d)
		}
	case "inquire":
		if all := w.intents(at); len(all) > 0 {
			w.sometimesAtOnce(func() {
				for _, x := range all {
					w.inquire(x)
				}
			})
		}
	case "finish":
		s.Transactions(func(n TransactionID) bool {
			w.sendFinishes(s.Transaction(n))
			return true
		})
	case "drop":
		w.sometimesAtOnce(func() {
			s.EndedLeases(func(id ID) bool {
				w.sendDrops(s.DropCommands(id))
				return true
			})
		})
	case "create":
		w.create(rapid.SampledFrom([]string{"h", "h", "h2", "p"}).Draw(t, "home"))
	case "release":
		id, name := w.drawLease(), rapid.SampledFrom(transactionLocks).Draw(t, "lock")
		w.release(id, name)
	case "let go":
		id := w.drawLease()
		w.finishAll(id)
		w.sometimesAtOnce(func() {
			for _, name := range w.locksOf(id) {
				w.release(id, name)
			}
		})
	case "release all":
		id := w.drawLease()
		r := &leasepb.Release{Lease: id[:], Multi: true}
		if at != w.groupOf(id.HomeHash()) {
			names := w.namesAt(at)
			if len(names) == 0 {
				break
			}
			r.Namespace = names[0]
		}
		w.apply(at, &leasepb.Command{Op: &leasepb.Command_Release{Release: r}})
	case "force":
		name := rapid.SampledFrom(transactionLocks).Draw(t, "lock")
		w.apply(w.groupOf(HashNamespace(name.namespace)), &leasepb.Command{Op: &leasepb.Command_ForceRelease{
			ForceRelease: &leasepb.ForceRelease{Lock: name.lockRefMessage(), Reason: "test"},
		}})
	case "end":
		if rapid.Bool().Draw(t, "really") {
			w.end(w.drawLease())
		}
	case "expire":
		if id := w.drawLease(); rapid.Bool().Draw(t, "really") {
			w.apply(w.groupOf(id.HomeHash()), &leasepb.Command{Term: 1, Op: &leasepb.Command_Expire{Expire: &leasepb.Expire{Leases: [][]byte{id[:]}}}})
			if drops := w.home(id).DropCommands(id); drops != nil {
				w.sometimesAtOnce(func() { w.sendDrops(drops) })
			}
		}
	case "open":
		w.open(at)
	case "cancel":
		var waits []WaitingAttempt
		s.WaitingAttempts(func(v WaitingAttempt) bool {
			waits = append(waits, v)
			return true
		})
		if len(waits) > 0 {
			v := rapid.SampledFrom(waits).Draw(t, "wait")
			w.apply(at, &leasepb.Command{Term: 1, Op: &leasepb.Command_Cancel{Cancel: &leasepb.Cancel{
				Lease: v.Lease[:], Lock: lockName{v.Namespace, v.Lock}.lockRefMessage(), Attempt: drawTry(t, trackedAttempt{attemptID: v.Attempt, sendCount: v.SendCount}),
			}}})
		}
	case "forget":
		w.forget(at)
	case "idle":
		w.removeIdleLeases(at)
	case "restore":
		restored, err := DecodeSnapshot(bytes.NewReader(encode(t, w.twins[at].Snapshot())))
		if err != nil {
			t.Fatal(err)
		}
		restored.recordBudget = w.budget
		w.twins[at] = restored
		if !bytes.Equal(encode(t, s.Snapshot()), encode(t, restored.Snapshot())) {
			t.Fatalf("group %d: one log, two states", at)
		}
	}
	if w.budget != defaultRecordBudget && rapid.Bool().Draw(t, "proceeds") {
		w.proceed(at)
	}
	if w.moving && rapid.IntRange(0, 2).Draw(t, "mover") == 0 {
		w.moveOn()
	}
}

// drawPending returns a pending transaction, or nil.
func (w *world) drawPending() *coordinated {
	var open []*coordinated
	for _, c := range w.all {
		if w.pending(c) != nil {
			open = append(open, c)
		}
	}
	if len(open) == 0 {
		return nil
	}
	return rapid.SampledFrom(open).Draw(w.t, "transaction")
}

// drive prepares a transaction and, if it has all votes, commits and finishes it.
func (w *world) drive(c *coordinated) {
	for _, namespace := range c.namespaces() {
		w.deliver(w.prepare(c, namespace))
	}
	d := w.commit(c)
	if d == nil {
		return
	}
	w.decide(d)
	v := w.groups[w.groupOf(c.id.HomeHash)].state.Transaction(c.id)
	if v == nil || rapid.IntRange(0, 2).Draw(w.t, "finish") == 0 {
		return
	}
	for _, namespace := range v.Unacknowledged {
		w.deliver(w.finishOf(v, namespace))
	}
}

// decide delivers a decision, and sometimes repeats it later.
func (w *world) decide(d *leasepb.Decide) {
	m := message{hash: d.Transaction.HomeHash, cmd: &leasepb.Command{Term: 1, Op: &leasepb.Command_Decide{Decide: d}}}
	if rapid.IntRange(0, 3).Draw(w.t, "later") == 0 {
		w.send(m)
	}
	w.deliver(m)
}

func (w *world) attempt(hash KeyHash) *leasepb.Attempt {
	w.attempts++
	a := &leasepb.Attempt{Boot: 1, Id: w.attempts, SendCount: 1}
	if hash != (KeyHash{}) {
		w.keyOf[attemptIDOf(a)] = hash
	}
	return a
}

// drawLease returns any lease, with a preference for those that have locks by a
// transaction.
func (w *world) drawLease() ID {
	var granted []ID
	for held := range w.promised {
		if !slices.Contains(granted, held.lease) {
			granted = append(granted, held.lease)
		}
	}
	if len(granted) == 0 || rapid.Bool().Draw(w.t, "any") {
		return rapid.SampledFrom(w.leases[max(0, len(w.leases)-12):]).Draw(w.t, "lease")
	}
	slices.SortFunc(granted, func(a, b ID) int { return bytes.Compare(a[:], b[:]) })
	return rapid.SampledFrom(granted).Draw(w.t, "lease")
}

func (w *world) acquire() {
	t := w.t
	a := &leasepb.Acquire{WaitMs: rapid.SampledFrom([]int64{0, 5000}).Draw(t, "wait")}
	private := "" // suffix of locks for which no other lease asks
	if rapid.IntRange(0, 2).Draw(t, "private") == 0 {
		private = fmt.Sprint(w.index)
	}
	for _, name := range rapid.SliceOfNDistinct(rapid.SampledFrom(transactionLocks), 1, 3, rapid.ID[lockName]).Draw(t, "locks") {
		r := &leasepb.LockRequest{Namespace: name.namespace, Lock: name.lock, Permits: 1}
		if rapid.IntRange(0, 5).Draw(t, "odd") == 0 {
			r = drawLockRequest(t, name)
		} else if name.lock == "y" {
			r.Mode = modeShared
		} else if name.lock == "z" {
			r.Mode, r.Limit = modePermit, 3
		}
		askForSlots(r)
		r.Lock += private
		a.Locks = append(a.Locks, r)
	}
	var id ID
	if rapid.IntRange(0, 3).Draw(t, "one-shot") == 3 {
		id = w.newLease(a.Locks[0].Namespace)
		a.OneShot = w.drawNewLease()
	} else {
		id = w.drawLease()
	}
	a.Lease = id[:]
	cmd := &leasepb.Command{AtUnixMs: int64(w.index), Op: &leasepb.Command_Acquire{Acquire: a}}
	a.ForLockGroup = IsForOneNamespace(a) && rapid.IntRange(0, 2).Draw(t, "for the lock's group") > 0
	if rapid.IntRange(0, 3).Draw(t, "keyed") == 0 {
		hash := hashText(fmt.Sprintf("key %d", w.attempts))
		cmd.Key = &leasepb.IdempotencyKey{Hash: hash[:], BodyHash: hash[:]}
	}
	a.Attempt = w.attempt(storedKey(cmd))
	if a.ForLockGroup {
		w.deliver(w.acquireInLockGroup(cmd))
		return
	}
	w.prepareEarly(cmd)
	m := message{hash: id.HomeHash(), cmd: cmd}
	if r := w.apply(w.groupOf(m.hash), cmd); cmd.Key != nil && (r.Code == leasepb.Code_OK || r.Code == leasepb.Code_QUEUED) {
		w.keys = append(w.keys, m)
	}
}

// release works like the router: it asks the group of the lock, and has the home group
// abort the transaction that blocks the release.
func (w *world) release(id ID, name lockName) {
	r := &leasepb.Release{Lease: id[:], Locks: []*leasepb.ReleaseRef{{Namespace: name.namespace, Lock: name.lock}}}
	if token := w.promised[heldLock{id, name}]; rapid.IntRange(0, 2).Draw(w.t, "token") == 0 {
		r.Locks[0].Token = token
	}
	cmd := &leasepb.Command{Op: &leasepb.Command_Release{Release: r}}
	if w.apply(w.groupOf(HashNamespace(name.namespace)), cmd).Code != leasepb.Code_RESERVED {
		return
	}
	w.seen["release blocked by an intent"]++
	withdraw := proto.CloneOf(cmd)
	withdraw.GetRelease().Withdraw = true
	w.apply(w.groupOf(id.HomeHash()), withdraw)
}

// locksOf returns the locks that a lease holds in all groups.
func (w *world) locksOf(id ID) (names []lockName) {
	for _, g := range w.groups {
		for p := range g.state.lockEntriesOf(id, "") {
			names = append(names, p.lock)
		}
	}
	return names
}

func (w *world) end(id ID) {
	w.apply(w.groupOf(id.HomeHash()), &leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: id[:]}}})
}

func (w *world) open(at int) {
	open := new(leasepb.EndLockDelay)
	w.groups[at].state.derived.lockDelays.Scan(func(c *lockDelay) bool {
		open.Locks = append(open.Locks, &leasepb.LockDelayRef{Lock: c.name.lockRefMessage(), Index: c.index})
		return true
	})
	w.apply(at, &leasepb.Command{Term: 1, Op: &leasepb.Command_EndLockDelay{EndLockDelay: open}})
}

func (w *world) forget(at int) {
	forget := new(leasepb.ForgetKeys)
	w.groups[at].state.keyRecords.Scan(func(k *keyRecord) bool {
		forget.Keys = append(forget.Keys, &leasepb.RememberedKeyRef{Hash: k.hash[:], Index: k.index, HomeHash: k.homeHash})
		if !k.isPending() {
			delete(w.results, k.hash)
		}
		return true
	})
	w.apply(at, &leasepb.Command{Term: 1, Op: &leasepb.Command_ForgetKeys{ForgetKeys: forget}})
}

// finish completes all open work under new leaders, ends all leases, and delivers all
// messages, including repeats of old ones. All groups must then be empty.
func (w *world) finish() {
	w.endMoves()
	for _, c := range slices.Clone(w.all) {
		switch d := w.commit(c); {
		case d != nil && rapid.Bool().Draw(w.t, "commit"):
			w.decide(d)
		case w.pending(c) != nil:
			w.decide(&leasepb.Decide{Transaction: c.id.Message(), Verdict: leasepb.Verdict_VERDICT_ABORT})
		}
	}
	for _, id := range w.leases {
		w.end(id)
	}
	w.drain()
	late := rapid.Permutation(w.delivered).Draw(w.t, "late")
	for _, m := range late {
		w.deliver(m)
	}
	w.repeatSteps()
	w.bag = append(w.bag, late...)
	w.drain()
	for at, g := range w.groups {
		w.open(at)
		w.forget(at)
		for g.state.HasUnfinishedWork() {
			w.proceed(at)
		}
		stats := g.state.Stats()
		stats.HistoryBytes = 0 // the run of a lock that has opened stays until a later hold needs its room
		if stats != (Stats{}) || g.state.derived.remoteLeaseCount != 0 || len(g.timers) > 0 {
			w.t.Fatalf("group %d is not empty: %+v, %d remote leases, timers %v", at, stats, g.state.derived.remoteLeaseCount, g.timers)
		}
		if !bytes.Equal(encode(w.t, g.state.Snapshot()), encode(w.t, w.twins[at].Snapshot())) {
			w.t.Fatalf("group %d: one log, two states", at)
		}
	}
}

// drain delivers messages until no leader has one to send.
func (w *world) drain() {
	for range 100 {
		for at, g := range w.groups {
			for g.state.HasUnfinishedWork() {
				w.proceed(at)
			}
			g.state.Transactions(func(n TransactionID) bool {
				w.sendFinishes(g.state.Transaction(n))
				return true
			})
			g.state.EndedLeases(func(id ID) bool {
				w.sendDrops(g.state.DropCommands(id))
				return true
			})
			for _, x := range w.intents(at) {
				w.inquire(x)
			}
		}
		if len(w.bag) == 0 {
			return
		}
		messages := w.bag
		w.bag = nil
		for _, m := range messages {
			w.deliver(m)
		}
	}
	w.t.Fatal("the exchange of messages does not end")
}
