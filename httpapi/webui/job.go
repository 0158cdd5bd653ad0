package webui

import (
	"slices"
	"strings"
	"time"

	"lockd/api"
	"lockd/internal/jobtext"
)

// job is a row in a table of jobs.
type job struct {
	*api.Job
	Timeline *timeline // nil until addTimelines
}

func (j job) severity() int {
	switch {
	case j.State == api.JobFailed:
		return 2
	case j.InTrouble():
		return 1
	}
	return 0
}

// Last returns the last run, or nil if none is remembered.
func (j job) Last() *pastHold {
	if j.LastRun == nil {
		return nil
	}
	return &pastHold{Hold: *j.LastRun, Outcome: outcomeOf(j.LastRun)}
}

// LastInWords returns the last run in the words of lockd jobs, or "" if none is remembered.
func (j job) LastInWords() string {
	if j.LastRun == nil {
		return ""
	}
	return strings.TrimSuffix(jobtext.Run(*j.LastRun)+"; "+jobtext.Reason(*j.LastRun), "; ")
}

// Holder returns the holder that the row names: a silent one, or else a freeze, or else the oldest. It can be nil.
func (j job) Holder() *api.Holder {
	if len(j.Holders) == 0 {
		return nil
	}
	if j.HasSilentHolder() {
		return &j.Holders[slices.IndexFunc(j.Holders, api.Holder.IsSilent)]
	}
	if frozen := firstFreeze(j.Holders); frozen != nil {
		return frozen
	}
	return &j.Holders[0]
}

// resultPanel leads the page of a lock.
type resultPanel struct {
	Job  *job      // nil if the lock is no job, or with Err
	Last *pastHold // a job's last run, or another lock's last hold; nil if none is remembered
	Err  error     // why it is unknown whether the lock is a job
}

// readResultPanel returns nil if there is nothing to lead with. A held lock leads with its holder, unless it is a job
// in trouble.
func (c restCaller) readResultPanel(l *api.LockState, history historyPanel) *resultPanel {
	j, err := c.readJob(l.LockName)
	if j != nil && (!l.Held || j.InTrouble()) {
		j.Timeline = newTimeline(j.Job, history.holds, history.err, time.Now())
		return &resultPanel{Job: j, Last: j.Last()}
	}
	if l.Held || len(history.Holds) == 0 {
		return nil
	}
	return &resultPanel{Last: &history.Holds[0], Err: err}
}
