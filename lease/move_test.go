package lease

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cespare/xxhash/v2"
	"pgregory.net/rapid"

	"lockd/lease/leasepb"
)

// TestMoves is TestTransactions while namespaces move between groups. Every step of a
// move arrives late, twice, and in any order that the system group allows, and moves are
// cancelled at any time. At most one group has a namespace active, tokens grow across
// groups, and an activated range has the same records as the frozen one (R7, R29).
func TestMoves(t *testing.T) {
	seen := make(map[string]int)
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(t, seen)
		w.moving = true
		for range rapid.SampledFrom([]int{30, 120, 250, 400}).Draw(t, "steps") {
			w.step()
			w.noteConcurrentMoves()
		}
		w.finish()
	})
	if !expectsCoverage(t) {
		return
	}
	for _, what := range []string{
		"move completed", "move cancelled", "thawed", "freeze refused", "import refused", "activate refused", "purge refused",
		"thaw refused", "discard refused", "thaw before freeze", "damaged range refused", "request cut by a move", "holder moved", "waiter moved", "intent moved",
		"transaction moved", "commit moved", "ended lease moved", "key moved", "lock-delay moved", "remote lease moved", "lease became remote", "home merged with remote lease",
		"remote lease merged with home", "finished by a move", "dropped by a move", "restarted by a freeze", "restarted by a merge", "dangling lease removed",
		"lease and its lock move at once", "request separated from its lease",
	} {
		if seen[what] == 0 {
			t.Errorf("never happened: %s", what)
		}
	}
	t.Log(seen)
}

// mover has the moves as the system group knows them.
type mover struct {
	moves  []*testMove
	tokens map[lockName]uint64 // the greatest in any group
}

type testMove struct {
	move     *leasepb.Move
	from, to int
	names    []string

	chunks    [][]byte // set by the export
	checksum  uint64
	damaged   bool // damaged, or with a wrong checksum
	imported  int  // number of acknowledged chunks
	committed bool
	cancelled bool
	activated bool
	purged    bool
	thawed    bool
	discarded bool
	sent      []sentStep
}

type sentStep struct {
	to  int
	cmd *leasepb.Command
}

func (m *testMove) over() bool { return m.committed && m.purged || m.thawed && m.discarded }

// namesAt returns the namespaces that are active in a group.
func (w *world) namesAt(at int) (names []string) {
	for _, n := range slices.Concat(territories...) {
		if w.groups[at].state.OwnsHash(HashNamespace(n)) {
			names = append(names, n)
		}
	}
	return names
}

// noteConcurrentMoves counts the situations that the model of moves lacks, because it has one range and two groups.
func (w *world) noteConcurrentMoves() {
	frozenIn := func(hash uint64) int {
		for at := range w.groups {
			if w.groups[at].state.IsHashFrozen(hash) {
				return at
			}
		}
		return -1
	}
	sources := 0
	for at := range w.groups {
		sources += min(len(w.groups[at].state.frozenRanges), 1)
	}
	if sources < 2 {
		return
	}
	w.seen["moves in several groups"]++
	for held := range w.promised {
		home, away := frozenIn(held.lease.HomeHash()), frozenIn(HashNamespace(held.lock.namespace))
		if home >= 0 && away >= 0 && home != away {
			w.seen["lease and its lock move at once"]++
		}
	}
}

// moveOn begins a move, or sends a step of one.
func (w *world) moveOn() {
	var open []*testMove
	for _, m := range w.moves {
		if !m.over() {
			open = append(open, m)
		}
	}
	switch kind := rapid.IntRange(0, 9).Draw(w.t, "move"); {
	case kind == 0 && len(w.moves) > 0: // a late repeat
		w.repeat(rapid.SampledFrom(w.moves).Draw(w.t, "late move"))
	case len(open) > 0 && kind < 9:
		w.advance(rapid.SampledFrom(open).Draw(w.t, "open move"))
	case !w.holding:
		w.beginMove()
	}
}

