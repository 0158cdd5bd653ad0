package sharding

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"lockd/api"
	"lockd/consensus"
	"lockd/lease/leasepb"
	"lockd/sharding/ring"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
	"lockd/sharding/systemgroup"
)

// nonceBytes is the length of the number that identifies a request for a change, however
// often it is sent.
const nonceBytes = 16

// NewChange makes the leader request that queues a change. When the request is done,
// answer returns the id of the change. Calls with the same key queue only one change.
func (c *Core) NewChange(req api.ChangeRequest, key *leasepb.IdempotencyKey) (e *routing.LeaderRequest, answer func() (string, error), err error) {
	return c.newChange(changeFromRequest(req), key)
}

func (c *Core) newChange(change *shardpb.Change, key *leasepb.IdempotencyKey) (e *routing.LeaderRequest, answer func() (string, error), err error) {
	if key != nil {
		change.Nonce, change.Body = key.Hash, key.BodyHash
	}
	if change.Nonce == nil {
		change.Nonce = make([]byte, nonceBytes)
		routing.MustReadRandom(c.RandomSource, change.Nonce)
	}
	e, applied, err := c.NewSystemRequest(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_QueueChange{QueueChange: &shardpb.QueueChange{Change: change}}})
	return e, func() (string, error) {
		a, err := applied()
		if err != nil {
			return "", err
		}
		return formatChangeID(a.Change), nil
	}, err
}

// NewCancelChange makes the leader request that cancels a change. When the request is
// done, answer returns an error if the change cannot be cancelled.
func (c *Core) NewCancelChange(id string) (e *routing.LeaderRequest, answer func() (*shardpb.SystemApplied, error), err error) {
	n, err := parseChangeID(id)
	if err != nil {
		return nil, nil, err
	}
	return c.NewSystemRequest(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_CancelChange{CancelChange: &shardpb.CancelChange{Change: n}}})
}

// changeKinds are the names of the kinds of changes in the REST API, and changeStates those of
// their states. They are spelled out, so that renaming a protobuf value cannot change a response.
var (
	changeKinds = map[shardpb.ChangeKind]api.ChangeKind{
		shardpb.ChangeKind_CHANGE_ADD_GROUPS:   api.AddGroups,
		shardpb.ChangeKind_CHANGE_REMOVE_GROUP: api.RemoveGroup,
		shardpb.ChangeKind_CHANGE_RESET_GROUP:  api.ResetGroup,
		shardpb.ChangeKind_CHANGE_ADD_NODE:     api.AddNode,
		shardpb.ChangeKind_CHANGE_REMOVE_NODE:  api.RemoveNode,
		shardpb.ChangeKind_CHANGE_DRAIN_NODE:   api.DrainNode,
		shardpb.ChangeKind_CHANGE_UNDRAIN_NODE: api.UndrainNode,
		shardpb.ChangeKind_CHANGE_SET_REPLICAS: api.SetReplicas,
		shardpb.ChangeKind_CHANGE_SET_WEIGHT:   api.SetWeight,
		shardpb.ChangeKind_CHANGE_REPAIR:       api.Repair,
	}
	changeStates = map[shardpb.ChangeState]api.ChangeState{
		shardpb.ChangeState_CHANGE_QUEUED:    api.ChangeQueued,
		shardpb.ChangeState_CHANGE_RUNNING:   api.ChangeRunning,
		shardpb.ChangeState_CHANGE_DONE:      api.ChangeDone,
		shardpb.ChangeState_CHANGE_FAILED:    api.ChangeFailed,
		shardpb.ChangeState_CHANGE_CANCELLED: api.ChangeCancelled,
	}
)

// changeFromRequest converts a change from the REST API for the system group's log.
func changeFromRequest(req api.ChangeRequest) *shardpb.Change {
	c := &shardpb.Change{Add: uint32(req.Add), Group: req.Group, Name: req.Node, Force: req.Force, Number: max(req.Replicas, req.Weight)}
	for kind, name := range changeKinds {
		if name == req.Kind {
			c.Kind = kind
		}
	}
	return c
}

