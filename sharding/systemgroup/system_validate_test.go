package systemgroup

import (
	"testing"

	"lockd/internal/access"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

func TestMalformedChangesOfAccessAreRefused(t *testing.T) {
	_, good := testToken(1, "ci", "read")
	change := func(edit func(*shardpb.ChangeAccess)) *shardpb.ChangeAccess {
		c := EncodeAccessChange(access.Change{NewToken: good, Grant: &access.Grant{Name: "a", Rules: good.Rules}})
		edit(c)
		return c
	}
	for name, c := range map[string]*shardpb.ChangeAccess{
		"nothing":                nil,
		"a token without an id":  change(func(c *shardpb.ChangeAccess) { c.Token.Id = "" }),
		"a token without a name": change(func(c *shardpb.ChangeAccess) { c.Token.Name = "" }),
		"a short hash":           change(func(c *shardpb.ChangeAccess) { c.Token.Hash = c.Token.Hash[1:] }),
		"an unknown rule":        change(func(c *shardpb.ChangeAccess) { c.Token.Rules = []string{"write"} }),
		"a wrong grant":          change(func(c *shardpb.ChangeAccess) { c.Grant.Rules = []string{"operate:jobs"} }),
		"a grant without a name": change(func(c *shardpb.ChangeAccess) { c.Grant.Name = "" }),
	} {
		if validateAccess(c) == nil {
			t.Errorf("%s is accepted", name)
		}
	}
	if err := validateAccess(change(func(*shardpb.ChangeAccess) {})); err != nil {
		t.Error(err)
	}
}

// A command that no node would send is refused on its arrival, and again when it is
// applied.
func TestMalformedSystemCommands(t *testing.T) {
	for name, cmd := range map[string]*shardpb.SystemCommand{
		"no change":      {Op: &shardpb.SystemCommand_QueueChange{QueueChange: &shardpb.QueueChange{}}},
		"a chosen id":    {Op: &shardpb.SystemCommand_QueueChange{QueueChange: &shardpb.QueueChange{Change: &shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_REMOVE_NODE, Id: 9, Name: "n1", Nonce: []byte("x")}}}},
		"no node":        {Op: &shardpb.SystemCommand_AddNode{AddNode: &shardpb.AddNode{}}},
		"no name":        {Op: &shardpb.SystemCommand_AddNode{AddNode: &shardpb.AddNode{Node: &shardpb.Node{Nonce: []byte("x")}}}},
		"nobody":         {Op: &shardpb.SystemCommand_RegisterNode{RegisterNode: &shardpb.RegisterNode{}}},
		"no move":        {Op: &shardpb.SystemCommand_OpenMove{OpenMove: &shardpb.OpenMove{}}},
		"ranges":         {Op: &shardpb.SystemCommand_OpenMove{OpenMove: &shardpb.OpenMove{Move: &shardpb.Move{From: 1, To: 2, Ranges: []*leasepb.HashRange{{First: 9, Last: 1}}}}}},
		"a state":        {Op: &shardpb.SystemCommand_EndMove{EndMove: &shardpb.EndMove{State: 7}}},
		"another state":  {Op: &shardpb.SystemCommand_SetChangeState{SetChangeState: &shardpb.SetChangeState{State: 70}}},
		"empty groups":   {Op: &shardpb.SystemCommand_AddGroups{AddGroups: &shardpb.AddGroups{Groups: []*shardpb.Group{{Weight: 1}}}}},
		"empty clusters": {Op: &shardpb.SystemCommand_Bootstrap{Bootstrap: &shardpb.Bootstrap{}}},
	} {
		t.Run(name, func(t *testing.T) {
			c := newRealm(t, 2, "n1", "n2", "n3")
			raw := shardpb.MustMarshal(cmd)
			if CheckForwarded(0, raw) == nil {
				t.Error("let in")
			}
			if a := c.entry(raw).(*shardpb.SystemApplied); a.Refused == "" {
				t.Errorf("applied: %v", a)
			}
		})
	}
}
