package httpapi

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"

	"lockd/api"
	"lockd/httpapi/guard"
	"lockd/internal/access"
	"lockd/lease/leasepb"
)

func (s *Server) getCluster(rc *requestContext, r *http.Request) error {
	c, err := s.service.DescribeCluster(r.Context())
	if err != nil {
		return err
	}
	if !rc.caller.May(access.Need{Verb: access.Read}) {
		// A tenant may learn why it is refused, but not how busy the others are.
		c.Tables = withoutHidden(c.Tables, func(u api.TableUsage) bool { return u.State == api.TableOK })
	}
	// The size counts all locks of the namespace, so a rule for some of them is not enough.
	c.LargestNamespaces = withoutHidden(c.LargestNamespaces, func(n api.NamespaceSize) bool {
		return !rc.caller.MayRead(n.Namespace, "")
	})
	c.OldestHolds = withoutHidden(c.OldestHolds, func(h api.OldestHold) bool {
		return !rc.caller.MayRead(h.Namespace, h.Lock)
	})
	return rc.replyJSON(http.StatusOK, &c)
}

func (s *Server) getRing(rc *requestContext, r *http.Request) error {
	namespace := r.URL.Query().Get("namespace")
	if err := checkNamespace("namespace", namespace); err != nil {
		return err
	}
	return rc.reply(s.service.LocateNamespace(r.Context(), namespace))
}

func (s *Server) getTransactions(rc *requestContext, r *http.Request) error {
	transactions, err := s.service.ListTransactions(r.Context())
	if err != nil {
		return err
	}
	isHidden := func(l api.LockName) bool { return !rc.caller.MayRead(l.Namespace, l.Lock) }
	isHiddenNamespace := func(namespace string) bool { return !rc.mayReadNamespace(namespace) }
	transactions.Transactions = slices.DeleteFunc(transactions.Transactions, func(t api.Transaction) bool {
		return slices.ContainsFunc(t.Locks, isHidden) || slices.ContainsFunc(t.WaitingFor, isHiddenNamespace)
	})
	transactions.Intents = slices.DeleteFunc(transactions.Intents, func(i api.Intent) bool { return isHidden(i.LockName) })
	return rc.replyJSON(http.StatusOK, &transactions)
}

// changeNode returns the handler of a change that has no body, and the node in its path.
func (s *Server) changeNode(kind api.ChangeKind) handler {
	return withBody(maxBodyBytes, func(rc *requestContext, r *http.Request, _ *noBody) error {
		return s.requestChange(rc, r, api.ChangeRequest{Kind: kind, Node: rc.pathVars[0]})
	})
}

// changeByNumber returns the handler of a change whose body has one number, which is needed.
func (s *Server) changeByNumber(kind api.ChangeKind, name string, most number) handler {
	return withBody(maxBodyBytes, func(rc *requestContext, r *http.Request, body *map[string]number) error {
		members := *body
		for given := range members {
			if given != name {
				return invalidField(guard.ShortenForError(given), "is not a member of this request")
			}
		}
		if n := members[name]; n == 0 || n > most {
			return invalidFieldf(name, "is needed, from 1 to %d", most)
		}
		return s.requestChange(rc, r, api.ChangeRequest{
			Kind: kind, Node: rc.pathVars[0], Add: int(members["add"]), Replicas: uint32(members["replicas"]),
			Weight: uint32(members["weight"]),
		})
	})
}

func (s *Server) removeGroup(rc *requestContext, r *http.Request, _ *noBody) error {
	group, err := rc.pathGroup(1) // group 0, the system group, cannot be removed
	if err != nil {
		return err
	}
	return s.requestChange(rc, r, api.ChangeRequest{Kind: api.RemoveGroup, Group: group})
}

func (rc *requestContext) pathGroup(least uint64) (uint64, error) {
	return parseUint("group", rc.pathVars[0], least, maxSafeInteger)
}

// requestChange queues a change, or only returns its plan if the query has dry_run.
func (s *Server) requestChange(rc *requestContext, r *http.Request, req api.ChangeRequest) error {
	q := queryOf(r)
	req.Force = q.isTrue("force") // not every route knows this parameter
	switch {
	case q.isTrue("dry_run") && q.err == nil:
		return s.planChange(rc, r, req)
	case q.err != nil:
		return q.err
	}
	return rc.queueOnce(r, req, s.service.QueueChange)
}