// formatChangeID returns the id of a change in the REST API, such as c12.
func formatChangeID(id uint64) string { return "c" + strconv.FormatUint(id, 10) }

func parseChangeID(id string) (uint64, error) {
	digits, ok := strings.CutPrefix(id, "c")
	n, err := strconv.ParseUint(digits, 10, 64)
	if !ok || err != nil || formatChangeID(n) != id {
		return 0, &api.NotFoundError{Reason: fmt.Sprintf("there is no change %q", id)}
	}
	return n, nil
}

// ListChanges implements the Service of the REST API.
func (r *Router) ListChanges(ctx context.Context) ([]api.Change, error) {
	got, err := r.queryChanges(ctx)
	var views []api.Change
	for _, c := range got.GetChanges() {
		views = append(views, changeView(c))
	}
	return views, err
}

func (r *Router) queryChanges(ctx context.Context) (*shardpb.Changes, error) {
	return r.queryGroup[*shardpb.Changes](ctx, routing.SystemGroup, &shardpb.ChangesQuery{})
}

func changeView(c *shardpb.Change) api.Change {
	v := api.Change{
		ID: formatChangeID(c.Id), Kind: changeKinds[c.Kind], State: changeStates[c.State], Add: int(c.Add), Group: c.Group, Node: c.Name,
		Progress:  api.Progress{Done: c.Done, Total: c.Total, Unit: api.NamespaceUnits},
		Detail:    c.Detail,
		StartedAt: timeFromMillis(c.StartedAt), FinishedAt: timeFromMillis(c.FinishedAt),
	}
	switch v.Kind {
	case api.SetReplicas:
		v.Replicas = c.Number
	case api.SetWeight:
		v.Weight = c.Number
	case api.RemoveNode:
		v.Force = &c.Force
	case api.AddGroups, api.RemoveGroup:
		if c.Force {
			v.Force = &c.Force
		}
	}
	if systemgroup.ChangesReplicas(c) {
		v.Progress.Unit = api.ReplicaUnits
	}
	if v.Detail == "" && c.Cancelled && !systemgroup.IsFinished(c) {
		v.Detail = "it is being undone"
	}
	return v
}

func timeFromMillis(unixMs int64) api.Time {
	if unixMs == 0 {
		return api.Time{}
	}
	return api.Time{Time: time.UnixMilli(unixMs)}
}

// ReadChange implements the Service of the REST API.
func (r *Router) ReadChange(ctx context.Context, id string) (api.Change, error) {
	n, err := parseChangeID(id)
	if err != nil {
		return api.Change{}, err
	}
	got, err := r.queryChanges(ctx)
	if err != nil {
		return api.Change{}, err
	}
	i := slices.IndexFunc(got.Changes, func(c *shardpb.Change) bool { return c.Id == n })
	if i < 0 {
		return api.Change{}, &api.NotFoundError{Reason: fmt.Sprintf("there is no change %q: the last %d that are over are remembered", id, systemgroup.MaxFinishedChanges)}
	}
	return changeView(got.Changes[i]), nil
}

// CancelChange implements the Service of the REST API.
func (r *Router) CancelChange(ctx context.Context, id string) (api.Change, error) {
	if _, err := r.awaitFormat(ctx); err != nil {
		return api.Change{}, err
	}
	e, answer, err := r.core.NewCancelChange(id)
	if _, err := finishRequest(ctx, r, e, answer, err); err != nil {
		return api.Change{}, err
	}
	return r.ReadChange(ctx, id)
}

// ListMoves implements the Service of the REST API.
func (r *Router) ListMoves(ctx context.Context) ([]api.Move, error) {
	got, err := r.queryChanges(ctx)
	return moveViews(got.GetMoves()), err
}

