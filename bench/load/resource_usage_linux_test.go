package load

import (
	"context"
	"os"
	"testing"
	"time"
)

func TestServerResourceUsage(t *testing.T) {
	pid := os.Getpid()
	u, err := readUsage([]int{pid})
	if err != nil {
		t.Fatal(err)
	}
	if u.serverUsages[0].PID != pid || u.ownCPUTime <= 0 {
		t.Errorf("%+v", u)
	}
	if _, err := readUsage([]int{1 << 30}); err == nil {
		t.Error("got the usage of a process that does not exist")
	}
}

func TestMeasurePairsReportsResourceUsage(t *testing.T) {
	config := Config{Addrs: []string{"other"}, Duration: 200 * time.Millisecond, ServerPIDs: []int{os.Getpid()}}
	pair := func(context.Context) error {
		served.Add(1)
		return nil
	}
	r, err := MeasurePairs(t.Context(), config, []func(context.Context) error{pair})
	if err != nil {
		t.Fatal(err)
	}
	if r.Servers[0].ContextSwitches == 0 {
		t.Errorf("%+v", r)
	}
}