func (w *world) beginMove() {
	from := rapid.IntRange(0, len(w.groups)-1).Draw(w.t, "from")
	names := slices.DeleteFunc(w.namesAt(from), func(n string) bool {
		return slices.ContainsFunc(w.moves, func(m *testMove) bool { return !m.over() && slices.Contains(m.names, n) })
	})
	if len(names) == 0 {
		return
	}
	m := &testMove{from: from, to: (from + rapid.IntRange(1, len(w.groups)-1).Draw(w.t, "to")) % len(w.groups)}
	m.names = rapid.SliceOfNDistinct(rapid.SampledFrom(names), 1, len(names), rapid.ID[string]).Draw(w.t, "names")
	m.move = &leasepb.Move{Number: uint64(len(w.moves) + 1)}
	for _, n := range m.names {
		m.move.Ranges = append(m.move.Ranges, around(n))
	}
	w.moves = append(w.moves, m)
	w.advance(m)
}

// advance sends one of the steps that can come next.
func (w *world) advance(m *testMove) {
	switch {
	case m.committed && !m.activated:
		w.send1(m, m.to, &leasepb.Command{Op: &leasepb.Command_Activate{Activate: &leasepb.Activate{
			Move: m.move, ChunkCount: uint64(len(m.chunks)), Checksum: m.checksum,
		}}})
	case m.committed:
		w.send1(m, m.from, &leasepb.Command{Op: &leasepb.Command_Purge{Purge: &leasepb.Purge{Move: m.move}}})
	case m.cancelled:
		switch rapid.IntRange(0, 4).Draw(w.t, "cancelled") {
		case 0, 1:
			w.send1(m, m.from, &leasepb.Command{Op: &leasepb.Command_Thaw{Thaw: &leasepb.Thaw{Move: m.move}}})
		case 2, 3:
			w.send1(m, m.to, &leasepb.Command{Op: &leasepb.Command_Discard{Discard: &leasepb.Discard{Move: m.move}}})
		default: // too early or late
			w.send1(m, m.from, m.freeze())
		}
	case w.holding && m.imported == len(m.chunks) && m.chunks != nil: // no commit during a backup
	case !w.holding && rapid.IntRange(0, 11).Draw(w.t, "cancel") == 0:
		m.cancelled = true
		w.seen["move cancelled"]++
	case m.chunks == nil:
		w.send1(m, m.from, m.freeze())
	case m.imported == len(m.chunks):
		if m.damaged {
			w.t.Fatalf("move %d: a damaged range was imported", m.move.Number)
		}
		m.committed = true
	default:
		seq := m.imported
		if rapid.IntRange(0, 5).Draw(w.t, "odd chunk") == 0 {
			seq = rapid.IntRange(0, len(m.chunks)-1).Draw(w.t, "seq")
		}
		w.send1(m, m.to, m.importChunk(seq))
	}
}

func (m *testMove) freeze() *leasepb.Command {
	return &leasepb.Command{Op: &leasepb.Command_Freeze{Freeze: &leasepb.Freeze{Move: m.move}}}
}

func (m *testMove) importChunk(seq int) *leasepb.Command {
	i := &leasepb.Import{Move: m.move, ChunkIndex: uint64(seq), Chunk: m.chunks[seq]}
	if seq == len(m.chunks)-1 {
		i.ChunkCount, i.Checksum = uint64(len(m.chunks)), m.checksum
	}
	return &leasepb.Command{Op: &leasepb.Command_Import{Import: i}}
}

