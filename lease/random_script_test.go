package lease

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"lockd/internal/testing/soak"
)

func encodeState(t *testing.T, s *State) []byte {
	var b bytes.Buffer
	if err := s.Snapshot().Encode(&b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// TestRandomScripts applies random commands, in which local acquires, transactions of other
// groups, resizes, lock-delays and moves meet. After each command, a snapshot of the state must
// be readable, and give the same state.
func TestRandomScripts(t *testing.T) {
	first, count := soak.Seed(1), uint64(soak.Size(randomScriptCount, 1000))
	for seed := first; seed != first+count && runRandomScript(t, seed, scriptExtras{}); seed++ {
	}
}

func TestRandomScriptsWithSlots(t *testing.T) {
	first, count := soak.Seed(1), uint64(soak.Size(randomScriptCount, 1000))
	for seed := first; seed != first+count && runRandomScript(t, seed, scriptExtras{slots: true}); seed++ {
	}
}

func TestRandomScriptsWithAlternatives(t *testing.T) {
	first, count := soak.Seed(1), uint64(soak.Size(randomScriptCount, 1000))
	for seed := first; seed != first+count && runRandomScript(t, seed, scriptExtras{alternatives: true}); seed++ {
	}
}

// No place that a command names, however stale, may break the order of a queue or leave a grantable request waiting.
func TestR43RandomScriptsWithPlaces(t *testing.T) {
	first, count := soak.Seed(1), uint64(soak.Size(randomScriptCount, 1000))
	with := scriptExtras{slots: true, alternatives: true, places: true}
	for seed := first; seed != first+count && runRandomScript(t, seed, with); seed++ {
	}
}

func TestR44RandomScriptsWithEarlyRounds(t *testing.T) {
	first, count := soak.Seed(1), uint64(soak.Size(randomScriptCount, 1000))
	with := scriptExtras{slots: true, earlyRounds: true}
	for seed := first; seed != first+count && runRandomScript(t, seed, with); seed++ {
	}
}

func TestR52RandomScriptsWithHolds(t *testing.T) {
	first, count := soak.Seed(1), uint64(soak.Size(randomScriptCount, 1000))
	with := scriptExtras{slots: true, alternatives: true, earlyRounds: true, holds: true}
	for seed := first; seed != first+count && runRandomScript(t, seed, with); seed++ {
	}
}

// scriptExtras are the kinds of requests that only some random scripts have.
type scriptExtras struct{ slots, alternatives, places, earlyRounds, holds bool }

func runRandomScript(t *testing.T, seed uint64, with scriptExtras) (ok bool) {
	r := rand.New(rand.NewPCG(seed, 7))
	s := newScript(t)
	defer func() {
		if p := recover(); p != nil {
			t.Errorf("seed %d: panic %v\n%s", seed, p, s.out.String())
			ok = false
		}
	}()
	s.own("jobs")
	if r.IntN(3) == 0 {
		s.state.SetRecordBudget(4 + r.IntN(10))
	}
	locks := []string{"jobs/p", "jobs/q"}
	attempt, number, move, frozen := 0, 1, 1, false
	pick := func(list ...string) string { return list[r.IntN(len(list))] }
	lockText := func() string {
		l := locks[r.IntN(2)]
		switch r.IntN(6) {
		case 0:
			return l
		case 1:
			return l + ":shared"
		}
		limit := 1 + r.IntN(5)
		permits := 1 + r.IntN(limit)
		if with.slots && r.IntN(4) > 0 {
			return l + pick(fmt.Sprintf(":slots:%d/%d", permits, limit), ":slots:1/5", ":pool:1/a+b+c", ":pool:2/a+b+c")
		}
		return fmt.Sprintf("%s:permit:%d/%d", l, permits, limit)
	}
	for range 60 {
		attempt++
		line := ""
		local, remote := pick("a", "b", "c"), pick("f", "g")
		wait := ""
		if r.IntN(2) == 0 {
			wait = fmt.Sprintf(" wait=9s attempt=1/%d", attempt)
		} else {
			wait = fmt.Sprintf(" attempt=1/%d", attempt)
		}
		wait += pick("", "", " owner=ann", " owner=robert") + pick("", "", " meta=1", " meta=longer")
		if with.holds {
			wait += pick("", " hold=1h", " hold=10s")
		}
		resize := pick("", " resize")
		delay := pick("", " delay=0s", " delay=1m")
		key := pick("", "", fmt.Sprintf(" key=k%d", r.IntN(4)), fmt.Sprintf(" numbered attempt=2/%d try=%d heard=%d", r.IntN(6), r.IntN(4), r.IntN(12)))
		switch r.IntN(25) {
		case 0:
			line = "create " + local + delay
		case 1, 2, 3:
			w := lockText()
			if !strings.Contains(w, "permit") && !strings.Contains(w, "slots") {
				resize = ""
			}
			line = "acquire " + w + " " + local + pick("", " oneshot") + resize + wait + key
		case 4, 5:
			w := lockText()
			if !strings.Contains(w, "permit") && !strings.Contains(w, "slots") {
				resize = ""
			}
			number++
			line = fmt.Sprintf("prepare %d %s %s ns=far%s%s%s", number, w, remote, resize, wait, pick("", " stays"))
		case 6, 7:
			var x *intent
			s.state.derived.intents.Scan(func(i *intent) bool { x = i; return r.IntN(2) == 0 })
			if x == nil {
				continue
			}
			line = fmt.Sprintf("finish %s %d jobs %s locks=%v:%d decision=%d", pick("commit", "commit", "abort"), x.transactionID.Number, s.names[x.lease], x.lock, x.token, number)
		case 8, 9:
			line = "release " + pick(locks...) + " " + pick(local, remote) + delay
		case 10:
			line = "force " + pick(locks...) + delay + pick("", " noted=99999")
		case 11:
			line = "drop jobs " + remote + pick("", " forced", " expired") + pick("", " delay=1m")
		case 12:
			line = pick("expire "+local, "end "+local, "end "+local+" forced", "ttl "+local+" ttl=9s promised=1h", "checkpoint "+local+" left=4s")
		case 13, 14:
			var c *lockDelay
			s.state.derived.lockDelays.Scan(func(i *lockDelay) bool { c = i; return r.IntN(2) == 0 })
			if c == nil {
				continue
			}
			line = fmt.Sprintf("open %v index=%d", c.name, c.index)
		case 15:
			if frozen {
				line = fmt.Sprintf("thaw %d jobs", move)
				move++
			} else {
				line = fmt.Sprintf("freeze %d jobs", move)
			}
			frozen = !frozen
		case 16:
			line = fmt.Sprintf("acquire %s %s direct=%d%s", lockText(), remote, max(1, number-r.IntN(3)), wait)
		case 17:
			line = pick("idle", "trim") + " jobs " + remote
		case 18, 19:
			step := pick("begin", "begin", "part in=jobs", "part in=jobs,far", "probe in=jobs,far", "forget")
			line = fmt.Sprintf("release-all %s%s step=%s number=%d key=k%d",
				pick("", "jobs/p ", "jobs/q,far/x,jobs/p "), pick(local, remote), step, 1+r.IntN(8), r.IntN(8))
		case 20:
			line = pick("checkpoint "+local+" promise left=1m", "release jobs/p "+pick(local, remote)+" withdrawn"+key)
		case 21, 22, 23:
			w := lockText()
			if !strings.Contains(w, "permit") {
				resize = ""
			}
			registration := fmt.Sprintf(" ticket=%d number=%d of=fred", s.state.counter+uint64(r.IntN(2)), number)
			line = fmt.Sprintf("acquire %s %s here%s%s%s%s", w, pick(local, remote+" ns=far", remote+" ns=far"),
				pick("", registration, registration), resize, wait, key)
		case 24:
			line = fmt.Sprintf("cancel %s %s reason=%s hold=%d%s attempt=2/%d try=%d", pick(locks...), pick(local, remote),
				pick("wait", "client", "node"), r.IntN(2), pick("", " numbered"), r.IntN(6), r.IntN(4))
		}
		if with.alternatives && r.IntN(4) == 0 {
			line = "acquire " + pick("jobs/p,jobs/q ", "jobs/q,jobs/p ") + local + " oneshot any" + wait + key
		}
		if with.places && r.IntN(4) == 0 {
			line = fmt.Sprintf("acquire jobs/p%s,jobs/q%s o%d oneshot wait=9s attempt=1/%[3]d",
				pick("", ":shared", ":shared"), pick("", ":shared", ":shared"), attempt)
		}
		if with.places && strings.HasPrefix(line, "acquire") {
			line += fmt.Sprintf(" place=%d moved=%d", r.Uint64N(s.state.lastArrivalNumber+2), move-1)
		}
		if with.earlyRounds && r.IntN(3) == 0 {
			line = randomEarlyCommand(r, s, lockText(), wait+key)
		}
		// No node gives one number to two requests. Scripts do, but never to a remote lease and a local one: the second
		// request would count as a retry, and act for a lease whose home is elsewhere.
		if slices.Contains(strings.Fields(line), "f") || slices.Contains(strings.Fields(line), "g") {
			line = strings.Replace(line, "attempt=2/", "attempt=3/", 1)
		}
		s.command(line)
		for range 50 {
			if !s.state.HasUnfinishedWork() {
				break
			}
			s.command("proceed")
		}
		before := encodeState(t, s.state)
		restored, err := DecodeSnapshot(bytes.NewReader(before))
		if err != nil {
			t.Errorf("seed %d: %v", seed, err)
		} else if after := encodeState(t, restored); !bytes.Equal(before, after) {
			t.Errorf("seed %d: the restored state differs", seed)
		} else if r.IntN(4) == 0 {
			restored.recordBudget = s.state.recordBudget
			s.state = restored
		}
		if t.Failed() {
			t.Logf("seed %d:\n%s", seed, s.out.String())
			return false
		}
	}
	return true
}
