//go:build chaos

package proc

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"sync"
	"testing"
	"time"
)

// Each fault of a link must have its effect in the right direction only, and HealLinks
// must end it. Otherwise the tests that use these faults would prove little.
func TestChaosNetworkLinks(t *testing.T) {
	n := NewNetwork(t, 1)
	listener, err := net.Listen("tcp", n.hosts[TesterHost].address.String()+":0")
	if err != nil {
		t.Fatal(err)
	}
	var accepting sync.WaitGroup
	defer accepting.Wait()
	defer listener.Close()
	accepting.Go(func() {
		for {
			c, err := listener.Accept()
			if errors.Is(err, net.ErrClosed) {
				return
			}
			if err == nil {
				c.Close()
			}
		}
	})
	host, port, err := net.SplitHostPort(listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	// connect tries a TCP connection from n1 until ctx ends, and returns how long that took.
	connect := func(ctx context.Context) (time.Duration, error) {
		began := time.Now()
		err := exec.CommandContext(ctx, "ip", "netns", "exec", n.hosts["n1"].networkNamespace,
			"bash", "-c", fmt.Sprintf("exec 3<>/dev/tcp/%s/%s", host, port)).Run()
		return time.Since(began), err
	}
	for _, c := range []struct {
		name      string
		out, in   LinkConditions
		connects  bool
		least     time.Duration
		exercised func(out, in LinkCounts) bool
	}{
		{"healthy", LinkConditions{}, LinkConditions{}, true, 0, func(out, in LinkCounts) bool { return out.Delivered >= 2 && in.Delivered >= 1 }},
		// The other end may still close an earlier connection.
		{"cut outwards", CutLink, LinkConditions{}, false, 0, func(out, _ LinkCounts) bool { return out.Dropped > 0 && out.Delivered == 0 }},
		{"cut inwards", LinkConditions{}, CutLink, false, 0, func(out, in LinkCounts) bool { return out.Delivered > 0 && in.Dropped > 0 && in.Delivered == 0 }},
		{"slow", LinkConditions{Delay: 100 * time.Millisecond}, LinkConditions{Delay: 100 * time.Millisecond}, true, 200 * time.Millisecond,
			func(out, in LinkCounts) bool { return out.Delayed >= 2 && in.Delayed >= 1 }},
		{"duplicating", LinkConditions{DuplicateRate: 1}, LinkConditions{}, true, 0, func(out, _ LinkCounts) bool { return out.Duplicated > 0 }},
	} {
		n.SetLink("n1", TesterHost, c.out)
		n.SetLink(TesterHost, "n1", c.in)
		n.TakeCounts() // clears the counts
		ctx, giveUp := context.WithTimeout(t.Context(), Patience)
		var connecting sync.WaitGroup
		connecting.Go(func() {
			if took, err := connect(ctx); (err == nil) != c.connects || took < c.least {
				t.Errorf("%s: connected after %s: %v", c.name, took, err)
			}
		})
		isExercised := func() bool { return c.exercised(n.count("n1", TesterHost), n.count(TesterHost, "n1")) }
		for !isExercised() && ctx.Err() == nil {
			time.Sleep(5 * time.Millisecond) // polling interval
		}
		if !c.connects {
			time.Sleep(500 * time.Millisecond) // a link that is not cut would connect meanwhile
			giveUp()
		}
		connecting.Wait()
		giveUp()
		if !isExercised() {
			t.Errorf("%s: out %+v, in %+v", c.name, n.count("n1", TesterHost), n.count(TesterHost, "n1"))
		}
		n.HealLinks()
		if _, err := connect(t.Context()); err != nil {
			t.Errorf("%s, healed: %v", c.name, err)
		}
	}
}

// count returns the counts of one direction since the last TakeCounts.
func (n *Network) count(from, to string) (c LinkCounts) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if of := n.linkCounts[linkDirection{from, to}]; of != nil {
		c = *of
	}
	return c
}
