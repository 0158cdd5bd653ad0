package sharding

import (
	"testing"

	"lockd/api"
	"lockd/sharding/shardpb"
)

// The numbers are in stored data and the names in responses, so neither may change.
func TestNamesOfChanges(t *testing.T) {
	kinds := map[int32]api.ChangeKind{
		0: "", 1: "add_groups", 2: "remove_group", 3: "add_node", 4: "remove_node", 5: "drain_node",
		6: "undrain_node", 7: "repair", 8: "set_replicas", 9: "set_weight", 30: "reset_group",
	}
	for number := range shardpb.ChangeKind_name {
		kind := shardpb.ChangeKind(number)
		want, isKnown := kinds[number]
		if got := changeView(&shardpb.Change{Kind: kind}).Kind; !isKnown || got != want {
			t.Errorf("%v is %q in the REST API, want %q", kind, got, want)
		}
		if got := changeFromRequest(api.ChangeRequest{Kind: want}).Kind; got != kind {
			t.Errorf("%q is stored as %v, want %v", want, got, kind)
		}
	}
	states := map[int32]api.ChangeState{0: "queued", 1: "running", 2: "done", 3: "failed", 4: "cancelled"}
	for number := range shardpb.ChangeState_name {
		state := shardpb.ChangeState(number)
		want, isKnown := states[number]
		if got := changeView(&shardpb.Change{State: state}).State; !isKnown || got != want {
			t.Errorf("%v is %q in the REST API, want %q", state, got, want)
		}
	}
}