func (s *Server) planChange(rc *requestContext, r *http.Request, req api.ChangeRequest) error {
	plan, err := s.service.PlanChange(r.Context(), req)
	if err != nil {
		return err
	}
	// The entry stays without its name, or the plan would hide that the change is refused.
	for i, n := range plan.LargeNamespaces {
		if !rc.caller.MayRead(n.Namespace, "") {
			plan.LargeNamespaces[i].Namespace = ""
		}
	}
	return rc.replyJSON(http.StatusOK, &plan)
}

func (s *Server) transferLeadership(rc *requestContext, r *http.Request) error {
	group, err := rc.pathGroup(0)
	if err != nil {
		return err
	}
	var req struct {
		Node string `json:"node"`
	}
	if err := rc.decodeBody(r, maxBodyBytes, &req); err != nil {
		return err
	}
	if err := checkNodeName(req.Node); err != nil {
		return err
	}
	return rc.reply(&api.GroupLeader{Group: group, Leader: req.Node},
		s.service.TransferLeadership(r.Context(), group, req.Node))
}

func (s *Server) getChanges(rc *requestContext, r *http.Request) error {
	changes, err := s.service.ListChanges(r.Context())
	return rc.reply(&api.ChangeList{Changes: changes}, err)
}

func (s *Server) getChange(rc *requestContext, r *http.Request) error {
	return rc.reply(s.service.ReadChange(r.Context(), rc.pathVars[0]))
}

func (s *Server) cancelChange(rc *requestContext, r *http.Request, _ *noBody) error {
	c, err := s.service.CancelChange(r.Context(), rc.pathVars[0])
	if err != nil {
		return err
	}
	rc.auditedResult = &c
	return rc.replyJSON(http.StatusOK, &c)
}

// maxChangeIDBytes is the maximum length of a change id in a path.
const maxChangeIDBytes = 128

func (s *Server) getMoves(rc *requestContext, r *http.Request) error {
	moves, err := s.service.ListMoves(r.Context())
	return rc.reply(&api.MoveList{Moves: moves}, err)
}

// maxLostNodes is the maximum number of nodes that a reset can name.
const maxLostNodes = 100

func (s *Server) resetGroup(rc *requestContext, r *http.Request) error {
	group, err := rc.pathGroup(1)
	if err != nil {
		return err
	}
	var req struct {
		Lost           []string `json:"lost"`
		ClosedFor      leaseTTL `json:"closed_for"`
		AcceptDataLoss bool     `json:"accept_data_loss"`
	}
	if err := rc.decodeBody(r, maxBodyBytes, &req); err != nil {
		return err
	}
	isNoName := func(node string) bool { return checkNodeName(node) != nil }
	switch {
	case len(req.Lost) == 0 || len(req.Lost) > maxLostNodes || slices.ContainsFunc(req.Lost, isNoName):
		return invalidFieldf("lost", "must be the names of the nodes that never run again, at most %d", maxLostNodes)
	case !req.AcceptDataLoss:
		return invalidField("accept_data_loss", "must be true: all locks and leases of the group are lost")
	}
	return rc.queueOnce(r, api.GroupReset{
		Group: group, Lost: req.Lost, ClosedFor: time.Duration(req.ClosedFor),
	}, s.service.ResetGroup)
}

// queueOnce queues a change with the request's Idempotency-Key, and answers with its id.
func (rc *requestContext) queueOnce[T any](
	r *http.Request, change T, queue func(context.Context, T, *leasepb.IdempotencyKey) (id string, err error),
) error {
	key, err := rc.idempotencyKey(r, func() []byte { return fmt.Appendf(nil, "%+v", change) })
	if err != nil {
		return err
	}
	id, err := queue(r.Context(), change, key)
	if err != nil {
		return err
	}
	accepted := &api.ChangeAccepted{ID: id}
	rc.auditedResult = accepted
	rc.Header()["Location"] = []string{changesPath + "/" + url.PathEscape(id)}
	return rc.replyJSON(http.StatusAccepted, accepted)
}
