package lease

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"

	"lockd/lease/leasepb"
)

var update = flag.Bool("update", false, "rewrite the expected parts of testdata/*.txt")

// TestScripts runs testdata/*.txt. A script has blocks of commands for one group. After
// each block and ---- come the result of every command, its events (by index), timers (+
// started, - stopped), answers to attempts that waited, and changes of transactions; then
// all locks, transactions, and leases with locks in other groups.
//
//	create LEASE [ns=jobs] [ttl=30s] [delay=0s]
//	acquire LOCK,... LEASE [oneshot] [direct=N] [ttl=30s] [wait=0s] [attempt=BOOT/NUMBER] [try=N] [owner=TEXT]
//	release LOCK LEASE [token=N] [withdrawAttempt]
//	release-all [LOCK,...] LEASE [step=begin|part|probe|forget] [number=N] [in=NAMESPACE,...]
//	cancel LOCK LEASE attempt=BOOT/NUMBER [try=N] [reason=wait|client|node] [unclaimed=KEY index=N]
//	end LEASE                             force LOCK [token=N] [reason=TEXT]
//	expire LEASE,...                      open LOCK index=N      forget KEY index=N [ns=jobs]
//	prepare NUMBER LOCK,... LEASE [stays] [wait=0s] [attempt=BOOT/NUMBER] [try=N] [owner=TEXT]
//	decide commit|abort|restart NUMBER LEASE [locks=LOCK:TOKEN,...] [code=CODE]
//	finish commit|abort NUMBER NAMESPACE LEASE [locks=LOCK:TOKEN,...] [decision=N]
//	finished NUMBER NAMESPACE,... LEASE   empty NAMESPACE LEASE decision=N
//	idle NAMESPACE LEASE                  drop NAMESPACE LEASE [expired] [delay=0s] [reason=TEXT]
//	trim NAMESPACE LEASE [decision=N]
//	dropped NAMESPACE LEASE [locks=LOCK:TOKEN,...]
//	lost NAMESPACE,... [delay=0s]         own all|none|NAMESPACE,...
//	lock LOCK                             lease LEASE
//	snapshot                              timers
//	budget RECORDS                        proceed
//	freeze|thaw|purge|discard NUMBER all|NAMESPACE,...
//	export NUMBER                         group NAME
//	import NUMBER NAMESPACE,... [part=1/1] [of=NUMBER] [damaged]
//	activate NUMBER NAMESPACE,... [chunks=N]
//
// budget applies to all later entries. group switches to another group, which is created
// without ranges when it is first named; a script begins in group a. export stores the
// frozen range of a move, for import and activate in any group. Open moves are printed
// last, with their records.
//
// A LOCK is namespace/name, followed by :shared or :permit:2/5 for these modes. Every
// command takes key=, body= and term=, the term of the command: the entry has term 1, and
// so have the leader's commands by default. A lease gets its home (ns=) where a file
// first names it. With the word numbered, the attempt of a command is its number in a session, and
// heard=NUMBER reports an earlier one. acquire and prepare take meta=TEXT, and "values LOCK" prints the
// owners and the metadata of a lock. With the word withdraw, an acquire is its own withdrawal,
// with supersede it replaces others, with any it asks for one of its locks, and with again it repeats a failed run.
// rank=N implies supersede, and "clear LOCK [rank=N]" clears the rank of a lock.
// place=N [moved=N] is the arrival number to which an acquire returns, and the last move before it left.
// hold=DURATION is the minimum hold of a new lease, a Prepare or a registration. A lock shows it as hold=TOKEN while
// its holder is there, and then as closed=TOKEN.
// batch_script_test.go has the commands for batches, slot_script_test.go the notation for slots,
// txn_early_test.go the one for early rounds, and history_test.go the one for reports.
func TestScripts(t *testing.T) {
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("no scripts: %v", err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			want, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			got := newScript(t).run(string(want))
			if *update {
				if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
					t.Fatal(err)
				}
				return
			}
			if got != string(want) {
				t.Errorf("%s differs; run with -update and review the diff. Got:\n%s", file, got)
			}
		})
	}
}

// script has a state, and the names that a script gives to leases, keys and groups.
type script struct {
	t      *testing.T
	state  *State
	index  uint64
	leases map[string]ID
	names  map[ID]string
	keys   map[KeyHash]string
	tokens map[lockName]uint64 // the greatest token in any group
	out    strings.Builder

	group   string // name of the group that state belongs to
	groups  map[string]*State
	exports map[string][]byte             // by number of the move
	log     map[string][]*leasepb.Command // applied commands, by group
}

func newScript(t *testing.T) *script {
	s := &script{
		t:      t,
		state:  New(),
		leases: make(map[string]ID),
		names:  make(map[ID]string),
		keys:   make(map[KeyHash]string),
		tokens: make(map[lockName]uint64),

		group: "a", groups: make(map[string]*State), exports: make(map[string][]byte), log: make(map[string][]*leasepb.Command),
	}
	s.own("all")
	return s
}

func ownAll() *leasepb.Command {
	return &leasepb.Command{Format: Format, Op: &leasepb.Command_ClaimInitialRanges{ClaimInitialRanges: &leasepb.ClaimInitialRanges{
		Ranges: []*leasepb.HashRange{{First: 0, Last: ^uint64(0)}},
	}}}
}

