package httpapi

import (
	"encoding/json/jsontext"
	"net/http"

	"lockd/lease/leasepb"
)

func (jw *jsonWriter) writeRank(rank uint64) {
	if rank != 0 {
		jw.writeUint64("rank", rank)
	}
}

type clearRankRequest struct {
	Reason reasonText `json:"reason"`
	Rank   number     `json:"rank"`
}

func (s *Server) clearRank(rc *requestContext, r *http.Request, req *clearRankRequest) error {
	if req.Reason == "" {
		return errReasonRequired
	}
	clearing := &leasepb.ClearRank{
		Lock: &leasepb.LockRef{Namespace: rc.namespace, Lock: rc.pathVars[1]},
		Rank: uint64(req.Rank), Reason: string(req.Reason),
	}
	command := &leasepb.Command{Op: &leasepb.Command_ClearRank{ClearRank: clearing}}
	result, err := s.executeWithKey(r.Context(), rc, r, command)
	if err != nil {
		return err
	}
	jw := rc.response.beginDocument()
	jw.writeBool("cleared", result.Cancelled)
	jw.endObject()
	rc.auditedResult = jsontext.Value(jw.buffer)
	return rc.replyBuffered(http.StatusOK)
}
