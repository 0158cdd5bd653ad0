package httpapi

import (
	"fmt"
	"testing"
)

func TestCrowdLeavesPlacesToOtherLocks(t *testing.T) {
	w := newWaitRoom(800)
	var leaves []func()
	fill := func(who string, bodyBytes, want int, target func(name string) waitTarget) {
		t.Helper()
		before := len(leaves)
		for i := range 1000 {
			if leave, _, ok := w.enter(waitRequest{target: target(fmt.Sprint(i))}, bodyBytes); ok {
				leaves = append(leaves, leave)
			}
		}
		if got := len(leaves) - before; got != want {
			t.Errorf("%s: %d requests wait, want %d", who, got, want)
		}
	}
	hot := func(string) waitTarget { return waitTarget{"jobs", "hot"} }
	fill("one lock", 20, 604, hot)
	fill("other locks of its namespace", 20, 21, func(name string) waitTarget { return waitTarget{"jobs", name} })
	fill("other namespaces", 20, 75, func(name string) waitTarget { return waitTarget{name, "x"} })
	for _, leave := range leaves {
		leave()
	}
	if w.usedCommon != 0 || w.usedReserved != 0 || len(w.byLock) != 0 || len(w.byNamespace) != 0 {
		t.Errorf("after all have left: %+v", w)
	}
	fill("large bodies", 64<<10, 120, hot)
}