// run returns the script with the actual results in place of the expected ones.
func (s *script) run(text string) string {
	var block []string
	expected := false // below a ----
	for line := range strings.Lines(text) {
		trimmed := strings.TrimSpace(line)
		switch {
		case trimmed == "----":
			s.out.WriteString("----\n")
			for _, command := range block {
				s.command(command)
			}
			s.locks()
			s.transactions()
			s.lanes()
			s.moves()
			block, expected = nil, true
		case expected && trimmed == "":
			expected = false
			s.out.WriteString("\n")
		case expected:
		default:
			s.out.WriteString(line)
			if trimmed != "" && !strings.HasPrefix(trimmed, "#") {
				block = append(block, trimmed)
			}
		}
	}
	if len(block) > 0 {
		s.t.Errorf("commands without a ---- behind them: %q", block)
	}
	return s.out.String()
}

func (s *script) printf(format string, args ...any) { fmt.Fprintf(&s.out, format, args...) }

func (s *script) command(line string) {
	c := parseCall(s.t, line)
	switch c.verb {
	case "own":
		s.own(c.arg(0))
	case "snapshot":
		s.snapshot()
	case "budget":
		budget, err := strconv.Atoi(c.arg(0))
		if err != nil {
			s.t.Fatal(err)
		}
		s.state.recordBudget = budget
	case "lane-budget":
		s.state.laneBudget = int64(s.parseNumber(c.arg(0)))
	case "group":
		s.groups[s.group] = s.state
		s.group = c.arg(0)
		if s.state = s.groups[s.group]; s.state == nil {
			s.state = New()
		}
	case "export":
		s.export(c)
	case "timers":
		s.printf("timers:")
		s.state.Timers(func(change TimerChange) bool {
			s.printf(" %s", s.timer(change))
			return true
		})
		s.printf("\n")
	case "lock":
		name := parseLock(s.t, c.arg(0)).lock
		v := s.state.Lock(name.namespace, name.lock)
		s.printf("lock %v: mode=%s limit=%d held=%d queue=%d last=%d index=%d closed=%v\n", name,
			mode(v.Mode), v.Limit, len(v.Holders), v.QueueLength, v.LastToken, v.Index, v.InLockDelay)
	case "history":
		s.printHistory(parseLock(s.t, c.arg(0)).lock)
	case "confirm":
		s.printConfirmation(line, c)
	case "values":
		s.printValues(parseLock(s.t, c.arg(0)).lock)
	case "lease":
		v, ok := s.state.Lease(s.lease(c))
		if !ok {
			s.printf("lease %s: gone\n", c.arg(0))
			break
		}
		s.printf("lease %s: locks=(%s) waiting=(%s)", c.arg(0), s.grants(v.Locks), s.grants(v.Waiting))
		lost, total := s.state.LostLocks(s.lease(c))
		for _, l := range lost {
			s.printf(" lost=%s/%s:%d (%s)", l.Lock.Namespace, l.Lock.Lock, l.Token, l.Reason)
		}
		if total > len(lost) {
			s.printf(" and %d more", total-len(lost))
		}
		s.printf("\n")
	default:
		s.apply(line, c)
	}
	if err := errors.Join(s.state.Check(), checkLeaseSearch(s.state)); err != nil {
		s.t.Errorf("after %q: %v", line, err)
	}
}

func (s *script) printValues(name lockName) {
	v := s.state.Lock(name.namespace, name.lock)
	s.printf("values %v:", name)
	for _, h := range v.Holders {
		s.printf(" %s:%d=%s", s.names[IDFromBytes(h.Lease)], h.Token, valuesText(h.Owner, newMetadataPairs(h.Metadata)))
	}
	for _, w := range v.Queue {
		s.printf(" %s:waits=%s", s.names[IDFromBytes(w.Lease)], valuesText(w.Owner, newMetadataPairs(w.Metadata)))
	}
	s.printf(" index=%d\n", v.Index)
}

func valuesText(owner string, metadata []metadataPair) string {
	for _, pair := range metadata {
		owner += "/" + pair.value
	}
	return owner
}

func (c call) metadata() []*leasepb.MetadataPair {
	if text := c.option("meta", ""); text != "" {
		return []*leasepb.MetadataPair{{Key: c.option("metakey", "k"), Value: text}}
	}
	return nil
}

func (s *script) own(what string) {
	s.state, s.tokens, s.log[s.group] = New(), make(map[lockName]uint64), nil
	if what == "none" {
		return
	}
	cmd := ownAll()
	if what != "all" {
		own := cmd.GetClaimInitialRanges()
		own.Ranges = nil
		for name := range strings.SplitSeq(what, ",") {
			own.Ranges = append(own.Ranges, &leasepb.HashRange{First: HashNamespace(name), Last: HashNamespace(name)})
		}
	}
	s.applied(0, cmd)
}

// applied applies a command and adds it to the log.
func (s *script) applied(index uint64, cmd *leasepb.Command) Outcome {
	s.log[s.group] = append(s.log[s.group], cmd)
	return s.state.Apply(index, 1, cmd)
}

// snapshot replaces the state by its restored snapshot.
func (s *script) snapshot() {
	var b bytes.Buffer
	if err := s.state.Snapshot().Encode(&b); err != nil {
		s.t.Fatal(err)
	}
	restored, err := DecodeSnapshot(&b)
	if err != nil {
		s.t.Fatal(err)
	}
	restored.recordBudget, restored.laneBudget = s.state.recordBudget, s.state.laneBudget
	s.state = restored
}

