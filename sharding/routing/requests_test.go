package routing

import (
	"errors"
	"testing"
	"time"

	"lockd/api"
	"lockd/sharding/ring"
)

func TestR50RepeatNeedsItsFormat(t *testing.T) {
	for _, c := range []struct {
		clusterFormat, commandFormat uint64 // 0: the command is refused
		again                        bool
	}{{14, 14, false}, {14, 0, true}, {15, 15, true}} {
		groups := ring.New([]ring.GroupWeight{{Group: 1, Weight: 1}})
		core := routingCore(groups)
		core.Now = func() time.Duration { return 0 }
		core.WallClock = func() time.Time { return rigToday }
		core.AdoptedTopology.Publish(&Topology{Ring: groups, ClusterFormat: c.clusterFormat})
		cmd := oneShot("jobs", "nightly", time.Minute, 0)
		cmd.GetAcquire().Again = c.again
		_, _, err := core.NewCommand(cmd)
		if c.commandFormat == 0 {
			if invalid, isInvalid := errors.AsType[*api.InvalidError](err); !isInvalid || invalid.Field != "again" {
				t.Errorf("%+v: got %v, want a refusal of the field", c, err)
			}
		} else if err != nil || cmd.Format != c.commandFormat {
			// The group may not have applied an entry of the cluster's format yet, and would then ignore the field.
			t.Errorf("%+v: got the format %d and %v", c, cmd.Format, err)
		}
	}
}
