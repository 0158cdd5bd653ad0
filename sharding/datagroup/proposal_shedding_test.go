package datagroup

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

func TestR35OnlyNewWorkIsShed(t *testing.T) {
	r := newRig(t)
	sent := func(cmd *leasepb.Command, key byte) *leasepb.Command {
		cmd.Format, cmd.Request = lease.Format, r.attempt(selfBoot)
		cmd.Request.SendCount = 1
		if a := cmd.GetAcquire(); a != nil {
			a.Attempt = cmd.Request
		}
		if hash := bytes.Repeat([]byte{key}, 16); key != 0 {
			cmd.Key = &leasepb.IdempotencyKey{Hash: hash, BodyHash: hash}
		}
		return cmd
	}
	oneShot := func(n int, key byte) *leasepb.Command { return sent(r.acquire(n, "x", time.Hour, time.Hour), key) }
	r.do(oneShot(1, 1))
	r.do(oneShot(2, 2))
	r.create(3, time.Hour, 0)
	r.do(sent(r.acquire(3, "x", 0, time.Hour), 0))
	resent, withdrawal := oneShot(9, 0), sent(r.acquire(9, "x", time.Hour, 0), 9)
	resent.Request.SendCount = 2
	withdrawal.GetAcquire().Withdrawal = &leasepb.Withdrawal{}
	for name, c := range map[string]struct {
		cmd    *leasepb.Command
		isShed bool
	}{
		"a new acquire":               {oneShot(9, 0), true},
		"a new key":                   {oneShot(9, 9), true},
		"another lock for a lease":    {sent(r.acquire(3, "y", 0, 0), 0), true},
		"a batch of acquires":         {batchOf(1, acquireOperation(9, "y")), true},
		"the retry of a grant":        {oneShot(9, 1), false},
		"the retry of a wait":         {oneShot(9, 2), false},
		"a further request of a wait": {sent(r.acquire(3, "x", 0, time.Hour), 9), false},
		"a node's second send":        {resent, false},
		"a withdrawal":                {withdrawal, false},
		"the end of a lease":          {sent(endOf(leaseID(1)), 0), false},
		"a batch of releases":         {batchOf(1, releaseOperation(1, "x")), false},
	} {
		data := shardpb.MustMarshal(c.cmd)
		if rest, _ := r.s.examine(data).Shed(); c.isShed && rest != nil || !c.isShed && !bytes.Equal(rest, data) {
			t.Errorf("%s: %d of %d bytes are left", name, len(rest), len(data))
		}
	}
	if keys := retryKeys(oneShot(8, 7)); len(keys) == 0 || !slices.Equal(keys, retryKeys(oneShot(9, 7))) {
		t.Errorf("two copies of a request do not share the keys %q", keys)
	}
}

func TestR35ShedBatchKeepsReleasesAndReplays(t *testing.T) {
	r := newRig(t)
	r.grant(1, "held", time.Hour)
	r.doBatch(1, acquireOperation(2, "a"))
	whole := batchOf(1, acquireOperation(3, "a"), acquireOperation(4, "b"), releaseOperation(1, "held"))
	rest, complete := r.s.examine(shardpb.MustMarshal(whole)).Shed()
	cmd, err := lease.DecodeCommand(rest)
	if err != nil {
		t.Fatal(err)
	}
	got := complete(r.do(cmd).result).(*leasepb.Result).Outcomes
	if len(got) != 3 || !got[0].Repeated || got[1].Code != leasepb.Code_UNAVAILABLE || got[2].Code != leasepb.Code_OK {
		t.Errorf("outcomes: %v", got)
	}
	if len(r.view("b").Holders)+len(r.view("held").Holders) > 0 {
		t.Error("the acquire was applied, or the release was not")
	}
	if retry := r.do(whole).result.Outcomes; retry[1].Code != leasepb.Code_OK || !retry[2].Repeated {
		t.Errorf("outcomes of the retry: %v", retry)
	}
}
