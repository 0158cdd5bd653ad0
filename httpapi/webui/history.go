package webui

import (
	"fmt"
	"math"
	"slices"
	"time"

	"lockd/api"
)

// historyPanel is the chart and the table of a lock's past holds.
type historyPanel struct {
	Holds   []pastHold // newest first
	Legend  []outcomeCount
	Grid    []gridLine
	Absence string // why the history cannot be shown, "" if it can
	// LastSuccess is set only if that hold is no longer among Holds.
	LastSuccess *moment

	holds []api.Hold // as they were read
	err   error
}

// pastHold is a hold with its bar. The policy of the pages forbids inline styles, so sizes are attributes of SVG.
type pastHold struct {
	api.Hold
	Outcome           outcome
	BarTop, BarHeight int
}

// outcome is a kind of end. Each has a shape as well as a colour.
type outcome struct {
	Class string // for the style sheet
	Name  string
	Mark  string // an SVG path in a square of 12
}

var (
	outcomeSucceeded = outcome{"succeeded", "succeeded", "M1.5 6.5l3 3 6-7"}
	outcomeFailed    = outcome{"failed", "failed", "M2 2l8 8M10 2l-8 8"}
	outcomeExpired   = outcome{"expired", "expired", "M2.5 1.5h7l-7 9h7z"}
	outcomeForced    = outcome{"forced", "taken away", "M6 11V1.5M2 5l4-4 4 4"}
	outcomeReleased  = outcome{"released", "released", "M3 6h6"}
	outcomeNoRun     = outcome{"no-run", "without a run", "M4 2v8M8 2v8"}

	outcomes = []outcome{outcomeSucceeded, outcomeFailed, outcomeExpired, outcomeForced, outcomeReleased, outcomeNoRun}
)

func outcomeOf(h *api.Hold) outcome {
	switch {
	case h.NoRun:
		return outcomeNoRun
	case h.End == api.HoldForced:
		return outcomeForced
	case h.End == api.HoldExpired:
		return outcomeExpired
	case h.Succeeded():
		return outcomeSucceeded
	case h.ExitStatus != nil:
		return outcomeFailed
	}
	return outcomeReleased
}

// outcomeCount is an item of the legend.
type outcomeCount struct {
	Outcome outcome
	Count   int
}

// gridLine marks a length in the chart.
type gridLine struct {
	Label string
	Y     int
}

// The sizes of the chart, in pixels.
const (
	chartHeight  = 144
	minBarHeight = 3
	minGridGap   = 14 // for the labels
)

var gridLengths = []struct {
	length time.Duration
	label  string
}{
	{time.Second, "1 s"}, {10 * time.Second, "10 s"}, {time.Minute, "1 min"}, {10 * time.Minute, "10 min"},
	{time.Hour, "1 h"}, {6 * time.Hour, "6 h"}, {24 * time.Hour, "1 d"}, {30 * 24 * time.Hour, "30 d"},
}

func (c restCaller) readHistory(name api.LockName) (history api.LockHistory, err error) {
	err = c.get(name.Path()+"/history", nil, &history)
	return history, err
}

// readHistoryPanel never fails: whoever wants to take a lock away needs its page, but not its history.
func (c restCaller) readHistoryPanel(name api.LockName) historyPanel {
	history, err := c.readHistory(name)
	if err != nil {
		return historyPanel{Absence: asSentence("the history cannot be read: " + err.Error()), err: err}
	}
	return newHistoryPanel(&history)
}

func newHistoryPanel(history *api.LockHistory) (panel historyPanel) {
	panel.holds = history.Holds
	longest := time.Second
	for _, h := range history.Holds {
		longest = max(longest, h.Duration())
	}
	counts := map[outcome]int{}
	for _, h := range history.Holds {
		height := max(scaledHeight(h.Duration(), longest), minBarHeight)
		shown := pastHold{Hold: h, Outcome: outcomeOf(&h), BarTop: chartHeight - height, BarHeight: height}
		panel.Holds = append(panel.Holds, shown)
		counts[shown.Outcome]++
	}
	for _, o := range outcomes {
		if counts[o] > 0 {
			panel.Legend = append(panel.Legend, outcomeCount{o, counts[o]})
		}
	}
	if counts[outcomeSucceeded] == 0 && !history.LastSuccessAt.IsZero() {
		panel.LastSuccess = &moment{history.LastSuccessAt.Time}
	}
	panel.Grid = gridUpTo(longest)
	return panel
}

// scaledHeight is logarithmic, because one hold that hung for hours would otherwise flatten all others.
func scaledHeight(length, longest time.Duration) int {
	return int(math.Round(chartHeight * math.Log1p(length.Seconds()) / math.Log1p(longest.Seconds())))
}

func gridUpTo(longest time.Duration) (grid []gridLine) {
	previous := 0
	for _, g := range gridLengths {
		if height := scaledHeight(g.length, longest); g.length <= longest && height-previous >= minGridGap {
			grid = append(grid, gridLine{g.label, chartHeight - height})
			previous = height
		}
	}
	return grid
}

// ChartHeight returns the height of the longest bar.
func (historyPanel) ChartHeight() int { return chartHeight }

// Bars returns the holds in the order of the chart, the oldest first.
func (p historyPanel) Bars() []pastHold {
	bars := slices.Clone(p.Holds)
	slices.Reverse(bars)
	return bars
}

// Length returns how long the hold lasted, in at most two units. Unlike durationInWords, it tells similar runs apart.
func (h *pastHold) Length() string {
	d := h.Duration()
	if d < time.Second {
		return fmt.Sprintf("%d\u00a0ms", d.Milliseconds())
	}
	if d = d.Round(time.Second); d < time.Minute {
		return fmt.Sprintf("%d\u00a0s", d/time.Second)
	}
	if d < time.Hour {
		return fmt.Sprintf("%d\u00a0min %d\u00a0s", d/time.Minute, d%time.Minute/time.Second)
	}
	d = d.Round(time.Minute)
	return fmt.Sprintf("%d\u00a0h %d\u00a0min", d/time.Hour, d%time.Hour/time.Minute)
}