func (s *script) apply(line string, c call) {
	s.index += 7 // clients must not see the log's index (R16)
	o := s.applied(s.index, s.build(c))
	s.printf("%s: %s\n", line, s.result(o.Result))
	for _, e := range o.Events {
		s.printf("  %d %s %s/%s %s", e.Index, kindName(e.Type), e.Namespace, e.Lock, s.names[e.Lease])
		if e.Token != 0 {
			s.printf(":%d%s", e.Token, slotsText(e.Slots(), e.Resources()))
		}
		if e.Reason != "" {
			s.printf(" (%s)", e.Reason)
		}
		if e.HasExitStatus {
			s.printf(" status=%d", e.ExitStatus)
		}
		s.printf("\n")
		s.watchTokens(e)
	}
	for _, change := range o.Timers {
		s.printf("  timer %s\n", s.timer(change))
	}
	for _, n := range o.DecidedTransactions {
		s.printf("  over %s\n", numberText(n.Number))
	}
	for _, n := range o.TransactionsToCoordinate {
		s.printf("  begun transaction %s\n", numberText(n.Number))
	}
	if o.ActiveRangesChanged {
		s.printf("  moved\n")
	}
	for _, d := range o.EmptyRemoteLeases {
		s.printf("  unused %s %s decision=%s\n", d.Namespace, s.names[d.Lease], numberText(d.DecisionNumber))
	}
	for _, d := range o.IdleRemoteLeases {
		s.printf("  idle %s %s\n", d.Namespace, s.names[d.Lease])
	}
	for _, e := range o.FullyReleasedLeases {
		s.printf("  ended %s: %s\n", s.names[e.Lease], s.result(e.Result))
	}
	for _, a := range o.AttemptResults {
		s.printf("  answer %d/%d %s: %s\n", a.Attempt.Boot, a.Attempt.Number, s.names[a.Lease], s.result(a.Result()))
	}
}

// watchTokens checks that the tokens of each lock grow (S2).
func (s *script) watchTokens(e Event) {
	if e.Type != leasepb.EventType_EVENT_ACQUIRED {
		return
	}
	name := lockName{namespace: e.Namespace, lock: e.Lock}
	if e.Token <= s.tokens[name] {
		s.t.Errorf("lock %v: token %d after %d", name, e.Token, s.tokens[name])
	}
	s.tokens[name] = e.Token
}

func (s *script) result(r *leasepb.Result) string {
	text := strings.ToLower(r.Code.String()) + registrationText(r) + s.successorText(r)
	for _, d := range r.Trimmed {
		text += fmt.Sprintf(" trimmed=%s:%d", d.Namespace, d.DecisionNumber)
	}
	if len(r.Grants) > 0 {
		text += " granted=(" + s.grants(r.Grants) + ")"
	}
	if len(r.Released) > 0 {
		text += " released=(" + s.grants(r.Released) + ")"
	}
	for _, l := range r.NotHeld {
		text += " not-held=" + l.Namespace + "/" + l.Lock
	}
	for _, l := range r.BlockedBy {
		text += " blocked-by=" + l.Namespace + "/" + l.Lock
	}
	if r.Cancelled {
		text += " cancelled"
	}
	if r.HasIdempotencyKey {
		text += " keyed"
	}
	if r.Transaction != nil {
		text += " transaction=" + numberText(r.Transaction.Number)
	}
	if r.Replayed {
		text += " replayed"
	}
	if r.Forced {
		text += " forced"
	}
	if r.Repeated {
		text += " repeated"
	}
	if r.More {
		text += " more"
	}
	if r.LastToken != 0 {
		text += fmt.Sprintf(" last=%d", r.LastToken)
	}
	for _, l := range r.UnnotedLosses {
		text += fmt.Sprintf(" unnoted=%s/%s %s:%d", l.Lock.Namespace, l.Lock.Lock, s.names[IDFromBytes(l.Lease)], l.Token)
	}
	if r.ReleaseNumber != 0 {
		text += fmt.Sprintf(" number=%d", r.ReleaseNumber)
	}
	if r.HasKeyWithoutSteps {
		text += " without-steps"
	}
	if r.MoveNumber != 0 {
		text += fmt.Sprintf(" move=%d", r.MoveNumber)
	}
	if r.NextChunk != 0 {
		text += fmt.Sprintf(" seq=%d", r.NextChunk)
	}
	if len(r.RemoteNamespaces) > 0 {
		text += " remote=" + strings.Join(r.RemoteNamespaces, ",")
	}
	return text + s.outcomesText(r.Outcomes)
}

func (s *script) grants(list []*leasepb.Grant) string {
	var texts []string
	for _, g := range list {
		text := fmt.Sprintf("%s/%s %s", g.Namespace, g.Lock, s.names[IDFromBytes(g.Lease)])
		if g.Token != 0 {
			text += fmt.Sprintf(":%d", g.Token)
		}
		texts = append(texts, text+slotsText(g.Slots, g.Resources))
	}
	return strings.Join(texts, ", ")
}

func (s *script) timer(c TimerChange) string {
	var what string
	switch id := c.ID; id.Kind {
	case TimerLease:
		what = "lease " + s.names[id.Lease]
	case TimerWait:
		what = fmt.Sprintf("wait %s %s/%s %d/%d", s.names[id.Lease], id.Namespace, id.Lock, id.Boot, id.Number)
	case TimerLockDelay:
		what = fmt.Sprintf("delay %s/%s index=%d", id.Namespace, id.Lock, id.Number)
	case TimerLane:
		what = fmt.Sprintf("lane %s index=%d", s.keys[id.Key], id.Number)
	case TimerIdempotencyKey:
		what = fmt.Sprintf("key %s index=%d", s.keys[id.Key], id.Number)
	}
	if c.Stop {
		return "-" + what
	}
	if c.Remaining > 0 {
		what += fmt.Sprintf(" remaining=%v", c.Remaining)
	}
	if c.Promised > 0 {
		what += fmt.Sprintf(" promised=%v", c.Promised)
	}
	if c.RenewsFor > 0 {
		what += fmt.Sprintf(" floor=%v", c.RenewsFor)
	}
	return fmt.Sprintf("+%s %v", what, c.Duration)
}

