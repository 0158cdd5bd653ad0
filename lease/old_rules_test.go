package lease

import (
	"fmt"
	"strings"
	"testing"

	"lockd/lease/leasepb"
)

// formatScript is a script whose groups have a given format.
type formatScript struct {
	*script
	format uint64
}

// do runs lines, and returns the output of the last one.
func (s formatScript) do(lines ...string) string {
	for _, line := range lines {
		s.out.Reset()
		s.command(line)
		if strings.HasPrefix(line, "own ") {
			claim := s.log[s.group][0]
			s.state, claim.Format = New(), s.format
			s.state.Apply(1, 1, claim)
		}
		s.t.Log(s.out.String())
	}
	return s.out.String()
}

func (s formatScript) result(line string) *leasepb.Result {
	return s.applied(1, s.build(parseCall(s.t, line))).Result
}

// moveFar moves the namespace far from group b to group a.
func (s formatScript) moveFar() {
	s.do("group b", "freeze 100 far", "export 100", "group a", "import 100 far", "activate 100 far")
}

// oldRuleCases has the rules that the commands of other tests hardly meet. Group a owns jobs, and b owns far.
var oldRuleCases = []struct {
	rule       string
	lastFormat uint64
	isFollowed func(s formatScript) bool
}{
	{"oldUnboundedWork", 1, func(s formatScript) bool {
		s.do("create a", "acquire jobs/1,jobs/2,jobs/3,jobs/4 a", "budget 1", "end a")
		return s.state.Stats().HeldLocks == 0
	}},
	{"oldUndecidedLimit", 1, func(s formatScript) bool {
		s.do("prepare 1 jobs/x:permit:1/2 a ns=far")
		return s.result("acquire jobs/x:permit:1/3 b oneshot").Code == leasepb.Code_MODE_CONFLICT
	}},
	{"oldVotes", 1, func(s formatScript) bool {
		s.do("prepare 1 jobs/x a ns=far owner=ann", "finish commit 1 jobs a locks=jobs/x:1 decision=1")
		return s.result("prepare 2 jobs/x a").Grants[0].AtUnixMs == 0
	}},
	{"oldSpelledKeys", 1, func(s formatScript) bool {
		for _, line := range []string{"create a key=one", "create b key=two"} {
			cmd := s.build(parseCall(s.t, line))
			cmd.Key.CanonicalHash, cmd.Key.CanonicalBodyHash = make([]byte, 16), make([]byte, 16)
			s.applied(1, cmd)
		}
		return s.state.Stats().Leases == 2
	}},
	{"oldUnmarkedJWTs", 6, func(s formatScript) bool {
		cmd := s.build(parseCall(s.t, "create a"))
		cmd.GetCreateLease().New.MadeWithJwt = true
		s.applied(1, cmd)
		return !s.state.leaseRecord(ID(cmd.GetCreateLease().Lease)).isMadeWithJWT
	}},
	{"oldGroupSize", 2, func(s formatScript) bool {
		s.do("acquire jobs/x a oneshot")
		return s.state.Stats().Bytes == s.state.derived.recordBytes
	}},
	{"oldRemoteRepeats", 2, func(s formatScript) bool {
		s.do("create a", "acquire far/x a attempt=1/1")
		decide := s.build(parseCall(s.t, "decide commit 1 a locks=far/x:7"))
		decide.GetDecide().Locks[0].AtUnixMs = 1
		return !s.applied(1, decide).AttemptResults[0].isRepeated
	}},
	{"oldRepeatBesideTransaction", 3, func(s formatScript) bool {
		const acquire = "acquire far/x a wait=9s attempt=1/2"
		s.do("create a", "acquire far/x a attempt=1/1", "decide commit 1 a locks=far/x:1", acquire,
			"group b", "prepare 1 far/x a", "finish commit 1 far a locks=far/x:1 decision=2")
		s.moveFar()
		return s.result(acquire+" try=1").Code == leasepb.Code_OK
	}},
	{"oldCancelAtFirstLock", 4, func(s formatScript) bool {
		s.do("create a", "acquire jobs/y b oneshot", "acquire jobs/x a", "acquire jobs/x,jobs/y a wait=9s attempt=1/9")
		s.do("cancel jobs/x a others=y attempt=1/9")
		return s.state.Stats().Waiters > 0
	}},
	{"oldUnboundedForce", 4, func(s formatScript) bool {
		for _, name := range "abcdefghijklmnop" {
			s.do("acquire jobs/x:shared " + string(name) + " oneshot")
		}
		s.do("budget 12", "force jobs/x reason=stuck key=k", "budget 1000",
			"acquire jobs/x:shared later oneshot", "force jobs/x reason=stuck key=k")
		return s.state.Stats().HeldLocks == 0
	}},
	{"oldReopenedNamespace", 4, func(s formatScript) bool {
		s.do("prepare 1 jobs/x a ns=home stays", "finish commit 1 jobs a locks=jobs/x:1 decision=2", "group b",
			"prepare 3 far/x a stays", "finish commit 3 far a locks=far/x:1 decision=4",
			"cancel far/x a hold=1 reason=client attempt=9/9")
		s.moveFar()
		for f := range s.state.leaseRecord(s.leases["a"]).remoteNamespaces.all {
			if f.isClosed {
				return false
			}
		}
		return true
	}},
	{"oldRegainedStaysLost", 5, func(s formatScript) bool {
		s.do("create a", "acquire far/x a attempt=1/1", "decide commit 1 a locks=far/x:2",
			"lose far/x a token=1 reason=stuck", "group b", "acquire far/y b oneshot ns=far",
			"prepare 1 far/x a", "finish commit 1 far a locks=far/x:2 decision=2")
		s.moveFar()
		return strings.Contains(s.do("lease a"), "lost=")
	}},
	{"oldShortForcedDelay", 5, func(s formatScript) bool {
		s.do("create a ttl=10m", "acquire jobs/x a", "ttl a ttl=1s promised=9m", "force jobs/x reason=stuck delay=1s")
		return s.state.lockRecord(lockName{"jobs", "x"}).lockDelays[0].delayMillis == 1000
	}},
	{"oldNoRaisedTTLs", 9, func(s formatScript) bool {
		s.do("create a ttl=1s", "acquire jobs/x a", "ttl a ttl=10m", "force jobs/x reason=stuck delay=1s")
		return s.state.lockRecord(lockName{"jobs", "x"}).lockDelays[0].delayMillis == 1000
	}},
	{"oldOpenAfterForce", 14, func(s formatScript) bool {
		s.do("create a", "acquire jobs/x a", "force jobs/x reason=stuck")
		return s.result("acquire jobs/x b oneshot").Code == leasepb.Code_OK
	}},
	{"oldNoDueTimes", 14, func(s formatScript) bool {
		s.do("own all", "acquire jobs/x a oneshot"+dueMeta+"mon", "release jobs/x a status=0")
		return s.result("acquire jobs/x b oneshot"+dueMeta+"mon").Code == leasepb.Code_OK
	}},
	{"oldNoAgain", 14, func(s formatScript) bool {
		s.do("acquire jobs/x a oneshot", "release jobs/x a status=1 delay=1h")
		return s.result("acquire jobs/x b oneshot again").Code == leasepb.Code_LOCK_HELD
	}},
	{"oldShortPausesAreRuns", 14, func(s formatScript) bool {
		s.do("acquire jobs/x a oneshot meta=26h metakey=overdue_after", "release jobs/x a status=0",
			"acquire jobs/x b oneshot ttl=1h meta=unattended metakey=lockd_holder", "expire b")
		return !s.state.History("jobs", "x").Holds[0].NoRun
	}},
	{"oldNoHolds", 15, func(s formatScript) bool {
		s.do("acquire jobs/x a oneshot hold=1h", "release jobs/x a")
		return s.result("acquire jobs/x b oneshot").Code == leasepb.Code_OK
	}},
	{"oldMissedCancel", 5, func(s formatScript) bool {
		s.do("create a", "acquire jobs/x a numbered attempt=1/1 try=1")
		holder := s.state.mustLockEntry(s.leases["a"], lockName{"jobs", "x"})
		return !s.state.wasMissedByCancel(&keyRecord{hash: holder.recipients[0].attemptID.sessionKey()}, holder)
	}},
	{"oldNoKeyCheckpoints", 5, func(s formatScript) bool {
		s.do("create a key=k")
		checkpoint := new(leasepb.CheckpointTimers)
		for c := range s.state.Timers {
			if c.ID.Kind == TimerIdempotencyKey {
				ref := &leasepb.RememberedKeyRef{Hash: c.ID.Key[:], Index: c.ID.Number, HomeHash: c.ID.HomeHash}
				checkpoint.Keys = append(checkpoint.Keys, &leasepb.KeyCheckpoint{Key: ref, RemainingMs: 7000})
			}
		}
		s.applied(1, &leasepb.Command{Term: 1, Op: &leasepb.Command_CheckpointTimers{CheckpointTimers: checkpoint}})
		for c := range s.state.Timers {
			if c.ID.Kind == TimerIdempotencyKey && c.Remaining != 0 {
				return false
			}
		}
		return true
	}},
	{"oldTicketsSurviveReset", 6, func(s formatScript) bool {
		s.do("create a", "group b", "acquire far/x a here", "group replacement")
		claim := &leasepb.ClaimInitialRanges{Ranges: s.log["b"][0].GetClaimInitialRanges().Ranges, Counter: 1000}
		op := &leasepb.Command_ClaimInitialRanges{ClaimInitialRanges: claim}
		s.state, s.log[s.group] = New(), nil
		s.applied(1, &leasepb.Command{Format: s.format, Op: op})
		return s.result("acquire far/x a here ticket=1 number=1").Code == leasepb.Code_OK
	}},
	{"oldNoAny", 6, func(s formatScript) bool {
		return s.result("acquire jobs/x,jobs/y a oneshot any").Code == leasepb.Code_INVALID
	}},
	{"oldFreezesAreRuns", 10, func(s formatScript) bool {
		s.do("group c", "own all", "acquire jobs/x a oneshot ttl=336h", "expire a")
		return !s.state.History("jobs", "x").Holds[0].NoRun
	}},
	{"oldNoFirstRuns", 10, func(s formatScript) bool {
		s.do("acquire jobs/x a oneshot meta=26h metakey=overdue_after")
		jobs, _, _ := s.state.Jobs(JobListOptions{Limit: 1})
		return len(jobs) == 0 && s.state.FirstRuns() == nil
	}},
	{"oldUncountedIntents", 10, func(s formatScript) bool {
		token := s.result("prepare 1 jobs/x a ns=far").Grants[0].Token
		s.do("lost far delay=1m")
		return s.state.Lock("jobs", "x").LastToken < token
	}},
	{"oldManualRunsAreFreezes", 11, func(s formatScript) bool {
		s.do("group c", "own all", "acquire jobs/x a oneshot meta=26h metakey=overdue_after")
		s.do("release jobs/x a status=1", "acquire jobs/x b oneshot", "expire b")
		return s.state.History("jobs", "x").Holds[0].NoRun
	}},
	{"oldClosedLocksAreForgotten", 11, func(s formatScript) bool {
		s.do("group c", "own all", "acquire jobs/x a oneshot", "release jobs/x a status=0 delay=1h")
		return !s.state.history.Find(historyName(lockName{"jobs", "x"})).IsClosed
	}},
	{"oldClosedLocksShareBudget", 12, func(s formatScript) bool {
		s.do("group c", "own all", "acquire jobs/x a oneshot", "release jobs/x a status=0 delay=1h")
		return !s.state.history.Find(historyName(lockName{"jobs", "x"})).IsKept
	}},
	{"oldNoKeyReserve", 12, func(s formatScript) bool {
		s.do("group c", "own all", "acquire jobs/x a oneshot key=busy")
		cmd := s.build(parseCall(s.t, "acquire far/x b oneshot ns=far key=quiet"))
		cmd.MaxKeyBytes, cmd.NodeFullOfKeys = 1, "n1"
		return s.applied(1, cmd).Result.Code == leasepb.Code_GROUP_FULL
	}},
}