func moveViews(moves []*shardpb.Move) (views []api.Move) {
	for _, m := range moves {
		v := api.Move{
			Number: m.Number, From: m.From, To: m.To, Ranges: len(m.Ranges), Change: formatChangeID(m.Change),
			Progress: api.Progress{Total: m.Namespaces, Unit: api.NamespaceUnits},
		}
		switch m.State {
		case shardpb.MoveState_MOVE_OPEN:
			v.State = api.MoveImporting
		case shardpb.MoveState_MOVE_COMMITTED:
			v.State, v.Progress.Done = api.MoveActivating, m.Namespaces
		case shardpb.MoveState_MOVE_CANCELLED:
			v.State = api.MoveCancelling
		}
		views = append(views, v)
	}
	return views
}

// PlanChange implements the Service of the REST API.
func (n *Node) PlanChange(ctx context.Context, req api.ChangeRequest) (api.Plan, error) {
	return n.planChange(ctx, req, newMoveCheck(n.Router))
}

func (n *Node) planChange(ctx context.Context, req api.ChangeRequest, check moveCheck) (api.Plan, error) {
	t, err := n.awaitTopology(ctx)
	if err != nil {
		return api.Plan{}, err
	}
	if err := n.checkRemoval(req); err != nil {
		return api.Plan{}, err
	}
	up := n.connectedNodes()
	replicas, shifts, err := systemgroup.PlanChange(t, changeFromRequest(req), func(node uint64) bool { return up[consensus.NodeID(node)] })
	if err != nil {
		return api.Plan{}, err
	}
	p := api.Plan{Epoch: t.RingEpoch}
	if replicas != nil {
		p.Replicas = plannedReplicas(t, replicas)
		if req.Kind == api.DrainNode || req.Kind == api.RemoveNode {
			p.Leaders = n.plannedLeaders(t, req.Node, replicas, up)
		}
		return p, nil
	}
	if p.LargeNamespaces, err = check.describe(ctx, req); err != nil {
		return api.Plan{}, err
	}
	for _, s := range shifts {
		counted, err := n.queryGroup[*shardpb.Count](ctx, s.From, &shardpb.CountQuery{Ranges: s.Ranges})
		if err != nil {
			return api.Plan{}, err
		}
		p.Moves = append(p.Moves, api.PlannedMove{From: uint64(s.From), To: uint64(s.To), Namespaces: counted.Namespaces})
		p.Namespaces.Moved += counted.Namespaces
	}
	slices.SortFunc(p.Moves, func(a, b api.PlannedMove) int {
		return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To))
	})
	for _, id := range t.Ring.Groups() {
		counted, err := n.queryGroup[*shardpb.Count](ctx, id, &shardpb.CountQuery{Ranges: t.Ring.GroupRanges(id)})
		if err != nil {
			return api.Plan{}, err
		}
		p.Namespaces.Total += counted.Namespaces
	}
	return p, nil
}

// plannedReplicas lists the replicas that a change creates and removes.
func plannedReplicas(t *routing.Topology, wanted ring.Placement) (planned []api.PlannedReplica) {
	for _, g := range t.DataGroups {
		for _, host := range t.Nodes {
			if had, has := slices.Contains(g.Replicas, host.Id), slices.Contains(wanted[g.Group], host.Id); had != has {
				action := api.RemoveReplica
				if has {
					action = api.AddReplica
				}
				planned = append(planned, api.PlannedReplica{Group: g.Group, Node: host.Name, Action: action})
			}
		}
	}
	return planned
}

// plannedLeaders lists the groups that a node leads, with the first of their voters that can take
// over and keeps its replica.
func (n *Node) plannedLeaders(t *routing.Topology, leaving string, wanted ring.Placement, up map[consensus.NodeID]bool) (planned []api.PlannedLeader) {
	for _, g := range append([]*shardpb.Group{t.SystemGroup}, t.DataGroups...) {
		led := n.core.FindGroup(consensus.GroupID(g.Group))
		if led == nil || led.Status().Term == routing.GuessTerm || t.NodeName(n.knownLeader(led.Status())) != leaving {
			continue
		}
		for _, voter := range n.knownVoters(g) {
			host := t.Node(consensus.NodeID(voter))
			stays := g == t.SystemGroup || slices.Contains(wanted[g.Group], voter)
			if host.GetName() != leaving && stays && up[consensus.NodeID(voter)] && systemgroup.IsLeaderEligible(host) {
				planned = append(planned, api.PlannedLeader{Group: g.Group, From: leaving, To: host.Name})
				break
			}
		}
	}
	return planned
}

