package systemgroup

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/sharding/ring"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// A node that has lost its data takes its name back under a new id (R46). One entry admits it and removes the old
// member, whose disk all nodes refuse from then on. The old id stays in its groups as a voter that is down, until the
// join swaps it for the new one. If it left earlier, a group of three would have one voter meanwhile.
//
// Only the controller proposes that entry, in its own term, and immediately after it has seen that no group needs the
// old member.

// rejoinFormat is the first format in which an admission can displace a member.
const rejoinFormat = 12

// vacateName responds to a VacateQuery, with a *shardpb.Vacancy or a promise of one.
func (ctl *clusterController) vacateName(now time.Duration, q *shardpb.VacateQuery) any {
	ctl.now = now
	old, verdict := ctl.findDisplaceable(q)
	if verdict != nil {
		return verdict
	}
	if ctl.vacancies[old.Id] != nil {
		return mustWait("an earlier request for the name %s is being checked", old.Name)
	}
	promise := &routing.Promise{}
	ctl.vacancies[old.Id] = promise
	respond := func(v *shardpb.Vacancy) {
		delete(ctl.vacancies, old.Id)
		promise.Settle(v, nil)
	}
	groups := append(slices.Clone(ctl.system.State.Groups), ctl.system.State.System)
	w := &worker{clusterController: ctl}
	w.queryGroups(membersQueries(groups), func(members []*shardpb.Members) {
		if verdict := ctl.checkDisplacement(q, old, groups, members); verdict != nil {
			respond(verdict)
			return
		}
		if q.Member == 0 {
			respond(&shardpb.Vacancy{Member: old.Id})
			return
		}
		ctl.proposeDisplacement(q.Add, old, respond)
	})
	return promise
}

func mustWait(format string, args ...any) *shardpb.Vacancy {
	return &shardpb.Vacancy{Obstacle: fmt.Sprintf(format, args...)}
}

// findDisplaceable returns the silent member that has the name of a process, or else the response to its query.
func (ctl *clusterController) findDisplaceable(q *shardpb.VacateQuery) (*shardpb.Node, *shardpb.Vacancy) {
	s, atUnixMs := ctl.system, ctl.system.requests.WallClock().UnixMilli()
	old := s.findNodeByName(q.Add.Node.Name)
	isAdmitted := string(old.GetNonce()) == string(q.Add.Node.Nonce)
	if old == nil || isAdmitted || s.wasRemoved(q.Add.Node) || s.invitationRefusal(q.Add, atUnixMs) != nil {
		return nil, &shardpb.Vacancy{} // the admission decides
	}
	// The removal raises the cluster's format if the old member was the last one to hold it back.
	if refused := formatRefusal(q.Add, s.formatWithout(old)); refused != nil {
		return nil, &shardpb.Vacancy{Refused: refused.Refused}
	}
	// The predecessor of an emptied node was gone when that started, so a member that has responded ever since is a twin.
	hasWaited := time.Duration(q.Rejoin.GetWaitedMs())*time.Millisecond >= ctl.scaled(returnedAfter)
	switch removal := pendingRemoval(s.State, old); {
	case removal != nil:
		return nil, mustWait("change c%d removes the former node %s", removal.Id, old.Name)
	case hasWaited && ctl.liveness.hasReturned(ctl.now, old.Id):
		return nil, &shardpb.Vacancy{Refused: fmt.Sprintf("node %q is running at %s with its data, and keeps its name: "+
			"give this node another --name", old.Name, old.PeerListen)}
	case ctl.changeHostState()(old.Id) != ring.HostReplaceable:
		return nil, mustWait("the member %s does not count as down yet", old.Name)
	case old.RemovalCancelled:
		return nil, mustWait("the removal of the member %[1]s was cancelled: start it with its old data, "+
			`or run "lockd cluster remove %[1]s --force"`, old.Name)
	case q.Member != 0 && q.Member != old.Id:
		return nil, mustWait("the name %s has passed to another node", old.Name)
	}
	return old, nil
}

// checkDisplacement returns nil if old may still be removed, and no group needs it. members has nil for the groups
// that have not responded.
func (ctl *clusterController) checkDisplacement(
	q *shardpb.VacateQuery, old *shardpb.Node, groups []*shardpb.Group, members []*shardpb.Members,
) *shardpb.Vacancy {
	current, verdict := ctl.findDisplaceable(q)
	if verdict != nil {
		return verdict
	}
	if current.Id != old.Id {
		return mustWait("the name %s has passed to another node", old.Name)
	}
	for i, m := range members {
		if slices.Contains(m.GetCaughtUp(), old.Id) {
			return mustWait("the member %s responds to the leader of group %d", old.Name, groups[i].Group)
		}
		working := count(m.GetVoters(), func(n uint64) bool { return slices.Contains(m.CaughtUp, n) })
		if working <= len(m.GetVoters())/2 || m.Changing {
			return mustWait("group %d has no working majority without the member %s, whose disk may be the only way "+
				"back: start the nodes that are down, with their data", groups[i].Group, old.Name)
		}
	}
	return nil
}

func (ctl *clusterController) proposeDisplacement(
	add *shardpb.AddNode, old *shardpb.Node, respond func(*shardpb.Vacancy),
) {
	ctl.propose(newDisplacement(add, old), func(result any, err error) {
		applied, _ := result.(*shardpb.SystemApplied)
		switch {
		case err != nil:
			respond(mustWait("the member %s may not have been displaced: %v", old.Name, err))
		case applied.GetRefused() != "":
			respond(mustWait("the member %s cannot be removed: %s", old.Name, applied.Refused))
		default:
			ctl.system.config.Logger.Warn().Str("member", old.Name).
				Msg("displacing a silent member, because a node without data has requested its name")
			respond(&shardpb.Vacancy{Member: old.Id})
		}
	})
}

func newDisplacement(add *shardpb.AddNode, old *shardpb.Node) *shardpb.SystemCommand {
	add = proto.CloneOf(add)
	add.Displaces = old.Id
	return &shardpb.SystemCommand{Format: rejoinFormat, Op: &shardpb.SystemCommand_AddNode{AddNode: add}}
}

// heirOf returns the member with an id. For a displaced one, it returns the member that has its name now, or nil.
func (s *StateMachine) heirOf(id uint64) *shardpb.Node {
	if n := s.findNode(id); n != nil {
		return n
	}
	return s.findNodeByName(find(s.State.Removed, func(n *shardpb.Node) bool { return n.Id == id }).GetName())
}

// formatWithout returns the format that the cluster would have without a node.
func (s *StateMachine) formatWithout(gone *shardpb.Node) uint64 {
	others := slices.DeleteFunc(slices.Clone(s.State.Nodes), func(n *shardpb.Node) bool { return n == gone })
	if len(others) == 0 {
		return s.State.Format
	}
	return max(s.State.Format, leastFormat(others))
}

func membersQueries(groups []*shardpb.Group) (queries []groupQuery) {
	for _, g := range groups {
		queries = append(queries, groupQuery{consensus.GroupID(g.Group), &shardpb.MembersQuery{}})
	}
	return queries
}
