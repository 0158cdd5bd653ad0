package lease

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"lockd/lease/leasepb"
)

// rankTimer returns the timer of the only rank, as a new leader would start it.
func rankTimer(s *State) (timer TimerChange, isRunning bool) {
	s.ScanTimers(TimerID{Kind: TimerLockDelay}, 1, func(c TimerChange) { timer, isRunning = c, true })
	return timer, isRunning
}

func TestR41OnlyTheCurrentTimerEndsARank(t *testing.T) {
	s := newScript(t)
	s.execute("acquire jobs/x a oneshot rank=7")
	s.execute("release jobs/x a")
	first, _ := rankTimer(s.state)
	s.execute(fmt.Sprintf("checkpoint jobs/x index=%d left=1s", first.ID.Number))
	s.execute("acquire jobs/x b oneshot rank=7")
	s.execute("release jobs/x b")
	s.execute(fmt.Sprintf("checkpoint jobs/x index=%d left=1s", first.ID.Number))
	s.execute(fmt.Sprintf("open jobs/x index=%d", first.ID.Number))
	s.execute("force jobs/x delay=0s")
	second, _ := rankTimer(s.state)
	if second.Duration != 24*time.Hour || second.Remaining != 0 || s.state.Stats().LockDelays != 0 {
		t.Fatalf("after an equal rank: the timer is %+v, and the totals are %+v", second, s.state.Stats())
	}
	s.execute(fmt.Sprintf("open jobs/x index=%d", second.ID.Number))
	if left := s.state.Stats(); left.Locks != 0 || left.Bytes != 0 {
		t.Errorf("after the day: %+v", left)
	}
}

func TestR41RankOutlastsARestore(t *testing.T) {
	s := newScript(t)
	s.execute("acquire jobs/x a oneshot rank=7")
	timer, _ := rankTimer(s.state)
	s.execute(fmt.Sprintf("checkpoint jobs/x index=%d left=5h", timer.ID.Number))
	restored, err := CombineBackups([]*State{decodedSnapshot(t, s.state.Snapshot())}, 0)
	if err != nil {
		t.Fatal(err)
	}
	for _, state := range []*State{restored.WithoutLeases(), restored} {
		part, err := state.SplitOff([]*leasepb.HashRange{{Last: ^uint64(0)}})
		if err != nil {
			t.Fatal(err)
		}
		s.state = decodedSnapshot(t, part)
		if timer, _ := rankTimer(s.state); timer.Remaining != 5*time.Hour {
			t.Errorf("the timer is %+v", timer)
		}
		if r := s.execute("acquire jobs/x b oneshot rank=6").Result; r.GetSupersededBy().GetRank() != 7 {
			t.Errorf("a smaller rank gets %v", r)
		}
	}
}

func TestR41RanksFillTheGroup(t *testing.T) {
	s := newScript(t)
	s.execute("create a")
	s.execute("acquire jobs/held a")
	acquire := func(lock string) leasepb.Code {
		cmd := s.build(parseCall(t, "acquire "+lock+" a rank=1"))
		cmd.MaxGroupBytes = 20_000
		return s.applied(0, cmd).Result.Code
	}
	count := 0
	for ; count < 100 && acquire(fmt.Sprint("jobs/", count)) == leasepb.Code_OK; count++ {
		s.execute(fmt.Sprintf("release jobs/%d a", count))
	}
	if count < 10 || count > 20 {
		t.Errorf("20,000 bytes have room for %d free locks with a rank", count)
	}
	if code := acquire("jobs/held"); code != leasepb.Code_GROUP_FULL {
		t.Errorf("a holder's first rank gets %v", code)
	}
	s.execute("clear jobs/0")
	if code := acquire("jobs/held"); code != leasepb.Code_OK {
		t.Errorf("after a rank was cleared, it gets %v", code)
	}
}

func TestR41NoRankInAnOlderFormat(t *testing.T) {
	s := newScript(t)
	s.state.format = uint64(oldNoRanks)
	for _, line := range []string{"acquire jobs/x a oneshot rank=1", "clear jobs/x"} {
		if r := s.execute(line).Result; r.Code != leasepb.Code_INVALID {
			t.Errorf("%s: %v", line, r)
		}
	}
}

// The model is a holder, a waiter and the list of accepted ranks. The lock moves between two groups meanwhile.
func TestR41AgreesWithANaiveModel(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		s := newScript(t)
		var holder, waiter string
		accepted, requests, moves := []uint64{0}, 0, 0
		rt.Repeat(map[string]func(*rapid.T){
			"acquire": func(rt *rapid.T) {
				requests++
				name, rank := fmt.Sprint("r", requests), rapid.Uint64Range(0, 6).Draw(rt, "rank")
				wait, want := rapid.SampledFrom([]string{"0s", "9s"}).Draw(rt, "wait"), leasepb.Code_OK
				switch {
				case rank != 0 && rank < slices.Max(accepted):
					want = leasepb.Code_SUPERSEDED
				case holder == "":
					holder, accepted = name, append(accepted, rank)
				case wait == "0s":
					want = leasepb.Code_LOCK_HELD
				default:
					want, waiter, accepted = leasepb.Code_QUEUED, name, append(accepted, rank)
				}
				const line = "acquire jobs/x %s oneshot rank=%d wait=%s attempt=1/%d key=%[1]s"
				if r := s.execute(fmt.Sprintf(line, name, rank, wait, requests)).Result; r.Code != want {
					rt.Fatalf("rank %d after %v gets %v, want %v", rank, accepted, r, want)
				}
			},
			"release": func(*rapid.T) {
				s.execute("force jobs/x delay=0s")
				holder, waiter = waiter, ""
			},
			"give up": func(*rapid.T) {
				if waiter != "" {
					s.execute("end " + waiter)
					waiter = ""
				}
			},
			"forget": func(rt *rapid.T) {
				if timer, _ := rankTimer(s.state); rapid.Bool().Draw(rt, "the day is over") {
					s.execute(fmt.Sprintf("open jobs/x index=%d", timer.ID.Number))
				} else {
					s.execute("clear jobs/x")
				}
				accepted = []uint64{0}
			},
			"snapshot": func(*rapid.T) { s.snapshot() },
			"move": func(*rapid.T) {
				moves++
				from, to := s.group, map[string]string{"a": "b", "b": "a"}[s.group]
				for _, line := range []string{"freeze %d jobs", "export %d"} {
					s.command(fmt.Sprintf(line, moves))
				}
				s.command("group " + to)
				for _, line := range []string{"import %d jobs", "activate %d jobs"} {
					s.command(fmt.Sprintf(line, moves))
				}
				s.command("group " + from)
				s.command(fmt.Sprintf("purge %d jobs", moves))
				s.command("group " + to)
			},
			"": func(rt *rapid.T) {
				v, gotHolder, gotWaiter := s.state.Lock("jobs", "x"), "", ""
				for _, h := range v.Holders {
					gotHolder += s.names[IDFromBytes(h.Lease)]
				}
				for _, name := range s.queueOf("jobs", "x") {
					gotWaiter += name
				}
				_, hasTimer := rankTimer(s.state)
				hasRightRank := v.Rank == slices.Max(accepted) && hasTimer == (v.Rank > 0)
				if gotHolder != holder || gotWaiter != waiter || !hasRightRank {
					rt.Fatalf("the lock is %v; want holder %q, waiter %q, ranks %v", v, holder, waiter, accepted)
				}
			},
		})
	})
}