// send1 delivers a step and evaluates the result.
func (w *world) send1(m *testMove, to int, cmd *leasepb.Command) {
	m.sent = append(m.sent, sentStep{to, cmd})
	r := w.apply(to, cmd)
	ok := r.Code == leasepb.Code_OK
	if !ok {
		w.seen[stepName(cmd)+" refused"]++
	}
	switch cmd.Op.(type) {
	case *leasepb.Command_Freeze:
		if p := w.groups[to].state.FrozenRange(m.move.Number); ok && p != nil {
			w.export(m, p)
		}
	case *leasepb.Command_Import:
		switch r.Code {
		case leasepb.Code_OK, leasepb.Code_MOVE_GAP:
			if g := w.groups[to].state.stagedRange(m.move.Number); g != nil {
				m.imported = int(g.chunkCount)
			}
		case leasepb.Code_INVALID:
			w.seen["damaged range refused"]++
			m.cancelled = true
		default:
			w.t.Fatalf("%v: %v", cmd, r)
		}
	case *leasepb.Command_Activate:
		if !ok {
			w.t.Fatalf("%v: %v", cmd, r)
		}
		m.activated = true
	case *leasepb.Command_Purge:
		if !ok {
			w.t.Fatalf("%v: %v", cmd, r)
		}
		m.purged = true
		w.seen["move completed"]++
	case *leasepb.Command_Thaw:
		if !ok {
			w.t.Fatalf("%v: %v", cmd, r)
		}
		m.thawed = true
	case *leasepb.Command_Discard:
		if !ok {
			w.t.Fatalf("%v: %v", cmd, r)
		}
		m.discarded = true
	}
}

func stepName(cmd *leasepb.Command) string {
	switch cmd.Op.(type) {
	case *leasepb.Command_Freeze:
		return "freeze"
	case *leasepb.Command_Import:
		return "import"
	case *leasepb.Command_Activate:
		return "activate"
	case *leasepb.Command_Purge:
		return "purge"
	case *leasepb.Command_Thaw:
		return "thaw"
	}
	return "discard"
}

// export cuts the exported range into chunks, and sometimes damages one byte.
func (w *world) export(m *testMove, p *ExportedRange) {
	if m.chunks != nil {
		return
	}
	var b bytes.Buffer
	if err := p.Encode(&b); err != nil {
		w.t.Fatal(err)
	}
	data := b.Bytes()
	m.checksum = xxhash.Sum64(data)
	switch rapid.IntRange(0, 19).Draw(w.t, "damage") {
	case 0:
		m.checksum++
		m.damaged = true
	case 1:
		data = data[:len(data)-1]
		m.checksum = xxhash.Sum64(data)
		m.damaged = true
	}
	m.chunks = slices.Collect(slices.Chunk(data, max(1, len(data)/rapid.IntRange(1, 4).Draw(w.t, "chunks"))))
}

// repeat sends an old step again. If its move has ended, or the step was applied, the
// state does not change (R1).
func (w *world) repeat(m *testMove) {
	if len(m.sent) == 0 {
		return
	}
	w.repeatStep(m, rapid.SampledFrom(m.sent).Draw(w.t, "step again"))
}

func (w *world) repeatStep(m *testMove, step sentStep) {
	if _, late := step.cmd.Op.(*leasepb.Command_Freeze); late && !m.over() {
		w.send1(m, step.to, step.cmd)
		return
	}
	if _, late := step.cmd.Op.(*leasepb.Command_Import); late && !m.over() {
		return // the mover sends chunks in order, and repeats a missing one
	}
	before := encode(w.t, w.groups[step.to].state.Snapshot())
	if r := w.apply(step.to, step.cmd); r.Code != leasepb.Code_OK {
		w.seen[stepName(step.cmd)+" refused"]++
	}
	if !bytes.Equal(before, encode(w.t, w.groups[step.to].state.Snapshot())) {
		w.t.Fatalf("group %d: a repeated %v changed the state", step.to, step.cmd)
	}
}

func (w *world) repeatSteps() {
	for _, m := range w.moves {
		for _, step := range m.sent {
			w.repeatStep(m, step)
		}
	}
}

// endMoves completes or cancels all open moves.
func (w *world) endMoves() {
	for _, m := range w.moves {
		for i := 0; !m.over(); i++ {
			if i > 1000 {
				w.t.Fatalf("move %d does not end", m.move.Number)
			}
			w.advance(m)
		}
	}
	w.moving = false
}