// Each rule holds in the last format that had it, and not in the next one. test/upgrade gives these commands to the
// releases too.
func TestOldRulesEndWithTheirFormat(t *testing.T) {
	for _, c := range oldRuleCases {
		t.Run(c.rule, func(t *testing.T) {
			for _, format := range []uint64{c.lastFormat, c.lastFormat + 1} {
				s := formatScript{newScript(t), format}
				s.do("group b", "own far", "group a", "own jobs")
				if got, want := c.isFollowed(s), format == c.lastFormat; got != want {
					t.Errorf("format %d follows the rule: %t, want %t", format, got, want)
				}
			}
		})
	}
}

// A queued Prepare also waits for an intent on a lock that its lease already holds. The first format finds such a
// Prepare through the holders of that lock, so it must look past a holder that waits for nothing.
func TestResolvedIntentWakesThePrepareOfALaterHolder(t *testing.T) {
	for _, format := range []uint64{uint64(oldQueueScan), Format} {
		s := formatScript{newScript(t), format}
		s.do("own far", "acquire far/y c oneshot ns=far")
		for _, name := range []string{"a", "b"} {
			token := s.result("prepare 1 far/x:shared " + name).Grants[0].Token
			s.do(fmt.Sprintf("finish commit 1 far %s locks=far/x:%d decision=1", name, token))
		}
		s.do("prepare 2 far/x:shared,far/y b wait=9s attempt=1/1", "prepare 3 far/x:shared a", "release far/y c")
		if s.state.Stats().Waiters != 1 {
			t.Fatalf("format %d: the Prepare does not wait for the intent", format)
		}
		s.do("finish abort 3 far a")
		if x := intentOf(s.state, "far", "y"); x == nil || x.lease != s.leases["b"] {
			t.Errorf("format %d: the Prepare has not reserved the free lock", format)
		}
	}
}
