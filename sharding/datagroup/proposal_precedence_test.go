package datagroup

import (
	"testing"

	"lockd/internal/overload"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

func TestR35Precedence(t *testing.T) {
	for cmd, want := range map[*leasepb.Command]overload.Precedence{
		{Op: &leasepb.Command_Acquire{}}:     overload.ByOrigin,
		{Op: &leasepb.Command_Expire{}}:      overload.ByOrigin,
		{Op: &leasepb.Command_CopyRecords{}}: overload.Passes,
		{Op: &leasepb.Command_Activate{}}:    overload.Passes,
		{Op: &leasepb.Command_Freeze{}}:      overload.Passes,
		{Op: &leasepb.Command_AgeRecords{}}:  overload.Waits,
		{Op: &leasepb.Command_Cancel{}}:      overload.Waits,
	} {
		cmd.Term, cmd.FullNode = 3, "n1"
		if got := precedence(shardpb.MustMarshal(cmd)); got != want {
			t.Errorf("%T: precedence %d, want %d", cmd.Op, got, want)
		}
	}
}