// locks prints all locks.
func (s *script) locks() {
	s.state.locks.Scan(func(l *lockRecord) bool {
		s.printf("%v", l.name)
		entries := slices.Collect(l.allEntries)
		s.printLockEntries(" holders", entries[:l.holders.len()])
		s.printLockEntries(" queue", entries[l.holders.len():])
		if x := l.intent; x != nil {
			number := numberText(x.transactionID.Number)
			s.printf(" intent=(%s:%d%s of %s", s.names[x.lease], x.token, x.slots.text(), number)
			if x.alreadyHeld {
				s.printf(" own")
			}
			s.printf(")")
		}
		if r := l.rank(); r != nil {
			s.printf(" rank=%d", r.rank)
		}
		for _, c := range l.lockDelays {
			if c.hasHolder {
				s.printf(" hold=%d", c.index)
				continue
			}
			s.printf(" closed=%d", c.index)
			if c.mode != modeExclusive {
				s.printf(":%s", mode(c.mode))
			}
			if c.permits > 0 {
				s.printf("*%d%s", c.permits, slotsText(c.slots.numbers(), nil))
			}
		}
		s.printf("\n")
		return true
	})
}

// transactions prints all transactions, leases with remote namespaces, remote leases and
// ended leases.
func (s *script) transactions() {
	s.state.transactions.Scan(func(t *transaction) bool {
		s.printf("transaction %s %s", numberText(t.number), s.names[t.lease])
		if t.isPending() {
			s.printf(" pending")
		} else {
			s.printf(" committed=%s", numberText(t.decisionNumber))
			s.printf(" unacknowledged=%s", strings.Join(t.unacknowledged, ","))
		}
		for i, w := range t.requestedLocks {
			s.printf(" %v", w.lock)
			if !t.isPending() {
				s.printf(":%d", t.tokens[i])
			}
		}
		s.printf("\n")
		return true
	})
	s.state.leases.Scan(func(l *lease) bool {
		switch {
		case l.isRemote:
			s.printf("remote lease %s", s.names[l.id])
		case l.remoteNamespaces.len() > 0:
			s.printf("lease %s", s.names[l.id])
		default:
			return true
		}
		for f := range l.remoteNamespaces.all {
			s.printf(" %s=%s", f.namespace, numberText(f.decisionNumber))
		}
		s.printf("\n")
		return true
	})
	s.state.EndedLeases(func(id ID) bool {
		s.printf("ended lease %s unacknowledged=%s\n", s.names[id], strings.Join(s.state.endedLease(id).unacknowledged.names(), ","))
		return true
	})
}

// moves prints the open moves, with their records.
func (s *script) moves() {
	printRange := func(p *ExportedRange) {
		inside := *s
		inside.state, inside.out = p.state, strings.Builder{}
		inside.locks()
		inside.transactions()
		for line := range strings.Lines(inside.out.String()) {
			s.printf("  %s", line)
		}
		p.state.leases.Scan(func(l *lease) bool {
			if !l.isRemote && l.remoteNamespaces.len() == 0 {
				s.printf("  lease %s\n", s.names[l.id])
			}
			return true
		})
		p.state.keyRecords.Scan(func(k *keyRecord) bool {
			s.printf("  key %s\n", s.keys[k.hash])
			return true
		})
	}
	for _, p := range s.state.frozenRanges {
		s.printf("frozen by %d, counter %d:\n", p.moveNumber, p.state.counter)
		printRange(p)
	}
	for _, g := range s.state.stagedRanges {
		s.printf("staged by %d: %d chunks", g.number, g.chunkCount)
		if g.exportedRange == nil {
			s.printf("\n")
			continue
		}
		s.printf(", counter %d:\n", g.exportedRange.state.counter)
		printRange(g.exportedRange)
	}
}

func (s *script) export(c call) {
	p := s.state.FrozenRange(c.move().Number)
	if p == nil {
		s.printf("export %s: nothing\n", c.arg(0))
		return
	}
	var b bytes.Buffer
	if err := p.Encode(&b); err != nil {
		s.t.Fatal(err)
	}
	s.exports[c.arg(0)] = b.Bytes()
}

// move returns the move that the first two arguments name.
func (c call) move() *leasepb.Move {
	number, err := strconv.ParseUint(c.arg(0), 10, 64)
	if err != nil {
		c.t.Fatal(err)
	}
	m := &leasepb.Move{Number: number}
	if slices.Contains(c.args, "all") {
		m.Ranges = ownAll().GetClaimInitialRanges().Ranges
	} else if len(c.args) > 1 {
		for name := range strings.SplitSeq(c.arg(1), ",") {
			m.Ranges = append(m.Ranges, &leasepb.HashRange{First: HashNamespace(name), Last: HashNamespace(name)})
		}
	}
	return m
}

