package cgroup

import "lockd/internal/testing/proc"

// Prefer moves a process into a new CPU group with a high weight, so that only a limit slows it down. The group is
// removed at the end of the test.
func Prefer(t proc.T, pid int) *Group {
	t.Helper()
	g, err := New(CPU)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := g.Remove(); err != nil {
			t.Errorf("remove a cgroup: %v", err)
		}
	})
	if err := g.RaiseCPUWeight(); err != nil {
		t.Fatal(err)
	}
	if err := g.Add(pid); err != nil {
		t.Fatal(err)
	}
	return g
}
