package routing

import (
	"errors"
	"testing"
	"time"

	"lockd/api"
	"lockd/lease"
)

// R30: an older replica would ignore the field of the withdrawal, and acquire the lock.
func TestR30NoWithdrawalInAnOlderFormat(t *testing.T) {
	c := NewRequests(Config{Now: func() time.Duration { return 0 }})
	c.AdoptedTopology.Publish(&Topology{ClusterFormat: lease.WithdrawalFormat - 1})
	cmd := withLease(time.Minute)
	cmd.Key = aKey(1)
	lease.MakeWithdrawal(cmd.GetAcquire())
	_, _, err := c.NewCommand(cmd)
	if refusal, ok := errors.AsType[*api.InvalidError](err); !ok || refusal.Field != "cancel" {
		t.Errorf("got %v, want the refusal of an older node", err)
	}
}