// buildMove fills in a command for a step of a move.
func (s *script) buildMove(c call, cmd *leasepb.Command) bool {
	data := s.exports[c.option("of", c.arg(0))]
	switch c.verb {
	case "freeze":
		cmd.Op = &leasepb.Command_Freeze{Freeze: &leasepb.Freeze{Move: c.move()}}
	case "thaw":
		cmd.Op = &leasepb.Command_Thaw{Thaw: &leasepb.Thaw{Move: c.move()}}
	case "purge":
		cmd.Op = &leasepb.Command_Purge{Purge: &leasepb.Purge{Move: c.move()}}
	case "discard":
		cmd.Op = &leasepb.Command_Discard{Discard: &leasepb.Discard{Move: c.move()}}
	case "activate":
		cmd.Op = &leasepb.Command_Activate{Activate: &leasepb.Activate{
			Move: c.move(), ChunkCount: c.number("chunks", 1), Checksum: xxhash.Sum64(data),
		}}
	case "import":
		part, of := 1, 1
		if text, ok := c.options["part"]; ok {
			if _, err := fmt.Sscanf(text, "%d/%d", &part, &of); err != nil {
				c.t.Fatal(err)
			}
		}
		i := &leasepb.Import{Move: c.move(), ChunkIndex: uint64(part - 1), Chunk: data[len(data)*(part-1)/of : len(data)*part/of]}
		if part == of {
			i.ChunkCount, i.Checksum = uint64(of), xxhash.Sum64(data)
		}
		if _, damaged := c.options["damaged"]; damaged {
			i.Chunk = slices.Concat(i.Chunk[1:], i.Chunk[:1])
		}
		cmd.Op = &leasepb.Command_Import{Import: i}
	default:
		return false
	}
	return true
}

func (s *script) printLockEntries(title string, entries []*lockEntry) {
	if len(entries) == 0 {
		return
	}
	var texts []string
	for _, p := range entries {
		text := s.names[p.lease]
		if p.token != 0 {
			text += fmt.Sprintf(":%d%s", p.token, p.slots.text())
		}
		switch p.mode {
		case modeShared:
			text += " shared"
		case modePermit:
			text += fmt.Sprintf(" %d of %d", p.permits, p.permitLimit)
		}
		texts = append(texts, text)
	}
	s.printf("%s=(%s)", title, strings.Join(texts, ", "))
}

func (s *script) lease(c call) ID {
	name := c.arg(len(c.args) - 1)
	if id, ok := s.leases[name]; ok {
		return id
	}
	var random [12]byte
	copy(random[:], name)
	id := NewID(c.option("ns", "jobs"), random)
	s.leases[name], s.names[id] = id, name
	return id
}

