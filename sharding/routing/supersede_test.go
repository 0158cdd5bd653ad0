package routing

import (
	"errors"
	"testing"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

func TestR33NoSupersedeInAnOlderFormat(t *testing.T) {
	c := NewRequests(Config{Now: func() time.Duration { return 0 }})
	c.AdoptedTopology.Publish(&Topology{ClusterFormat: lease.SupersedeFormat - 1})
	cmd := withLease(time.Minute)
	cmd.GetAcquire().Supersede = true
	_, _, err := c.NewCommand(cmd)
	if refusal, ok := errors.AsType[*api.InvalidError](err); !ok || refusal.Field != "supersede" {
		t.Errorf("got %v, want a refusal of the field", err)
	}
}

func TestR41NodesRefuseRanksInAnOlderFormat(t *testing.T) {
	c := NewRequests(Config{Now: func() time.Duration { return 0 }})
	c.AdoptedTopology.Publish(&Topology{ClusterFormat: rankFormat - 1})
	ranked := withLease(time.Minute)
	ranked.GetAcquire().Supersede, ranked.GetAcquire().Rank = true, 1
	for _, cmd := range []*leasepb.Command{ranked, {Op: &leasepb.Command_ClearRank{ClearRank: &leasepb.ClearRank{}}}} {
		_, _, err := c.NewCommand(cmd)
		if refusal, ok := errors.AsType[*api.InvalidError](err); !ok || refusal.Field != "rank" {
			t.Errorf("%v: got %v, want a refusal of the field", cmd, err)
		}
	}
}
