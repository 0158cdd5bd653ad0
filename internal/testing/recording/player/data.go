package main

import (
	"bytes"

	"google.golang.org/protobuf/proto"

	"lockd/internal/testing/recording"
	"lockd/lease"
	"lockd/lease/leasepb"
)

func init() { machines["data"] = func() machine { return &dataGroup{lease.New()} } }

type dataGroup struct{ state *lease.State }

func (*dataGroup) newCommand() proto.Message { return new(leasepb.Command) }

func (g *dataGroup) restore(snapshot []byte) (err error) {
	g.state, err = lease.DecodeSnapshot(bytes.NewReader(snapshot))
	return err
}

func (g *dataGroup) apply(e recording.Entry) (any, error) {
	cmd, err := lease.DecodeCommand(e.Command)
	if err != nil {
		return nil, err
	}
	// Early releases lack these budgets.
	if s, ok := any(g.state).(interface{ SetRecordBudget(int) }); ok {
		s.SetRecordBudget(e.RecordBudget)
	}
	if s, ok := any(g.state).(interface{ SetLaneBudget(int64) }); ok {
		s.SetLaneBudget(e.LaneBudget)
	}
	return g.state.Apply(e.Index, e.Term, cmd), nil
}

func (g *dataGroup) encode() ([]byte, error) {
	var b bytes.Buffer
	err := g.state.Snapshot().Encode(&b)
	return b.Bytes(), err
}