// build returns the command for a line of a script.
func (s *script) build(c call) *leasepb.Command {
	cmd := &leasepb.Command{AtUnixMs: int64(s.index), Term: c.number("term", 0), Ending: c.ending()}
	if c.has("at") {
		cmd.AtUnixMs = c.milliseconds("at", 0)
	}
	if name, ok := c.options["key"]; ok {
		hash := hashText(name)
		s.keys[hash] = name
		body := hashText(c.option("body", c.verb))
		cmd.Key = &leasepb.IdempotencyKey{Hash: hash[:], BodyHash: body[:]}
	}
	if c.has("numbered") {
		cmd.Request = c.attempt()
		s.keys[attemptIDOf(cmd.Request).sessionKey()] = c.option("attempt", "")
	}
	if id := c.number("heard", 0); id != 0 {
		cmd.Heard = []*leasepb.HeardRequest{{Id: id, HomeHash: HashNamespace(c.option("ns", "jobs"))}}
	}
	leader := c.number("term", 1)
	switch c.verb {
	case "create":
		id := s.lease(c)
		cmd.Op = &leasepb.Command_CreateLease{CreateLease: &leasepb.CreateLease{
			Lease: id[:], Namespace: c.option("ns", "jobs"), New: c.newLease(),
		}}
	case "acquire":
		id := s.lease(c)
		a := &leasepb.Acquire{Lease: id[:], WaitMs: c.milliseconds("wait", 0), Attempt: c.attempt(), Owner: c.option("owner", "")}
		for text := range strings.SplitSeq(c.arg(0), ",") {
			w := parseLock(s.t, text)
			w.resizes = c.has("resize")
			a.Locks = append(a.Locks, w.message())
		}
		if c.has("oneshot") {
			a.OneShot = c.newLease()
		}
		a.LockGroupDecision, a.Metadata = c.number("direct", 0), c.metadata()
		s.addressToLockGroup(c, cmd, a)
		a.Supersede, a.Rank = c.has("supersede") || c.has("rank"), c.number("rank", 0)
		a.Any, a.Again = c.has("any"), c.has("again")
		if c.has("place") {
			cmd.Place = &leasepb.Place{ArrivalNumber: c.number("place", 0), LastMove: c.number("moved", 0)}
		}
		if c.has("early") {
			cmd.Term = leader
			a.EarlyRound = &leasepb.EarlyRound{
				Number: c.number("early", 0), Ticket: c.number("ticket", s.state.counter), Votes: c.decided(),
			}
		}
		if c.has("withdraw") {
			MakeWithdrawal(a)
		}
		cmd.Op = &leasepb.Command_Acquire{Acquire: a}
	case "register", "regained", "keep":
		s.buildRegistration(c, cmd)
	case "release", "release-all":
		id := s.lease(c)
		r := &leasepb.Release{Lease: id[:], Multi: c.verb == "release-all", LockDelayMs: c.milliseconds("delay", 0)}
		if r.Multi {
			r.Namespace = c.option("ns", "jobs")
		}
		if len(c.args) > 1 {
			for text := range strings.SplitSeq(c.arg(0), ",") {
				name := parseLock(s.t, text).lock
				r.Locks = append(r.Locks, &leasepb.ReleaseRef{
					Namespace: name.namespace, Lock: name.lock, Token: c.number("token", 0),
				})
			}
		}
		r.Withdraw, r.WasWithdrawn = c.has("withdraw"), c.has("withdrawn")
		if c.has("step") {
			r.Step = leasepb.ReleaseStep(leasepb.ReleaseStep_value["RELEASE_STEP_"+strings.ToUpper(c.option("step", ""))])
			r.Namespace, r.ReleaseNumber = "", c.number("number", 0)
			r.Namespaces = strings.Fields(strings.ReplaceAll(c.option("in", ""), ",", " "))
			s.keys[partKey(KeyHash(cmd.Key.Hash), id, r.ReleaseNumber)] = fmt.Sprint(c.option("key", ""), "+", r.ReleaseNumber)
		}
		cmd.Op = &leasepb.Command_Release{Release: r}
	case "cancel":
		id := s.lease(c)
		reason := map[string]leasepb.CancelReason{
			"wait":   leasepb.CancelReason_CANCEL_WAIT_OVER,
			"client": leasepb.CancelReason_CANCEL_CLIENT_GONE,
			"node":   leasepb.CancelReason_CANCEL_NODE_GONE,
		}[c.option("reason", "wait")]
		if reason != leasepb.CancelReason_CANCEL_CLIENT_GONE {
			cmd.Term = leader
		}
		cmd.Op = &leasepb.Command_Cancel{Cancel: &leasepb.Cancel{
			Lease: id[:], Lock: parseLock(s.t, c.arg(0)).lock.lockRefMessage(), Attempt: c.attempt(), Reason: reason,
			WasDirect: c.number("direct", 0) == 1, ForLockGroup: c.number("hold", 0) == 1, OtherLocks: strings.Fields(strings.ReplaceAll(c.option("others", ""), ",", " ")),
		}}
		if key := c.option("unclaimed", ""); key != "" {
			hash := hashText(key)
			cmd.GetCancel().UnclaimedKey = &leasepb.RememberedKeyRef{
				Hash: hash[:], Index: c.number("index", 0), HomeHash: HashNamespace(c.option("ns", "jobs")),
			}
		}
	case "end":
		id := s.lease(c)
		cmd.Op = &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{
			Lease: id[:], Forced: c.has("forced"), Reason: c.option("reason", ""), LockDelayMs: c.delay(),
		}}
	case "ttl":
		id := s.lease(c)
		cmd.Term = leader
		cmd.Op = &leasepb.Command_ChangeLease{ChangeLease: &leasepb.ChangeLease{
			Lease: id[:], TtlMs: c.milliseconds("ttl", 0), PromisedMs: c.milliseconds("promised", 0),
		}}
	case "lose":
		id := s.lease(c)
		cmd.Op = &leasepb.Command_NoteLostLocks{NoteLostLocks: &leasepb.NoteLostLocks{Locks: []*leasepb.LostLock{{
			Lease: id[:], Lock: parseLock(s.t, c.arg(0)).lock.lockRefMessage(), Token: c.number("token", 0), Reason: c.option("reason", ""),
		}}}}
	case "lost":
		e := &leasepb.EndLostLeases{LockDelayMs: c.milliseconds("delay", 0)}
		for name := range strings.SplitSeq(c.arg(0), ",") {
			e.Ranges = append(e.Ranges, around(name))
		}
		cmd.Op = &leasepb.Command_EndLostLeases{EndLostLeases: e}
	case "force":
		cmd.Op = &leasepb.Command_ForceRelease{ForceRelease: &leasepb.ForceRelease{
			Lock: parseLock(s.t, c.arg(0)).lock.lockRefMessage(), Token: c.number("token", 0), Reason: c.option("reason", ""),
			LastToken: c.number("last", 0), NotedToken: c.number("noted", 0), LockDelayMs: c.delay(),
			NotedDelayMs: c.milliseconds("noteddelay", 0),
		}}
	case "clear":
		lock := parseLock(s.t, c.arg(0)).lock.lockRefMessage()
		cmd.Op = &leasepb.Command_ClearRank{ClearRank: &leasepb.ClearRank{Lock: lock, Rank: c.number("rank", 0)}}
	case "expire":
		cmd.Term = leader
		e := new(leasepb.Expire)
		for name := range strings.SplitSeq(c.arg(0), ",") {
			id := s.lease(call{args: []string{name}, options: c.options})
			e.Leases = append(e.Leases, id[:])
		}
		cmd.Op = &leasepb.Command_Expire{Expire: e}
	case "open":
		cmd.Term = leader
		cmd.Op = &leasepb.Command_EndLockDelay{EndLockDelay: &leasepb.EndLockDelay{Locks: []*leasepb.LockDelayRef{{
			Lock: parseLock(s.t, c.arg(0)).lock.lockRefMessage(), Index: c.number("index", 0),
		}}}}
	case "checkpoint":
		cmd.Term, cmd.Op = leader, &leasepb.Command_CheckpointTimers{CheckpointTimers: s.checkpoint(c)}
	case "proceed":
		cmd.Op = &leasepb.Command_ContinueUnfinished{ContinueUnfinished: &leasepb.ContinueUnfinished{}}
	case "forget":
		cmd.Term = leader
		hash := hashText(c.arg(0))
		cmd.Op = &leasepb.Command_ForgetKeys{ForgetKeys: &leasepb.ForgetKeys{Keys: []*leasepb.RememberedKeyRef{{
			Hash: hash[:], Index: c.number("index", 0), HomeHash: HashNamespace(c.option("ns", "jobs")),
		}}}}
	default:
		if !s.buildMove(c, cmd) && !s.buildBatch(c, cmd) {
			s.buildTransaction(c, cmd)
		}
	}
	return cmd
}

