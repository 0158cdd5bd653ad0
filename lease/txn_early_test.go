package lease

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"lockd/lease/leasepb"
)

// In a script, e1, e2 and so on are the numbers of early rounds. The entry of such a round is
//
//	acquire LOCK,... LEASE oneshot early=NUMBER [ticket=N] [locks=LOCK:TOKEN,...]
//
// with the votes in locks. The default ticket is the current counter.

func parseTransactionNumber(text string) (uint64, error) {
	digits, isEarly := strings.CutPrefix(text, "e")
	n, err := strconv.ParseUint(digits, 10, 64)
	if isEarly {
		n |= earlyBit
	}
	return n, err
}

func numberText(n uint64) string {
	if n >= earlyBit {
		return fmt.Sprint("e", n-earlyBit)
	}
	return fmt.Sprint(n)
}

// randomEarlyCommand returns a step of an early round, for a group that serves "jobs" as its home or as a participant.
func randomEarlyCommand(r *rand.Rand, s *script, lock, options string) string {
	pick := func(list ...string) string { return list[r.IntN(len(list))] }
	number, lease := 1+r.IntN(8), pick("a", "b", "m", "n", "o")
	switch r.IntN(6) {
	case 0, 1:
		return fmt.Sprintf("acquire %s,far/x %s oneshot early=e%d%s%s%s", lock, lease, number,
			pick("", "", " ticket=0"), pick("", " locks=far/x:7", " locks=far/x:7"), options)
	case 2:
		return pick(fmt.Sprintf("finished e%d far %s", number, lease), "end "+lease,
			fmt.Sprintf("decide restart e%d %s", number, lease),
			fmt.Sprintf("empty far %s decision=e%d", lease, number))
	}
	if x, found := s.state.derived.intents.Min(); found && r.IntN(3) > 0 {
		return fmt.Sprintf("release %v %s token=%d%s", x.lock, s.names[x.lease], x.token, pick("", " delay=1m"))
	}
	return fmt.Sprintf("prepare e%d %s %s ns=far", number, lock, pick("f", "g"))
}

// prepareEarly runs an early round if the home leader would, and adds it to the acquire. Nobody queries the round
// before its entry, because the leader would report it as pending.
func (w *world) prepareEarly(cmd *leasepb.Command) {
	a := cmd.GetAcquire()
	home := w.groups[w.groupOf(IDFromBytes(a.Lease).HomeHash())].state
	if !home.MayPrepareEarly(&leasepb.Command{Op: cmd.Op, Key: cmd.Key, Request: a.Attempt}) {
		return
	}
	round, t := home.PlanEarlyRound(a, w.attempts)
	c := w.addCoordinated(t)
	w.leases = w.leases[:len(w.leases)-1] // audit would count the new lease as ended
	defer func() { w.leases = append(w.leases, t.Lease) }()
	for _, namespace := range c.namespaces() {
		if home.ownsNamespace(namespace) {
			continue
		}
		m := w.prepare(c, namespace)
		m.cmd.GetPrepare().Acquire.WaitMs = 0
		w.delivered = append(w.delivered, m)
		for _, g := range w.apply(w.groupOf(m.hash), m.cmd).Grants {
			vote := &leasepb.PreparedLock{Namespace: g.Namespace, Lock: g.Lock, Token: g.Token, Slots: g.Slots}
			round.Votes = append(round.Votes, vote)
		}
	}
	if w.holding || rapid.IntRange(0, 3).Draw(w.t, "without votes") == 3 {
		round.Votes = nil
	}
	cmd.Term, a.EarlyRound = 1, round
	if w.moving && rapid.Bool().Draw(w.t, "mover") {
		w.moveOn()
	}
}

