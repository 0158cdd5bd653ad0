package capacity

import (
	"slices"
	"testing"

	"lockd/api"
)

func ofGroup(table string, group uint64, ratio float64) api.TableUsage {
	u := Usage(table, ratio)
	u.Group = group
	return u
}

func TestUsage(t *testing.T) {
	for ratio, want := range map[float64]struct {
		state   api.TableState
		percent string
	}{
		0: {api.TableOK, "0%"}, 0.799: {api.TableOK, "79%"}, 0.8: {api.TableNearlyFull, "80%"},
		0.9999: {api.TableNearlyFull, "99%"}, 1: {api.TableFull, "100%"}, 1.125: {api.TableFull, "100%"},
	} {
		if u := Usage(Locks, ratio); u.State != want.state || Percent(u) != want.percent {
			t.Errorf("%v: %+v, want %+v", ratio, u, want)
		}
	}
}

func TestNotableAndTroubles(t *testing.T) {
	later := Usage("widgets", 1) // as a later release may report
	later.Node = "n1"
	tables := []api.TableUsage{
		ofGroup(Keys, 1, 0.1), ofGroup(Keys, 2, 0.2), ofGroup(Lanes, 1, 0.85),
		ofGroup(Locks, 1, 0.9), ofGroup(Locks, 2, 1), ofGroup(Locks, 3, 0.5), later,
	}
	want := []api.TableUsage{tables[4], later, tables[3], tables[2], tables[1]}
	if got := Notable(tables); !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	var summaries []string
	for _, trouble := range Troubles(tables) {
		summaries = append(summaries, trouble.Summary())
	}
	if !slices.Equal(summaries, []string{
		"Group 2 is full: it has reached its limit for locks and leases, and refuses new locks, leases and waits. " +
			"One more is near or at that limit.",
		"Node n1 is full: it has reached its limit for widgets, and refuses new work.",
		"Group 1 is nearly full: it uses 85% of its limit for lanes.",
	}) {
		t.Errorf("got %q", summaries)
	}
}