// checkpoint returns the checkpoint of a lease or, with an index, of a lock-delay.
func (s *script) checkpoint(c call) *leasepb.CheckpointTimers {
	left := c.milliseconds("left", 0)
	if c.has("promise") {
		id := s.lease(c)
		return &leasepb.CheckpointTimers{Promises: []*leasepb.PromiseCheckpoint{{Lease: id[:], RemainingMs: left}}}
	}
	if c.has("index") {
		ref := &leasepb.LockDelayRef{Lock: parseLock(s.t, c.arg(0)).lock.lockRefMessage(), Index: c.number("index", 0)}
		return &leasepb.CheckpointTimers{LockDelays: []*leasepb.LockDelayCheckpoint{{LockDelay: ref, RemainingMs: left}}}
	}
	id := s.lease(c)
	return &leasepb.CheckpointTimers{Leases: []*leasepb.LeaseCheckpoint{{Lease: id[:], RemainingMs: left}}}
}

// buildTransaction fills in a command of two-phase commit.
func (s *script) buildTransaction(c call, cmd *leasepb.Command) {
	id := s.lease(c)
	transaction := func(i int) *leasepb.TransactionID {
		n, err := parseTransactionNumber(c.arg(i))
		if err != nil {
			s.t.Fatal(err)
		}
		return TransactionID{HomeHash: id.HomeHash(), Number: n}.Message()
	}
	switch c.verb {
	case "prepare":
		a := &leasepb.Acquire{Lease: id[:], WaitMs: c.milliseconds("wait", 0), Attempt: c.attempt(), Owner: c.option("owner", "")}
		for text := range strings.SplitSeq(c.arg(1), ",") {
			w := parseLock(s.t, text)
			w.resizes = c.has("resize")
			a.Locks = append(a.Locks, w.message())
		}
		a.Metadata = c.metadata()
		cmd.Op = &leasepb.Command_Prepare{Prepare: &leasepb.Prepare{Transaction: transaction(0), Acquire: a, LeaseStays: c.has("stays")}}
		cmd.GetPrepare().HoldMs = c.milliseconds("hold", 0)
		cmd.GetPrepare().LeaseIsLong = c.has("long")
	case "decide":
		cmd.Term = c.number("term", 1)
		verdict, ok := leasepb.Verdict_value["VERDICT_"+strings.ToUpper(c.arg(0))]
		if !ok {
			s.t.Fatalf("no verdict %q", c.arg(0))
		}
		cmd.Op = &leasepb.Command_Decide{Decide: &leasepb.Decide{
			Transaction: transaction(1), Verdict: leasepb.Verdict(verdict), Locks: c.decided(),
			Code: leasepb.Code(leasepb.Code_value[strings.ToUpper(c.option("code", "ok"))]),
		}}
	case "finish":
		cmd.Op = &leasepb.Command_Finish{Finish: &leasepb.Finish{
			Transaction: transaction(1), Lease: id[:], Namespace: c.arg(2), Commit: c.arg(0) == "commit",
			Locks: c.decided(), DecisionNumber: c.number("decision", 0), Recipients: c.recipients(),
		}}
	case "finished":
		cmd.Op = &leasepb.Command_Finished{Finished: &leasepb.Finished{Acks: []*leasepb.FinishedAck{{
			Lease: id[:], Number: transaction(0).Number, Namespaces: strings.Split(c.arg(1), ","),
		}}}}
	case "drop":
		d := &leasepb.DropRemoteLease{Lease: id[:], Namespace: c.arg(0), LockDelayMs: c.milliseconds("delay", 0), Reason: c.option("reason", "")}
		d.Expired, d.Forced, d.Ending = c.has("expired"), c.has("forced"), c.ending()
		cmd.Op = &leasepb.Command_DropRemoteLease{DropRemoteLease: d}
	case "dropped":
		ack := &leasepb.RemoteLeaseDroppedAck{Lease: id[:], Namespace: c.arg(0)}
		for _, d := range c.decided() {
			ack.Released = append(ack.Released, &leasepb.Grant{Namespace: d.Namespace, Lock: d.Lock, Permits: 1, Token: d.Token, Lease: id[:]})
		}
		cmd.Op = &leasepb.Command_RemoteLeasesDropped{RemoteLeasesDropped: &leasepb.RemoteLeasesDropped{Acks: []*leasepb.RemoteLeaseDroppedAck{ack}}}
	case "empty":
		cmd.Op = &leasepb.Command_RemoteLeasesEmpty{RemoteLeasesEmpty: &leasepb.RemoteLeasesEmpty{Leases: []*leasepb.EmptyRemoteLease{{
			Lease: id[:], Namespace: c.arg(0), DecisionNumber: c.number("decision", 0),
		}}}}
	case "trim":
		listed := &leasepb.EmptyRemoteLease{Lease: id[:], Namespace: c.arg(0), DecisionNumber: c.number("decision", 0)}
		trim := &leasepb.TrimRegistrations{Leases: []*leasepb.EmptyRemoteLease{listed}}
		cmd.Op = &leasepb.Command_TrimRegistrations{TrimRegistrations: trim}
	case "idle":
		cmd.Term = c.number("term", 1)
		cmd.Op = &leasepb.Command_RemoveIdleLeases{RemoveIdleLeases: &leasepb.RemoveIdleLeases{Leases: []*leasepb.EmptyRemoteLease{{Lease: id[:], Namespace: c.arg(0)}}}}
	default:
		s.t.Fatalf("unknown command %q", c.verb)
	}
}

