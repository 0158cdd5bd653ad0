package httpapi

import (
	"encoding/json/jsontext"
	"net/http"

	"lockd/lease/leasepb"
)

func (a *jsonWriter) writeRank(rank uint64) {
	if rank != 0 {
		a.writeUint64("rank", rank)
	}
}

type clearRankRequest struct {
	Reason reasonText `json:"reason"`
	Rank   number     `json:"rank"`
}

func (s *Server) clearRank(x *requestContext, r *http.Request, req *clearRankRequest) error {
	if req.Reason == "" {
		return errReasonRequired
	}
	clearing := &leasepb.ClearRank{
		Lock: &leasepb.LockRef{Namespace: x.namespace, Lock: x.pathVars[1]},
		Rank: uint64(req.Rank), Reason: string(req.Reason),
	}
	command := &leasepb.Command{Op: &leasepb.Command_ClearRank{ClearRank: clearing}}
	result, err := s.executeWithKey(r.Context(), x, r, command)
	if err != nil {
		return err
	}
	a := x.response.beginDocument()
	a.writeBool("cleared", result.Cancelled)
	a.endObject()
	x.auditedResult = jsontext.Value(a.buffer)
	return x.replyBuffered(http.StatusOK)
}
