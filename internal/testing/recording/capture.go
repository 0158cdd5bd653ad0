package recording

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"sync"
)

// Every entry costs a snapshot, so a Capture stops following a machine at these limits.
const (
	maxStateBytes = 16 << 10
	maxEntries    = 250
)

// A Capture collects the entries that tests apply. Tests share set-ups and continue from snapshots, so it keeps
// them as a tree, in which each path is a log. It is safe for concurrent use.
type Capture struct {
	mu        sync.Mutex
	steps     []*step
	byMachine map[any]*step               // the last step of each machine, or nil beyond the limits
	byState   map[[sha256.Size]byte]*step // the last step that led to each state
}

// A step is an entry or, without a parent, the state with which logs begin.
type step struct {
	parent   *step
	children map[string]*step
	depth    int
	entry    Entry
	snapshot []byte
	state    [sha256.Size]byte
}

// NewCapture returns a Capture for machines that have the given snapshot when they are new.
func NewCapture(empty []byte) *Capture {
	root := &step{state: sha256.Sum256(empty)}
	return &Capture{byMachine: make(map[any]*step), byState: map[[sha256.Size]byte]*step{root.state: root}}
}

// Apply calls apply, which must apply e to machine, and notes the entry. encode returns the machine's snapshot.
func (c *Capture) Apply(machine any, e Entry, encode func() []byte, apply func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	last, isKnown := c.byMachine[machine]
	if isKnown && last == nil {
		apply()
		return
	}
	before := encode()
	apply()
	if len(before)+len(e.Command) > maxStateBytes || isKnown && last.depth >= maxEntries {
		c.byMachine[machine] = nil
		return
	}
	// A test may have restored the state, or changed it directly.
	if state := sha256.Sum256(before); !isKnown || last.state != state {
		if c.byState[state] == nil {
			c.byState[state] = &step{snapshot: before, state: state}
		}
		last = c.byState[state]
	}
	next := c.childOf(last, e)
	next.state = sha256.Sum256(encode())
	c.byMachine[machine] = next
	if known := c.byState[next.state]; known == nil || known.parent != nil {
		c.byState[next.state] = next
	}
}

func (c *Capture) childOf(parent *step, e Entry) *step {
	key := e.key()
	if parent.children == nil {
		parent.children = make(map[string]*step)
	}
	if parent.children[key] == nil {
		parent.children[key] = &step{parent: parent, depth: parent.depth + 1, entry: e}
		c.steps = append(c.steps, parent.children[key])
	}
	return parent.children[key]
}

func (e Entry) key() string {
	return fmt.Sprint(e.Index, e.Term, e.RecordBudget, e.LaneBudget, " ", string(e.Command))
}

// Logs returns logs, without hashes, that apply each captured entry to each state that it has met.
func (c *Capture) Logs() (logs []Log) {
	c.mu.Lock()
	defer c.mu.Unlock()
	type transition struct {
		from  [sha256.Size]byte
		entry string
	}
	isCovered := make(map[transition]bool)
	slices.SortStableFunc(c.steps, func(a, b *step) int { return b.depth - a.depth })
	for _, s := range c.steps {
		if isCovered[transition{s.parent.state, s.entry.key()}] {
			continue
		}
		var entries []Entry
		for ; s.parent != nil; s = s.parent {
			isCovered[transition{s.parent.state, s.entry.key()}] = true
			entries = append(entries, s.entry)
		}
		slices.Reverse(entries)
		logs = append(logs, Log{Snapshot: s.snapshot, Entries: entries})
	}
	return logs
}
