package systemgroup

import (
	"cmp"
	"errors"
	"slices"

	"lockd/api"
	"lockd/consensus"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

// validateSystem returns an error if a command of the system group is invalid. The node
// that receives a command refuses it, and so does every replica that finds it in the log.
func validateSystem(cmd *shardpb.SystemCommand) error {
	if err := validateIdempotencyKey(cmd); err != nil {
		return err
	}
	if err := validateInvitationFormat(cmd); err != nil {
		return err
	}
	switch op := cmd.Op.(type) {
	case *shardpb.SystemCommand_Bootstrap:
		return validateBootstrap(op.Bootstrap)
	case *shardpb.SystemCommand_RegisterNode:
		return validateNode(op.RegisterNode.GetNode())
	case *shardpb.SystemCommand_AddNode:
		if op.AddNode.GetDisplaces() != 0 && cmd.Format < rejoinFormat {
			return errors.New("the format of the command has no displacing admissions")
		}
		return validateAdmission(op.AddNode)
	case *shardpb.SystemCommand_QueueChange:
		if c := op.QueueChange.GetChange(); c == nil || len(c.Nonce) == 0 || c.Id != 0 {
			return errors.New("the change has no nonce, or has an id already")
		}
		switch c := op.QueueChange.Change; c.Kind {
		case shardpb.ChangeKind_CHANGE_SET_REPLICAS, shardpb.ChangeKind_CHANGE_SET_WEIGHT:
			if c.Number < 1 || c.Number > api.MaxNodeWeight {
				return errors.New("the number of replicas or the weight is out of range")
			}
		case shardpb.ChangeKind_CHANGE_RESET_GROUP:
			if c.ClosedMs <= 0 || len(c.Lost) == 0 {
				return errors.New("a reset names no lost nodes, or no time")
			}
		}
	case *shardpb.SystemCommand_SetChangeState:
		if _, known := shardpb.ChangeState_name[int32(op.SetChangeState.GetState())]; !known {
			return errors.New("unknown state of a change")
		}
	case *shardpb.SystemCommand_AddGroups:
		for _, g := range op.AddGroups.GetGroups() {
			if g.GetWeight() == 0 || len(g.Founders) == 0 || slices.Contains(g.Founders, 0) {
				return errors.New("a new group has no weight or no nodes")
			}
		}
	case *shardpb.SystemCommand_ChangeAccess:
		return errors.Join(validateAccess(op.ChangeAccess), validateIssuerChange(cmd))
	case *shardpb.SystemCommand_RotateLeaseKey:
		if k := op.RotateLeaseKey; k.GetNumber() == 0 || len(k.Secret) != leaseKeyBytes || k.GraceMs <= 0 {
			return errors.New("a new lease key has no number, no secret or no grace")
		}
	case *shardpb.SystemCommand_CheckpointCountdowns:
		if !hasTimeLeft(op.CheckpointCountdowns) {
			return errors.New("a checkpoint leaves no time")
		}
	case *shardpb.SystemCommand_OpenMove:
		return validateRanges(op.OpenMove.GetMove().GetRanges())
	case *shardpb.SystemCommand_EndMove:
		if _, known := shardpb.MoveState_name[int32(op.EndMove.GetState())]; !known {
			return errors.New("unknown state of a move")
		}
	}
	return nil
}

func validateBootstrap(b *shardpb.Bootstrap) error {
	if b.GetCluster() == "" || len(b.Nodes) == 0 || len(b.Groups) == 0 {
		return errors.New("the cluster has no id, no nodes or no groups")
	}
	for _, n := range b.Nodes {
		if err := validateNode(n); err != nil || n.Id == 0 {
			return errors.Join(errors.New("invalid first node"), err)
		}
	}
	for _, g := range b.Groups {
		if g.GetGroup() == 0 || len(g.Founders) == 0 {
			return errors.New("a first group has no number or no nodes")
		}
	}
	return validateAuthority(b.Authority)
}

// ValidateAddNode returns an error for a request to join that no correct process sends.
func ValidateAddNode(a *shardpb.AddNode) error {
	return cmp.Or(validateAdmission(a), validateZone(a.GetNode()))
}

func validateAdmission(a *shardpb.AddNode) error {
	if len(a.GetNode().GetNonce()) == 0 {
		return errors.New("the joining node has no nonce")
	}
	return validateNode(a.Node)
}

func validateNode(n *shardpb.Node) error {
	if n == nil || n.Name == "" || len(n.Name) > api.MaxNodeNameBytes {
		return errors.New("the node's name is empty or too long")
	}
	return nil
}

// validateZone is no part of validateSystem, because the replicas of an earlier release would accept the entry.
func validateZone(n *shardpb.Node) error {
	if zone := n.GetZone(); zone != "" && !api.IsName(zone, api.MaxNodeNameBytes) {
		return errors.New("the node's zone is not a name")
	}
	return nil
}

// validateRanges returns an error unless the ranges are disjoint and ascending.
func validateRanges(ranges []*leasepb.HashRange) error {
	for i, r := range ranges {
		if r == nil || r.First > r.Last || i > 0 && r.First <= ranges[i-1].Last {
			return errors.New("the ranges are not sorted or overlap")
		}
	}
	if len(ranges) == 0 {
		return errors.New("no ranges")
	}
	return nil
}

// CheckForwarded returns an error if this version cannot apply a command for the system group, or
// if no correct node sends it.
func CheckForwarded(from consensus.NodeID, command []byte) error {
	cmd, err := decodeSystemCommand(command)
	if err != nil {
		return err
	}
	switch op := cmd.Op.(type) {
	case *shardpb.SystemCommand_QueueChange, *shardpb.SystemCommand_CancelChange, *shardpb.SystemCommand_RotateLeaseKey,
		*shardpb.SystemCommand_RaiseLongestTtl:
	case *shardpb.SystemCommand_AddNode:
		if op.AddNode.GetDisplaces() != 0 {
			return errors.New("only the leader of the system group displaces a member")
		}
	case *shardpb.SystemCommand_PinLeader:
		if op.PinLeader.GetExpired() != 0 {
			return errors.New("only the leader of the system group ends a pin")
		}
	case *shardpb.SystemCommand_ChangeAccess:
		if err := checkAuthority(op.ChangeAccess.GetAuthority()); err != nil {
			return err
		}
	case *shardpb.SystemCommand_RegisterNode:
		// A node that registers others could raise the cluster's format above that of their
		// versions, which ends them.
		if op.RegisterNode.GetNode().GetId() != uint64(from) {
			return errors.New("a node can only register itself")
		}
	default:
		return errors.New("only the leader of the system group proposes this command")
	}
	return cmp.Or(validateSystem(cmd), validateZone(cmp.Or(cmd.GetAddNode().GetNode(), cmd.GetRegisterNode().GetNode())))
}