const (
	// leaderTransferTimeout is how long TransferLeadership waits for the new leader.
	leaderTransferTimeout = 5 * time.Second
	// leaderTransferRetry is the pause before the leader is asked again to hand over.
	leaderTransferRetry = time.Second
)

// moveLeadership asks the leader of a group to hand over to a node, until that node leads. node is its name.
func (r *Router) moveLeadership(
	ctx context.Context, id consensus.GroupID, g routing.GroupView, to consensus.NodeID, node string,
) error {
	timeout := r.core.ScaleTimeout(leaderTransferTimeout)
	limit, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	refused := fmt.Sprintf("it does not do so within %s", timeout)
	for askAt := r.core.Now(); r.knownLeader(g.Status()) != to; {
		if now := r.core.Now(); now >= askAt {
			askAt = now + r.core.ScaleTimeout(leaderTransferRetry)
			applied, err := r.queryGroup[*shardpb.SystemApplied](limit, id, &shardpb.TransferLeaderQuery{Node: uint64(to)})
			if err != nil && limit.Err() == nil {
				return err
			}
			refused = cmp.Or(applied.GetRefused(), refused)
		}
		if !pause(limit, nil, routing.RetryPause) {
			detail := fmt.Sprintf("node %s does not take over group %d: %s", node, id, refused)
			return cmp.Or[error](ctx.Err(), &api.RefusedError{Code: api.CannotLead, Detail: detail})
		}
	}
	return nil
}

// resolveTransfer returns the group and the node of a transfer of leadership, or the reason why it is refused.
func (r *Router) resolveTransfer(
	t *routing.Topology, id consensus.GroupID, node string,
) (routing.GroupView, consensus.NodeID, error) {
	i := slices.IndexFunc(t.Nodes, func(n *shardpb.Node) bool { return n.Name == node })
	if i < 0 {
		return nil, 0, &api.NotFoundError{Reason: fmt.Sprintf("there is no node %q", node)}
	}
	g, to := r.core.FindGroup(id), consensus.NodeID(t.Nodes[i].Id)
	if g == nil || t.Group(id) == nil && id != routing.SystemGroup {
		return nil, 0, &api.NotFoundError{Reason: fmt.Sprintf("there is no group %d", id)}
	}
	voters := g.Status().Voters
	if len(voters) > 0 && !slices.Contains(voters, to) || !systemgroup.IsLeaderEligible(t.Nodes[i]) {
		detail := fmt.Sprintf("node %s has no replica of group %d that votes, or is drained", node, id)
		return nil, 0, &api.RefusedError{Code: api.CannotLead, Detail: detail}
	}
	return g, to, nil
}

// QueueChange implements the Service of the REST API. It refuses to remove a node if too
// few of the others are connected, as seen from this node.
// It also refuses to move a namespace whose holders could lose their locks.
func (n *Node) QueueChange(ctx context.Context, req api.ChangeRequest, key *leasepb.IdempotencyKey) (string, error) {
	return n.queueChange(ctx, req, key, newMoveCheck(n.Router))
}

func (n *Node) queueChange(
	ctx context.Context, req api.ChangeRequest, key *leasepb.IdempotencyKey, check moveCheck,
) (string, error) {
	if _, err := n.awaitFormat(ctx); err != nil {
		return "", err
	}
	if err := n.checkRemoval(req); err != nil {
		return "", err
	}
	key, err := n.changeKey(ctx, key)
	if err != nil {
		return "", err
	}
	if err := check.refusal(ctx, req, key); err != nil {
		return "", err
	}
	e, answer, err := n.core.NewChange(req, key)
	return finishRequest(ctx, n.Router, e, answer, err)
}