// stateToMerge returns the exported range that a Thaw or Activate will merge, or nil.
func (w *world) stateToMerge(to int, cmd *leasepb.Command) *State {
	s := w.groups[to].state
	if cmd.GetFreeze() != nil {
		w.noteSides(s, cmd)
	}
	if op := cmd.GetThaw(); op != nil {
		if p := s.FrozenRange(op.Move.Number); p != nil {
			return p.state
		}
		w.seen["thaw before freeze"]++
	}
	if op := cmd.GetActivate(); op != nil {
		if g := s.stagedRange(op.Move.Number); g != nil && g.exportedRange != nil {
			return g.exportedRange.state
		}
	}
	return nil
}

// noteSides counts the kinds of records that a Freeze will separate.
func (w *world) noteSides(s *State, cmd *leasepb.Command) {
	m := newRangeMove(cmd.GetFreeze().Move)
	if s.FrozenRange(m.number) != nil || !s.activeRanges.containsRanges(m.ranges) {
		return
	}
	s.derived.lockEntries.Scan(func(p *lockEntry) bool {
		home, at := m.ranges.containsHash(p.lease.HomeHash()), m.ranges.containsHash(HashNamespace(p.lock.namespace))
		if p.isWaiting() && home != at && s.OwnsHash(p.lease.HomeHash()) && s.queuedRequest(p.arrivalNumber).transactionID == (TransactionID{}) {
			if s.queuedRequest(p.arrivalNumber).isForLockGroup() {
				w.seen["request separated from its lease"]++
			} else {
				w.seen["request cut by a move"]++
			}
		}
		return true
	})
}

// watch checks the effect of a step.
func (w *world) watch(to int, cmd *leasepb.Command, o Outcome, exported *State) {
	for _, n := range slices.Concat(territories...) {
		owners := 0
		for _, g := range w.groups {
			if g.state.OwnsHash(HashNamespace(n)) {
				owners++
			}
		}
		if owners > 1 {
			w.t.Fatalf("after %v: namespace %s is active in %d groups", cmd, n, owners)
		}
	}
	if w.tokens == nil {
		w.tokens = make(map[lockName]uint64)
	}
	for _, e := range o.Events {
		if e.Type == leasepb.EventType_EVENT_ACQUIRED {
			name := lockName{e.Namespace, e.Lock}
			if e.Token <= w.tokens[name] {
				w.t.Fatalf("group %d after %v: token %d of %v, after %d", to, cmd, e.Token, name, w.tokens[name])
			}
			w.tokens[name] = e.Token
		}
	}
	s := w.groups[to].state
	if o.Result.Code != leasepb.Code_OK {
		return
	}
	if op := cmd.GetFreeze(); op != nil && o.ActiveRangesChanged {
		w.frozen(s, s.FrozenRange(op.Move.Number).state, o)
	}
	if exported != nil {
		w.merged(s, exported, cmd, o)
	}
	if cmd.GetThaw() != nil && o.ActiveRangesChanged {
		w.seen["thawed"]++
	}
}

func (w *world) frozen(s, exported *State, o Outcome) {
	w.seen["holder moved"] += exported.derived.lockEntries.Len() - exported.derived.waiterCount
	w.seen["waiter moved"] += exported.derived.waiterCount
	w.seen["intent moved"] += exported.derived.intents.Len()
	w.seen["ended lease moved"] += exported.endedLeases.Len()
	w.seen["key moved"] += exported.keyRecords.Len()
	w.seen["lock-delay moved"] += exported.derived.lockDelays.Len()
	w.seen["remote lease moved"] += exported.derived.remoteLeaseCount
	w.seen["restarted by a freeze"] += len(o.TransactionsToCoordinate)
	exported.transactions.Scan(func(t *transaction) bool {
		if t.isPending() {
			w.seen["transaction moved"]++
		} else {
			w.seen["commit moved"]++
		}
		return true
	})
	s.leases.Scan(func(l *lease) bool {
		if l.isRemote && exported.OwnsHash(l.id.HomeHash()) {
			w.seen["lease became remote"]++
		}
		return true
	})
}

