package lifetime

import (
	"errors"
	"testing"

	"lockd/internal/testing/cgroup"
)

// newCPUGroup returns a cgroup that is removed when the test ends.
func newCPUGroup(t *testing.T) *cgroup.Group {
	group, err := cgroup.New(cgroup.CPU)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := group.Remove(); err != nil {
			t.Error(err)
		}
	})
	return group
}

// throttle limits a process to a share of one processor, as a container's limit does.
func throttle(t *testing.T, pid int, share float64) {
	group := newCPUGroup(t)
	if err := errors.Join(group.LimitCPU(share), group.Add(pid)); err != nil {
		t.Errorf("throttle process %d: %v", pid, err)
	}
}
