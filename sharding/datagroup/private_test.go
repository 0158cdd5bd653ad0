package datagroup

import (
	"testing"

	"lockd/internal/overload"
	"lockd/internal/private"
)

// A replica would run without a state machine's optional methods, and report nothing.
func TestReplicaFindsTheOptionalMethods(t *testing.T) {
	type optional interface {
		overload.Machine
		ScreenProposal(data []byte) (refusal any)
	}
	if _, ok := private.As[optional](NewShard(1, nil, Config{}, nil, nil)); !ok {
		t.Error("the view of a Shard lacks a method")
	}
}
