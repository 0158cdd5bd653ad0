package datagroup

import (
	"testing"

	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

func TestOnlyStepsAfterACommitAreDeferred(t *testing.T) {
	commit := &leasepb.Command_Finish{Finish: &leasepb.Finish{Commit: true}}
	s := NewShard(1, nil, Config{}, nil)
	for name, c := range map[string]struct {
		cmd  *leasepb.Command
		want bool
	}{
		"Finish of the coordinator":    {&leasepb.Command{Op: commit}, true},
		"Finish for a blocked request": {&leasepb.Command{Op: commit, Term: 3}, false},
		"Finish of an abort":           {&leasepb.Command{Op: &leasepb.Command_Finish{}}, false},
		"Finished":                     {&leasepb.Command{Op: &leasepb.Command_Finished{}, Term: 3}, true},
		"report of an empty lease":     {unlistCommand(nil), true},
		"Drop":                         {&leasepb.Command{Op: &leasepb.Command_DropRemoteLease{}}, false},
		"Decide":                       {&leasepb.Command{Op: &leasepb.Command_Decide{}, Term: 3}, false},
		"no operation":                 {&leasepb.Command{}, false},
	} {
		if got := s.mayDefer(shardpb.MustMarshal(c.cmd)); got != c.want {
			t.Errorf("%s: deferred is %v", name, got)
		}
	}
}
