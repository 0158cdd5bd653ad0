package routing

import (
	"errors"
	"testing"
	"time"

	"lockd/api"
	"lockd/lease/leasepb"
)

func TestR40NoAnyInAnOlderFormat(t *testing.T) {
	newCommand := func() *leasepb.Command {
		return &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: &leasepb.Acquire{Any: true}}}
	}
	c := NewRequests(Config{Now: func() time.Duration { return 0 }})
	c.AdoptedTopology.Publish(&Topology{ClusterFormat: anyFormat - 1})
	_, _, err := c.NewCommand(newCommand())
	if refusal, ok := errors.AsType[*api.InvalidError](err); !ok || refusal.Field != "any" {
		t.Errorf("got %v, want a refusal of the field", err)
	}

	cmd := newCommand()
	if err := requireAnyFormat(&Topology{ClusterFormat: anyFormat}, cmd); err != nil || cmd.Format != anyFormat {
		t.Errorf("got %v and format %d, want a command that raises its group to format %d", err, cmd.Format, anyFormat)
	}
}
