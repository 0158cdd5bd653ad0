// Package capacity names the tables that refuse new work when they are full, and says how full one is. The log, the
// status and the web pages all use its words.
package capacity

import (
	"cmp"
	"fmt"
	"slices"

	"lockd/api"
)

// The names of the tables. They are values of a metric's label and of a field in the API, and so never change.
const (
	Locks       = "locks"
	Keys        = "keys"
	Lanes       = "lanes"
	Memory      = "memory"
	Connections = "connections"
	Waits       = "waits"
)

// nearlyFullRatio is where a table begins to need attention.
const nearlyFullRatio = 0.8

// Usage returns the usage of a table, without its group or node. A ratio beyond 1 counts as 1.
func Usage(table string, ratio float64) api.TableUsage {
	u := api.TableUsage{Table: table, Ratio: min(max(ratio, 0), 1), State: api.TableOK}
	switch {
	case ratio >= 1:
		u.State = api.TableFull
	case ratio >= nearlyFullRatio:
		u.State = api.TableNearlyFull
	}
	return u
}

// Notable returns the tables that are full or nearly full, and the fullest one of each name. The fullest comes first.
func Notable(tables []api.TableUsage) (notable []api.TableUsage) {
	sorted := slices.SortedFunc(slices.Values(tables), func(a, b api.TableUsage) int {
		return cmp.Or(cmp.Compare(b.Ratio, a.Ratio), cmp.Compare(a.Table, b.Table),
			cmp.Compare(a.Group, b.Group), cmp.Compare(a.Node, b.Node))
	})
	isListed := make(map[string]bool)
	for _, u := range sorted {
		if u.State != api.TableOK || !isListed[u.Table] {
			notable = append(notable, u)
			isListed[u.Table] = true
		}
	}
	return notable
}

// Trouble describes all tables of one name that are full or nearly full.
type Trouble struct {
	Fullest api.TableUsage
	Others  int
}

// Troubles returns one Trouble for each name of a table that needs attention, the worst first.
func Troubles(tables []api.TableUsage) (troubles []Trouble) {
	for _, u := range Notable(tables) {
		i := slices.IndexFunc(troubles, func(t Trouble) bool { return t.Fullest.Table == u.Table })
		switch {
		case u.State == api.TableOK:
		case i < 0:
			troubles = append(troubles, Trouble{Fullest: u})
		default:
			troubles[i].Others++
		}
	}
	return troubles
}

// IsFull reports whether a table refuses new work.
func (t Trouble) IsFull() bool { return t.Fullest.State == api.TableFull }

// descriptions say what a table contains, what is refused when it is full, and how to make room.
var descriptions = map[string]struct{ contents, refused, advice string }{
	Locks: {
		"locks and leases", "new locks, leases and waits",
		"Release locks in the group's largest namespaces, raise --max-group-bytes, or add groups if several namespaces fill it.",
	},
	Keys: {
		"idempotency keys", "acquires and new leases with a key",
		"Use batches, add groups, or raise --max-group-bytes, which helps up to a million keys.",
	},
	Lanes: {
		"lanes", "acquires in batches",
		"Make clients reuse their lanes, or add groups.",
	},
	Memory: {
		"memory", "new locks and leases in its larger groups",
		"Release locks in the largest namespaces, or raise --max-node-bytes.",
	},
	Connections: {
		"connections", "new connections",
		"Add nodes, or raise --max-node-bytes and the limit of open files (ulimit -n).",
	},
	Waits: {
		"waiting requests", "most new waits",
		"Add nodes, or raise --max-node-bytes and the limit of open files (ulimit -n).",
	},
}

// Summary returns a sentence such as "Group 2 is nearly full: it uses 85% of its limit for lanes."
func (t Trouble) Summary() string {
	u, d := t.Fullest, descriptions[t.Fullest.Table]
	subject := "Node " + u.Node
	if u.Group != 0 {
		subject = fmt.Sprint("Group ", u.Group)
	}
	contents := cmp.Or(d.contents, u.Table) // a later release may have more tables
	text := fmt.Sprintf("%s is nearly full: it uses %s of its limit for %s.", subject, Percent(u), contents)
	if t.IsFull() {
		const format = "%s is full: it has reached its limit for %s, and refuses %s."
		text = fmt.Sprintf(format, subject, contents, cmp.Or(d.refused, "new work"))
	}
	switch {
	case t.Others == 1:
		text += " One more is near or at that limit."
	case t.Others > 1:
		text += fmt.Sprintf(" %d more are near or at that limit.", t.Others)
	}
	return text
}

// Advice returns a sentence that says how to make room. It is empty for a table of a later release.
func (t Trouble) Advice() string { return descriptions[t.Fullest.Table].advice }

// Place returns a text such as "group 2" or "n1".
func Place(u api.TableUsage) string {
	if u.Group != 0 {
		return fmt.Sprint("group ", u.Group)
	}
	return u.Node
}

// Percent returns a text such as "85%". It rounds down, so that only a full table has 100%.
func Percent(u api.TableUsage) string { return fmt.Sprintf("%d%%", int(u.Ratio*100)) }