// followEarlyRound records the commit of an early round by the entry of its acquire.
func (w *world) followEarlyRound(to int, a *leasepb.Acquire, o Outcome) {
	id := EarlyTransactionID(a)
	if !slices.Contains(o.DecidedTransactions, id) {
		return
	}
	w.seen["early round committed"]++
	d := &leasepb.Decide{Transaction: id.Message(), Verdict: leasepb.Verdict_VERDICT_COMMIT}
	for _, g := range o.Result.Grants {
		d.Locks = append(d.Locks, &leasepb.PreparedLock{Namespace: g.Namespace, Lock: g.Lock, Token: g.Token})
	}
	w.decided(to, d)
}

func TestR44WhichAcquiresPrepareEarly(t *testing.T) {
	const usual = "acquire jobs/x,far/x a oneshot numbered attempt=1/9 try=1"
	for _, c := range []struct {
		name, before, acquire string
		want                  bool
	}{
		{"new lease", "", usual, true},
		{"new key", "", usual + " key=k", true},
		{"shared with a holder", "acquire jobs/x:shared b oneshot", strings.Replace(usual, "/x", "/x:shared", 1), true},
		{"shared elsewhere", "", strings.Replace(usual, "far/x", "far/x:shared", 1), false},
		{"permit elsewhere", "", strings.Replace(usual, "far/x", "far/y,far/x:permit:1/2", 1), false},
		{"no new lease", "create a", strings.Replace(usual, " oneshot", "", 1), false},
		{"one lock", "", strings.Replace(usual, ",far/x", "", 1), false},
		{"one group", "", strings.Replace(usual, "far/x", "jobs/y", 1), false},
		{"home lock held", "acquire jobs/x b oneshot", usual, false},
		{"resize", "", strings.Replace(usual, "/x", "/x:permit:1/2", 1) + " resize", false},
		{"known key", "acquire jobs/y b oneshot key=k", usual + " key=k", false},
		{"later send", "", usual + " try=2", false},
		{"withdrawal", "", usual + " key=k withdraw", false},
		{"void ticket", "lost gone", usual, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newScript(t)
			s.own("jobs")
			if c.before != "" {
				s.command(c.before)
			}
			cmd := s.build(parseCall(t, c.acquire))
			for _, r := range cmd.GetAcquire().Locks {
				r.Resize = r.Resize && r.Mode == modePermit // a script resizes all locks or none
			}
			if problem := operationOf(cmd).validate(); problem != "" {
				t.Fatal(problem)
			}
			if got := s.state.MayPrepareEarly(cmd); got != c.want {
				t.Errorf("MayPrepareEarly = %v", got)
			}
		})
	}
}

// A replica of the previous release would ignore the round, and begin a transaction under another number.
func TestR44NoEarlyRoundBeforeFormat8(t *testing.T) {
	s := newScript(t)
	s.state = New()
	own := &leasepb.ClaimInitialRanges{Ranges: []*leasepb.HashRange{around("jobs")}}
	claim := &leasepb.Command_ClaimInitialRanges{ClaimInitialRanges: own}
	cmd := s.build(parseCall(t, "acquire jobs/x,far/x a oneshot numbered attempt=1/9 try=1"))
	for _, format := range []uint64{7, 8} {
		s.applied(format, &leasepb.Command{Format: format, Op: claim})
		if got := s.state.MayPrepareEarly(cmd); got != (format == 8) {
			t.Errorf("format %d: MayPrepareEarly = %v", format, got)
		}
	}
}

func TestEarlyTransactionMayWaitOnlyIfItsAcquireDoes(t *testing.T) {
	s := newScript(t)
	s.own("jobs")
	a := s.build(parseCall(t, "acquire jobs/x,far/x a oneshot")).GetAcquire()
	for waitMillis, want := range map[int64]bool{0: false, 1: true} {
		a.WaitMs = waitMillis
		if _, planned := s.state.PlanEarlyRound(a, 1); planned.MayWaitForLocks != want {
			t.Errorf("with a wait of %d ms, MayWaitForLocks is %v", waitMillis, planned.MayWaitForLocks)
		}
	}
}
