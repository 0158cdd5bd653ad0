package webui

import (
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"lockd/api"
	"lockd/internal/longlease"
)

const (
	// limitsPerTimeline is the length of a monitored job's time line, in multiples of its overdue_after. That is a week
	// for a nightly job, and puts the limits of all rows below each other.
	limitsPerTimeline = 7
	// The bounds of a time line's length. The upper one keeps an absurd limit from overflowing.
	minTimelineSpan = time.Second
	maxTimelineSpan = 100 * 365 * 24 * time.Hour
	// minMarkWidth keeps a run of seconds visible among days. It is in percent.
	minMarkWidth = 2
	// runsInWords is the number of runs that a time line names for people who cannot see it.
	runsInWords = 7

	// The list of jobs has no times of earlier runs, so each row needs its job's history. These bound the reads.
	historyReaders     = 8
	maxHistoryReadTime = time.Second
)

var errHistoryIsLate = errors.New("the history has not responded in time")

// timeline shows the runs of a job from some time ago until now. Positions are in percent of its width.
type timeline struct {
	Span string // its length, such as "7d"
	// KnownFrom is the start of the oldest hold that is known. To its left, a lack of marks does not mean a lack of runs.
	KnownFrom float64
	LimitX    float64 // overdue_after before now; 0 if the job has no valid limit
	Marks     []mark  // later ones cover earlier ones
	InWords   string

	now  time.Time
	span time.Duration
}

// mark is a stretch of time on a time line.
type mark struct {
	Class, Title string
	X, Width     float64
}

// addTimelines sets the Timeline of each job. If a history cannot be read, its line has what the list of jobs knows.
func (c restCaller) addTimelines(lists ...[]job) {
	ctx, cancel := context.WithTimeout(c.visit.Context(), maxHistoryReadTime)
	defer cancel()
	c.visit = c.visit.WithContext(ctx)
	rows := make(chan *job)
	var readers sync.WaitGroup
	for range historyReaders {
		readers.Go(func() {
			for j := range rows {
				holds, err := c.readHoldsOf(j.Job)
				j.Timeline = newTimeline(j.Job, holds, err, time.Now())
			}
		})
	}
	for _, list := range lists {
		for i := range list {
			rows <- &list[i]
		}
	}
	close(rows)
	readers.Wait()
}

func (c restCaller) readHoldsOf(j *api.Job) ([]api.Hold, error) {
	if !j.Monitored && len(j.RecentRuns) <= 1 { // names that are used once can be most of a page
		return nil, nil
	}
	if c.visit.Context().Err() != nil {
		return nil, errHistoryIsLate
	}
	history, err := c.readHistory(j.LockName)
	if err != nil && c.visit.Context().Err() != nil {
		return nil, errHistoryIsLate
	}
	return history.Holds, err
}

// newTimeline draws a job's past holds, which are ordered from the newest. readErr says why there are none.
func newTimeline(j *api.Job, holds []api.Hold, readErr error, now time.Time) *timeline {
	if len(holds) == 0 && j.LastRun != nil {
		holds = []api.Hold{*j.LastRun}
	}
	knownFrom := now
	if len(holds) > 0 {
		knownFrom = holds[len(holds)-1].AcquiredAt.Time
	} else if len(j.Holders) > 0 {
		knownFrom = j.Holders[0].AcquiredAt.Time
	}
	t := &timeline{now: now, span: min(max(now.Sub(knownFrom), minTimelineSpan), maxTimelineSpan)}
	if limit, err := api.ParseOverdueAfter(j.OverdueAfter); err == nil { // else Job.Detail explains it
		t.span = max(min(limit, maxTimelineSpan/limitsPerTimeline)*limitsPerTimeline, minTimelineSpan)
		t.LimitX = t.position(now.Add(-limit))
		t.addLateStretches(j, holds, limit)
	}
	t.Span, t.KnownFrom = longlease.FormatSpan(t.span), t.position(knownFrom)
	for _, h := range holds {
		if h.NoRun {
			t.add("freeze", "held without a run until "+t.ago(h.EndedAt.Time), h.AcquiredAt.Time, h.EndedAt.Time)
		}
	}
	for _, h := range j.Holders {
		if isFreeze(h) {
			t.add("freeze", "frozen now", h.AcquiredAt.Time, now)
		} else {
			t.add("held", "held now", h.AcquiredAt.Time, now)
		}
	}
	runs := slices.DeleteFunc(slices.Clone(holds), func(h api.Hold) bool {
		return h.NoRun || outcomeOf(&h) == outcomeReleased
	})
	t.addRuns(j, runs)
	t.describe(runs, readErr)
	return t
}

// addLateStretches marks the times at which the last success was older than limit.
func (t *timeline) addLateStretches(j *api.Job, holds []api.Hold, limit time.Duration) {
	until := t.now
	addSince := func(success time.Time) {
		if due := success.Add(limit); due.Before(until) {
			t.add("late", "no success for more than "+j.OverdueAfter, due, until)
		}
		until = success
	}
	for _, h := range holds {
		if h.Succeeded() {
			addSince(h.EndedAt.Time)
		}
	}
	if !j.LastSuccessAt.IsZero() && j.LastSuccessAt.Before(until) { // its hold is forgotten
		addSince(j.LastSuccessAt.Time)
	}
}

// addRuns draws the successes first, so that they never cover a failure.
func (t *timeline) addRuns(j *api.Job, runs []api.Hold) {
	hasSuccess := false
	for _, h := range runs {
		if h.Succeeded() {
			hasSuccess = true
			t.add(outcomeSucceeded.Class, t.describeRun(&h), h.AcquiredAt.Time, h.EndedAt.Time)
		}
	}
	if at := j.LastSuccessAt.Time; !hasSuccess && !at.IsZero() {
		t.add(outcomeSucceeded.Class, "succeeded "+t.ago(at), at, at)
	}
	for _, h := range slices.Backward(runs) {
		if !h.Succeeded() {
			t.add(outcomeOf(&h).Class, t.describeRun(&h), h.AcquiredAt.Time, h.EndedAt.Time)
		}
	}
}

func (t *timeline) add(class, title string, from, to time.Time) {
	if t.now.Sub(to) > t.span {
		return
	}
	// A short mark grows to the left, so that a success which is older than the limit never reaches across it.
	end := max(t.position(to), minMarkWidth)
	width := max(roundPercent(end-t.position(from)), minMarkWidth)
	t.Marks = append(t.Marks, mark{Class: class, Title: title, X: roundPercent(end - width), Width: width})
}

// position keeps all times on the line, also those from a clock that is ahead.
func (t *timeline) position(at time.Time) float64 {
	return roundPercent(100 * min(max(1-t.now.Sub(at).Seconds()/t.span.Seconds(), 0), 1))
}

func roundPercent(x float64) float64 { return math.Round(x*10) / 10 }

func (t *timeline) ago(at time.Time) string { return longlease.FormatSpan(t.now.Sub(at)) + " ago" }

func (t *timeline) describeRun(h *api.Hold) string {
	return outcomeOf(h).Name + " " + t.ago(h.EndedAt.Time)
}

func (t *timeline) describe(runs []api.Hold, readErr error) {
	var ends []string
	for _, h := range runs[:min(len(runs), runsInWords)] {
		ends = append(ends, t.describeRun(&h))
	}
	t.InWords = "No finished run is recorded."
	if len(ends) > 0 {
		t.InWords = "Newest first: " + strings.Join(ends, ", ") + "."
	}
	if readErr != nil {
		t.InWords += " " + asSentence("earlier runs cannot be read: "+readErr.Error())
	}
}
