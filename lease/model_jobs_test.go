package lease

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"lockd/lease/leasepb"
)

// jobModel is what users know about the exclusive lock of one job (R49, R50). It has no history and no indexes.
type jobModel struct {
	holder      *jobModelHolder // nil if there is none
	isClosed    bool
	isOwnHold   bool            // the last run has closed the lock
	hasFailed   bool            // the last run has reported a failure
	unsatisfied map[string]bool // the due times of runs after which none has succeeded
	satisfied   map[string]bool
}

type jobModelHolder struct {
	lease, due string
	isPause    bool
	hasHold    bool // its minimum hold runs (R52)
}

// jobDecision is the part of a result that the model predicts.
type jobDecision struct {
	code    leasepb.Code
	refusal leasepb.JobRefusal
}

func (m *jobModel) acquire(h jobModelHolder, isRepeat bool) jobDecision {
	switch {
	case isRepeat && (m.holder != nil || !m.hasFailed || m.isClosed && !m.isOwnHold):
		return jobDecision{leasepb.Code_LOCK_HELD, leasepb.JobRefusal_JOB_REFUSAL_NOT_REPEATED}
	case !isRepeat && (m.holder != nil || m.isClosed):
		return jobDecision{code: leasepb.Code_LOCK_HELD}
	case !isRepeat && m.satisfied[h.due]:
		return jobDecision{leasepb.Code_LOCK_HELD, leasepb.JobRefusal_JOB_REFUSAL_DONE}
	}
	m.holder, m.isClosed = &h, false
	return jobDecision{code: leasepb.Code_OK}
}

// end ends the holder. status is "" if it has reported none.
func (m *jobModel) end(status string, closes bool) {
	h := m.holder
	m.holder, m.isClosed, m.isOwnHold = nil, closes, !h.isPause
	if h.isPause {
		return
	}
	m.hasFailed = status == "3"
	if h.due != "" {
		m.unsatisfied[h.due] = true
	}
	if status != "0" {
		return
	}
	for due := range m.unsatisfied {
		m.satisfied[due] = true
	}
	clear(m.unsatisfied)
}

// jobTrial sends random commands to a State and to a jobModel.
type jobTrial struct {
	formatScript
	jobModel
	random *rand.Rand
	step   int
	seen   map[string]int
}

func (j *jobTrial) oneOf(texts ...string) string { return texts[j.random.IntN(len(texts))] }

func (j *jobTrial) startHolder() {
	h := jobModelHolder{lease: fmt.Sprint("l", j.step)}
	line := "acquire far/x " + h.lease + " oneshot ns=far"
	kind := j.oneOf("run", "run", "run", "repeat", "repeat", "pause")
	if h.isPause = kind == "pause"; h.isPause {
		line += " ttl=72h"
	} else if h.due = j.oneOf("mon", "mon", "tue", "wed", ""); h.due != "" {
		line += dueMeta + h.due
	}
	if h.hasHold = !h.isPause && j.random.IntN(2) == 0; h.hasHold {
		line += " hold=2h"
	}
	if kind == "repeat" {
		line += " again"
	}
	situation := fmt.Sprintf("%s, closed: %t, failed: %t", kind, j.isClosed, j.hasFailed)
	want, got := j.acquire(h, kind == "repeat"), j.result(line)
	if (jobDecision{got.Code, got.JobRefusal}) != want {
		j.t.Fatalf("%s: got %v, want %v", line, got, want)
	}
	j.seen[fmt.Sprint(situation, ": ", want.code, " ", want.refusal)]++
}

func (j *jobTrial) endHolder() {
	name, delay := j.holder.lease, j.oneOf("0s", "2h", "2h")
	switch how := j.oneOf("0", "3", "3", "3", "expire", "force"); {
	case how == "expire":
		j.do("expire " + name)
		j.end("", j.holder.hasHold)
	case how == "force":
		j.do("force far/x delay=" + delay)
		j.end("", delay != "0s")
	case j.holder.isPause:
		j.do("release far/x " + name + " delay=" + delay)
		j.end("", delay != "0s")
	case j.holder.hasHold && delay != "0s":
		j.do("release far/x " + name + " status=" + how)
		j.end(how, true)
	default:
		j.do("release far/x " + name + " status=" + how + " delay=" + delay)
		j.end(how, delay != "0s")
	}
}

// moveAll moves the whole ring to a new group, which so has room for the history.
func (j *jobTrial) moveAll() {
	move := fmt.Sprint(100 + j.step)
	j.do("freeze "+move+" all", "export "+move, "group g"+move)
	j.do("import "+move+" all", "activate "+move+" all")
}

func (j *jobTrial) takeStep() {
	switch x := j.random.IntN(20); {
	case x == 0:
		j.do("snapshot")
	case x == 1:
		j.moveAll()
	case x < 6 && j.isClosed:
		j.do(fmt.Sprint("open far/x index=", j.state.Lock("far", "x").LockDelayIndex))
		j.isClosed = false
	case x < 16 && j.holder != nil:
		j.endHolder()
	default:
		j.startHolder()
	}
	if got := j.state.Lock("far", "x").InLockDelay; got != j.isClosed {
		j.t.Fatalf("the lock is closed: %t, want %t", got, j.isClosed)
	}
}

func TestR49R50JobsAgreeWithTheirModel(t *testing.T) {
	const seeds, steps = 100, 60 // in so few steps, the history forgets no hold
	seen := make(map[string]int)
	for seed := range uint64(seeds) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			j := jobTrial{
				formatScript: newTwoGroups(t, Format), random: rand.New(rand.NewPCG(seed, 0)), seen: seen,
				jobModel: jobModel{unsatisfied: make(map[string]bool), satisfied: make(map[string]bool)},
			}
			for ; j.step < steps; j.step++ {
				j.takeStep()
			}
		})
	}
	for _, situation := range []string{
		"run, closed: false, failed: true: LOCK_HELD JOB_REFUSAL_DONE",
		"run, closed: false, failed: true: OK JOB_REFUSAL_NONE",
		"repeat, closed: true, failed: true: OK JOB_REFUSAL_NONE",
		"repeat, closed: true, failed: true: LOCK_HELD JOB_REFUSAL_NOT_REPEATED",
		"repeat, closed: false, failed: false: LOCK_HELD JOB_REFUSAL_NOT_REPEATED",
	} {
		if seen[situation] == 0 {
			t.Errorf("no seed had: %s", situation)
		}
	}
}
