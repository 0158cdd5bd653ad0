package routing

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"lockd/lease/leasepb"
)

// R44: a postponed proposal is not a response. The call gets the result of the entry that the leader proposes later.
func TestR44CallWaitsForAPostponedProposal(t *testing.T) {
	var responses []proto.Message
	call := &ReplicaCall{Respond: func(response proto.Message, err error) {
		if err != nil {
			t.Error(err)
		}
		responses = append(responses, response)
	}}
	postponed, result := &PostponedProposal{}, &leasepb.Result{}
	call.Applied(postponed, nil)
	postponed.Done(result, nil)
	if len(responses) != 1 || responses[0] != result {
		t.Errorf("responses %v, want only the result", responses)
	}
}
