package lifetime

import (
	"fmt"
	"slices"
	"sync"
	"time"
)

// A ledger records what the test does to the cluster, and how the bystanders fare. It is safe for concurrent use.
type ledger struct {
	mu     sync.Mutex
	states []damage

	fault, previousFault string
	faultSince           time.Duration

	present, judged time.Duration // summed over all bystanders
	excused         map[excuse]int
	needless        int
}

// update records a new state. Record damage before it is done, and a repair after it. Earlier states share their slices
// and maps with the new one, so change must not overwrite elements.
func (l *ledger) update(change func(*damage)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var d damage
	if len(l.states) > 0 {
		d = l.states[len(l.states)-1]
	}
	change(&d)
	d.since = now()
	l.states = append(l.states, d)
}

func (l *ledger) noteDown(node string) {
	l.update(func(d *damage) { d.down = append(d.down, node) })
}

func (l *ledger) noteUp(node string) {
	l.update(func(d *damage) {
		d.down = slices.DeleteFunc(slices.Clone(d.down), func(n string) bool { return n == node })
	})
}

func (l *ledger) noteFault(name string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.previousFault, l.fault, l.faultSince = l.fault, name, now()
}

// describeFault names the previous fault too, because a loss can come a TTL after its cause.
func (l *ledger) describeFault() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return fmt.Sprintf("%.1fs into %s (after %s)", (now() - l.faultSince).Seconds(), l.fault, l.previousFault)
}

// describeLastDamage names the nodes and links that were last out of order, even if they have been repaired.
func (l *ledger) describeLastDamage() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	until := now()
	for _, d := range slices.Backward(l.states) {
		if len(d.down) > 0 || len(d.cut) > 0 {
			return fmt.Sprintf("from %.1fs to %.1fs, %v were down and %v were cut",
				d.since.Seconds(), until.Seconds(), d.down, d.cut)
		}
		until = d.since
	}
	return "no node or link was damaged"
}

func (l *ledger) outagesOf(p position) []outage {
	l.mu.Lock()
	defer l.mu.Unlock()
	return outagesOf(p, l.states)
}

func (l *ledger) countLoss(e excuse) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e == noExcuse {
		l.needless++
	} else {
		l.excused[e]++
	}
}

func (l *ledger) countTime(present, judged time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.present += present
	l.judged += judged
}

// summary covers the bystanders that have stopped.
func (l *ledger) summary() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return fmt.Sprintf("judged for %.0f%% of %.0f holder-minutes; needless losses: %d; excused: %v",
		100*l.judged.Seconds()/l.present.Seconds(), l.present.Minutes(), l.needless, l.excused)
}
