package main

import (
	"bytes"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/internal/testing/recording"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
	"lockd/sharding/systemgroup"
)

func init() { machines["system"] = newSystemGroup }

type systemGroup struct{ machine *systemgroup.StateMachine }

func newSystemGroup() machine {
	requests := routing.NewRequests(routing.Config{Now: func() time.Duration { return 0 }})
	return systemGroup{systemgroup.New(requests, systemgroup.Config{}, routing.NewTopologyCache(), nil)}
}

func (systemGroup) newCommand() proto.Message { return new(shardpb.SystemCommand) }

func (g systemGroup) restore(snapshot []byte) error {
	install, err := g.machine.Restore(bytes.NewReader(snapshot))
	if err != nil {
		return err
	}
	install()
	return nil
}

func (g systemGroup) apply(e recording.Entry) (any, error) {
	return g.machine.Apply(0, consensus.Entry{Index: e.Index, Term: e.Term, Data: e.Command}), nil
}

func (g systemGroup) encode() ([]byte, error) {
	return proto.MarshalOptions{Deterministic: true}.Marshal(g.machine.State)
}
