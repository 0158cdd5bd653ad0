package consensus

import (
	"testing"
	"testing/synctest"
	"time"
)

// Nodes that start at the same moment must tick at different moments, each once per
// heartbeat interval. Otherwise they would campaign together and split the votes.
func TestTicksHaveAPhase(t *testing.T) {
	const heartbeat = 100 * time.Millisecond
	var phases []time.Duration // of the nodes so far
	for id := range NodeID(7) {
		synctest.Test(t, func(t *testing.T) {
			g := &Group{wakeSignal: make(chan struct{}, 1)}
			n := &Node{cfg: Config{ID: id + 1, Heartbeat: heartbeat, Now: func() time.Duration { return 0 }}, standstillDetector: NewStandstillDetector(0, 0), stop: make(chan struct{})}
			n.ticks = newTickGrid(id+1, heartbeat)
			n.groups.Store(&map[GroupID]*Group{1: g})
			began := time.Now()
			n.backgroundLoops.Go(n.tickGroups)
			defer n.backgroundLoops.Wait()
			defer close(n.stop)
			<-g.wakeSignal
			first := time.Since(began)
			for i := range time.Duration(3) {
				<-g.wakeSignal
				if at := time.Since(began); at != first+(i+1)*heartbeat {
					t.Errorf("node %d ticks after %s, its first tick was after %s", id+1, at, first)
				}
			}
			for other, phase := range phases {
				if apart := (first - phase).Abs(); min(apart, heartbeat-apart) < heartbeat/20 {
					t.Errorf("nodes %d and %d tick %s apart", id+1, other+1, apart)
				}
			}
			phases = append(phases, first)
		})
	}
}
