//go:build upgrade

package upgrade

import (
	"fmt"
	"testing"

	"lockd/client"
	"lockd/internal/testing/proc"
	"lockd/lease"
)

// R32: old and new nodes refuse slots alike until the last one is upgraded. A holder from before keeps its permit, and
// has no slot.
func TestSlotsBeginAfterARollingUpgrade(t *testing.T) {
	t.Parallel()
	old, current := format5.binary(t), proc.BuildBinary(t)
	c := newCluster(t, 3, "--groups", "2")
	c.start(old, c.Nodes...)
	c.awaitFormat(format5.format)
	gpus := lockPath("lab", "gpus")
	acquire := func(key string, body object) client.Request {
		r := post(gpus+"/acquire", body)
		r.IdempotencyKey = key
		return r
	}
	plain := acquire("plain", object{"mode": "permit", "limit": 3, "ttl": "1h"})
	withSlots := object{"mode": "permit", "limit": 3, "ttl": "1h", "slots": true}
	before := c.must(plain)

	c.restart(current, c.Nodes[0])
	c.restart(current, c.Nodes[1])
	for field, r := range map[string]client.Request{
		"slots": acquire("early", withSlots),
		"pool":  post(lockPath("lab", "phones")+"/acquire", object{"pool": []string{"a"}}),
		"locks[1].pool": post("/v1/multilock/acquire", object{"locks": []object{
			{"namespace": "lab", "lock": "a"}, {"namespace": "lab", "lock": "phones", "pool": []string{"a"}},
		}}),
	} {
		for _, n := range c.Nodes {
			if got := c.sendTo(n, r); got.StatusCode != 400 || got.StringField("field") != field {
				t.Errorf("%s at %s: got %+v", field, n.Name, got)
			}
		}
	}

	c.restart(current, c.Nodes[2])
	c.awaitFormat(lease.Format)
	for slot := range 2 {
		grant := c.must(acquire(fmt.Sprint("slot-", slot), withSlots))
		if got := fmt.Sprint(grant.Body["slots"]); got != fmt.Sprint([]int{slot}) {
			t.Errorf("got the slots %s, want %d", got, slot)
		}
	}
	if got := c.send(acquire("full", withSlots)); got.StringField("code") != "lock_held" {
		t.Errorf("a fourth permit of three: %+v", got)
	}
	first := objects(c.must(get(gpus)).Body["holders"])[0]
	if first["lease_id"] != before.StringField("lease_id") || first["slots"] != nil {
		t.Errorf("the holder from before the upgrade is %v", first)
	}
}
