package overload

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
)

func TestGate(t *testing.T) {
	for name, c := range map[string]struct {
		first, others time.Duration // that the requests take
		wantServed    int64
	}{
		"quick requests": {time.Millisecond, time.Millisecond, 50},
		"a pause":        {time.Minute, time.Millisecond, 50},
		"overload":       {50 * time.Millisecond, 50 * time.Millisecond, 21},
	} {
		synctest.Test(t, func(t *testing.T) {
			gate := NewGate(1, time.Second)
			var served atomic.Int64
			var requests sync.WaitGroup
			for range 50 {
				requests.Go(func() {
					if gate.Enter(t.Context()) != nil {
						return
					}
					defer gate.Leave()
					if served.Add(1) == 1 {
						time.Sleep(c.first)
					} else {
						time.Sleep(c.others)
					}
				})
			}
			requests.Wait()
			if served.Load() != c.wantServed || (gate.width-gate.taken) != 1 {
				t.Errorf("%s: served %d, want %d; %d places are free", name, served.Load(), c.wantServed, (gate.width - gate.taken))
			}
		})
	}
}

func TestCancelledWaiterTakesNoPlace(t *testing.T) {
	gate := NewGate(1, time.Second)
	ctx, cancel := context.WithCancel(t.Context())
	first := gate.Enter(ctx)
	cancel()
	second := gate.Enter(ctx)
	gate.Leave()
	if first != nil || !errors.Is(second, context.Canceled) || (gate.width-gate.taken) != 1 {
		t.Errorf("got %v and %v; %d places are free", first, second, (gate.width - gate.taken))
	}
}

// These scans get no CPU, like those in a small container, so each is followed by a rest.
func TestScansAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, began := NewProcess(zerolog.Nop()), time.Now()
		for range 3 * cap(p.scanSlots) {
			p.RunScan(func() { time.Sleep(time.Second) })
		}
		p.Close()
		if took := time.Since(began); took != 3*(time.Second+maxScanRest) {
			t.Errorf("three scans of a second for each slot took %v", took)
		}
	})
}

func TestRefusalsAreCountedAndLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		p := NewProcess(zerolog.New(&log))
		for range 15 {
			p.NoteShed(1, Acquire, 2)
			time.Sleep(time.Second)
		}
		if p.ShedCounts()["acquire"] != 30 || strings.Count(log.String(), "overload") != 2 {
			t.Errorf("counted %v, and logged %s", p.ShedCounts(), &log)
		}
	})
}
