package webui

import (
	"slices"
	"strings"

	"lockd/api"
)

// stripRuns is the number of runs in a strip. The lock's page has all that are remembered.
const stripRuns = 14

// job is a row in a table of jobs.
type job struct{ *api.Job }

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

// Strip returns the ends of the last runs, the oldest first.
func (j job) Strip() (strip []outcome) {
	for _, end := range slices.Backward(j.RecentRuns[:min(len(j.RecentRuns), stripRuns)]) {
		shown := outcome{Name: end} // a later release may have more ends
		if i := slices.IndexFunc(outcomes, func(o outcome) bool { return o.Class == end }); i >= 0 {
			shown = outcomes[i]
		}
		strip = append(strip, shown)
	}
	return strip
}

// StripInWords is the strip for people who cannot see it.
func (j job) StripInWords() string {
	var names []string
	for _, o := range slices.Backward(j.Strip()) {
		names = append(names, o.Name)
	}
	return "Newest first: " + strings.Join(names, ", ")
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
		return &resultPanel{Job: j, Last: j.Last()}
	}
	if l.Held || len(history.Holds) == 0 {
		return nil
	}
	return &resultPanel{Last: &history.Holds[0], Err: err}
}