// merged checks that no record of an exported range is lost or doubled, except those that
// the outcome reports as ended.
func (w *world) merged(s, exported *State, cmd *leasepb.Command, o Outcome) {
	if o.ActiveRangesChanged {
		w.noteMerge(s, exported, o)
	}
	gone := make(map[string]bool)
	for _, e := range o.Events {
		gone[fmt.Sprint(e.Lease, e.Namespace, e.Lock)] = true
	}
	exported.derived.lockEntries.Scan(func(p *lockEntry) bool {
		now := s.lockEntry(p.lease, p.lock)
		if x := s.lockRecord(p.lock); p.isWaiting() && x != nil && x.intent != nil && x.intent.lease == p.lease {
			return true // a queued Prepare that was granted
		}
		if (now == nil || now.token != p.token) && !gone[fmt.Sprint(p.lease, p.lock.namespace, p.lock.lock)] {
			w.t.Fatalf("after %v: the entry of %v for %v is lost", cmd, p.lease, p.lock)
		}
		return true
	})
	exported.locks.Scan(func(l *lockRecord) bool {
		var before, after []ID
		for p := range l.queue.allEntries {
			if now := s.lockEntry(p.lease, p.lock); now != nil && now.isWaiting() {
				before = append(before, p.lease)
			}
		}
		if now := s.lockRecord(l.name); now != nil {
			for p := range now.queue.allEntries {
				after = append(after, p.lease)
			}
		}
		if !slices.Equal(before, after) {
			w.t.Fatalf("after %v: the queue of %v was %v, and is %v", cmd, l.name, before, after)
		}
		return true
	})
	exported.leases.Scan(func(l *lease) bool {
		if now := s.leaseRecord(l.id); !l.isRemote && now == nil && !l.isOneShot {
			w.t.Fatalf("after %v: lease %v is lost", cmd, l.id)
		} else if !l.isRemote && now != nil && (now.isRemote || now.ttlMillis != l.ttlMillis || now.owner != l.owner) {
			w.t.Fatalf("after %v: lease %v is another", cmd, l.id)
		} else if l.isRemote && now != nil && now.isRemote {
			for f := range l.remoteNamespaces.all {
				if f.isClosed && now.remoteNamespaces.isOpenUnder(f.namespace, f.decisionNumber) {
					w.t.Fatalf("after %v: namespace %s is open again for lease %v", cmd, f.namespace, l.id) // R27
				}
			}
		}
		return true
	})
	exported.keyRecords.Scan(func(k *keyRecord) bool {
		// The merge ends the waits of a lease that has ended, and the key of a failed request is deleted (R8).
		hasFailed := k.isPending() && slices.ContainsFunc(o.AttemptResults, func(r AttemptResult) bool {
			return r.Lease == k.lease && r.refusalCode == leasepb.Code_LEASE_NOT_FOUND
		})
		if now := s.keyRecord(k.homeHash, k.hash); now == nil && !hasFailed || now != nil && now.isPending() && !k.isPending() {
			w.t.Fatalf("after %v: key %x is lost", cmd, k.hash)
		}
		return true
	})
	exported.endedLeases.Scan(func(e *endedLease) bool {
		if s.endedLease(e.id) == nil && !slices.ContainsFunc(o.FullyReleasedLeases, func(d FullyReleasedLease) bool { return d.Lease == e.id }) {
			w.t.Fatalf("after %v: the end of lease %v is lost", cmd, e.id)
		}
		return true
	})
	if s.counter < exported.counter {
		w.t.Fatalf("after %v: the counter is %d, that of the exported range %d", cmd, s.counter, exported.counter) // R16
	}
}