func (c call) has(option string) bool {
	_, ok := c.options[option]
	return ok
}

// delay returns the lock-delay, or nil if the line has none.
func (c call) delay() *int64 {
	if !c.has("delay") {
		return nil
	}
	ms := c.milliseconds("delay", 0)
	return &ms
}

// decided parses locks with their tokens.
func (c call) decided() (list []*leasepb.PreparedLock) {
	text, ok := c.options["locks"]
	if !ok {
		return nil
	}
	for item := range strings.SplitSeq(text, ",") {
		name, number, _ := strings.Cut(item, ":")
		number, slots, _ := strings.Cut(number, ":")
		token, err := strconv.ParseUint(number, 10, 64)
		if err != nil {
			c.t.Fatal(err)
		}
		lock := parseLock(c.t, name).lock
		list = append(list, &leasepb.PreparedLock{
			Namespace: lock.namespace, Lock: lock.lock, Token: token, Slots: parseSlots(c.t, slots),
		})
	}
	return list
}

// recipients parses recipients=boot/id+boot/id.
func (c call) recipients() (list []*leasepb.Attempt) {
	text, ok := c.options["recipients"]
	if !ok {
		return nil
	}
	for item := range strings.SplitSeq(text, "+") {
		a := &leasepb.Attempt{}
		if _, err := fmt.Sscanf(item, "%d/%d", &a.Boot, &a.Id); err != nil {
			c.t.Fatal(err)
		}
		list = append(list, a)
	}
	return list
}

// call is a parsed line of a script.
type call struct {
	t       *testing.T
	verb    string
	args    []string
	options map[string]string
}

// flagWords are the options that have no value.
var flagWords = []string{
	"here", "brief", "old", "oneshot", "expired", "forced", "resize", "withdraw", "withdrawn", "promise", "damaged",
	"supersede", "any", "again", "stays", "numbered",
}

func parseCall(t *testing.T, line string) call {
	words := strings.Fields(line)
	c := call{t: t, verb: words[0], options: make(map[string]string)}
	for _, word := range words[1:] {
		name, value, isOption := strings.Cut(word, "=")
		if isOption || slices.Contains(flagWords, word) {
			c.options[name] = value
		} else {
			c.args = append(c.args, word)
		}
	}
	return c
}

func (c call) arg(i int) string {
	if i < 0 || i >= len(c.args) {
		c.t.Fatalf("%s: argument %d is missing", c.verb, i+1)
	}
	return c.args[i]
}

func (c call) option(name, without string) string {
	if value, ok := c.options[name]; ok {
		return value
	}
	return without
}

func (c call) number(name string, without uint64) uint64 {
	text, ok := c.options[name]
	if !ok {
		return without
	}
	n, err := parseTransactionNumber(text)
	if err != nil {
		c.t.Fatal(err)
	}
	return n
}

func (c call) milliseconds(name string, without time.Duration) int64 {
	d := without
	if text, ok := c.options[name]; ok {
		var err error
		if d, err = time.ParseDuration(text); err != nil {
			c.t.Fatal(err)
		}
	}
	return d.Milliseconds()
}

func (c call) attempt() *leasepb.Attempt {
	a := &leasepb.Attempt{SendCount: c.number("try", 0)}
	if text, ok := c.options["attempt"]; ok {
		if _, err := fmt.Sscanf(text, "%d/%d", &a.Boot, &a.Id); err != nil {
			c.t.Fatal(err)
		}
	}
	return a
}

func (c call) newLease() *leasepb.NewLease {
	return &leasepb.NewLease{
		Owner:       c.option("owner", ""),
		TtlMs:       c.milliseconds("ttl", 30*time.Second),
		LockDelayMs: c.milliseconds("delay", 0),
		HoldMs:      c.milliseconds("hold", 0),
	}
}

// parseLock parses namespace/name[:shared|:permit:2/5].
func parseLock(t *testing.T, text string) requestedLock {
	parts := strings.SplitN(text, ":", 3)
	namespace, name, ok := strings.Cut(parts[0], "/")
	if !ok {
		t.Fatalf("%q is not namespace/name", parts[0])
	}
	w := requestedLock{lock: lockName{namespace: namespace, lock: name}, permits: 1}
	switch {
	case len(parts) == 2 && parts[1] == "shared":
		w.mode = modeShared
	case len(parts) == 3 && parts[1] == "permit":
		w.mode = modePermit
		if _, err := fmt.Sscanf(parts[2], "%d/%d", &w.permits, &w.permitLimit); err != nil {
			t.Fatal(err)
		}
	case len(parts) == 3 && (parts[1] == "slots" || parts[1] == "pool"):
		parseSlotRequest(t, &w, parts[1], parts[2])
	case len(parts) > 1:
		t.Fatalf("%q has no mode that is known", text)
	}
	return w
}

func hashText(text string) (h KeyHash) {
	copy(h[:], text)
	return h
}

func mode(m leasepb.Mode) string {
	return strings.ToLower(strings.TrimPrefix(m.String(), "MODE_"))
}

func kindName(kind leasepb.EventType) string {
	return strings.ToLower(strings.TrimPrefix(kind.String(), "EVENT_"))
}