// noteMerge counts the kinds of records that both sides had.
func (w *world) noteMerge(s, exported *State, o Outcome) {
	w.seen["restarted by a merge"] += len(o.DecidedTransactions)
	for _, e := range o.Events {
		switch {
		case e.Type == leasepb.EventType_EVENT_ACQUIRED && e.Token != e.Index:
			w.seen["finished by a move"]++
		case e.Type == leasepb.EventType_EVENT_RELEASED, e.Type == leasepb.EventType_EVENT_EXPIRED:
			w.seen["dropped by a move"]++
		}
	}
	exported.leases.Scan(func(l *lease) bool {
		now := s.liveLease(l.id)
		switch {
		case l.isRemote && now == nil && s.OwnsHash(l.id.HomeHash()) && s.endedLease(l.id) == nil:
			w.seen["dangling lease removed"]++
		case l.isRemote && now != nil && !now.isRemote:
			w.seen["remote lease merged with home"]++
		case !l.isRemote && now != nil && now.uses.held > l.uses.held:
			w.seen["home merged with remote lease"]++
		}
		return true
	})
}

// A freeze ends requests that the new limit of a permit lock excludes. If a remote lease has no locks
// left then, its record does not stay with a namespace that the group does not own any more.
func TestFreezeLeavesNoIdleLease(t *testing.T) {
	got := newScript(t).run(`
own p,p2
create b ns=p
create f ns=p2
acquire p/k:permit:5/5 b
prepare 1 p/x e ns=h stays
finish commit 1 p e locks=p/x:2 decision=5
release p/x e
prepare 2 p/k:permit:4/5 e wait=60s attempt=1/1
acquire p/k:permit:1/5 f wait=60s attempt=1/2
budget 0
acquire p/k:permit:1/2 c ns=p oneshot resize
freeze 1 p
snapshot
----
`)
	_, frozen, _ := strings.Cut(got, "\nfreeze 1 p: ok\n")
	if !strings.Contains(frozen, "cancelled p/k e (resized)") || !strings.Contains(frozen, "unused p e decision=5") {
		t.Error(got)
	}
}

// withHalfAnImport returns a group that has received the first of a move's two chunks.
func withHalfAnImport(t *testing.T) *State {
	s := formatScript{newScript(t), Format}
	s.do("own jobs", "acquire jobs/x a oneshot", "freeze 1 jobs", "export 1", "group b", "own far",
		"import 1 jobs part=1/2")
	if err := s.state.Check(); err != nil || len(s.state.stagedRanges) != 1 {
		t.Fatalf("%d staged ranges: %v", len(s.state.stagedRanges), err)
	}
	return s.state
}

func TestCheckSeesMalformedImports(t *testing.T) {
	for name, damage := range map[string]func(*stagedRange){
		"nothing received":         func(g *stagedRange) { g.chunkCount, g.chunks = 0, nil },
		"a chunk is missing":       func(g *stagedRange) { g.chunks = nil },
		"chunks after the last":    func(g *stagedRange) { g.isComplete = true },
		"chunks before the stream": func(g *stagedRange) { g.stream.id = 1 },
	} {
		s := withHalfAnImport(t)
		if damage(s.stagedRanges[0]); s.Check() == nil {
			t.Errorf("%s: Check passes", name)
		}
	}
}

// A restore must fail rather than continue without the content of a range.
func TestHalfAnImportCannotBeKept(t *testing.T) {
	if err := withHalfAnImport(t).keepRanges(wholeHashSpace); err == nil {
		t.Error("keepRanges succeeds")
	}
}

func TestOpenMovesNeedRisingNumbers(t *testing.T) {
	staged := func(number, hash uint64) *stagedRange {
		move := rangeMove{number: number, ranges: hashRanges{{First: hash, Last: hash}}}
		return &stagedRange{rangeMove: move, chunkCount: 1, isComplete: true}
	}
	for second, isValid := range map[uint64]bool{1: false, 2: false, 3: true} {
		s := New()
		s.isInitialized, s.stagedRanges = true, []*stagedRange{staged(2, 10), staged(second, 20)}
		if err := s.checkMoves(); (err == nil) != isValid {
			t.Errorf("move %d after move 2: got %v", second, err)
		}
	}
}
