package httpapi

import (
	"net/http"

	"lockd/internal/access"
	"lockd/internal/redact"
	"lockd/lease/leasepb"
)

func (s *Server) getHistory(x *requestContext, r *http.Request) error {
	history, err := s.service.ReadHistory(r.Context(), x.namespace, x.pathVars[1])
	if err != nil {
		return err
	}
	seesForcers := x.seesForcers(x.namespace, x.pathVars[1])
	a := x.response.beginDocument()
	a.writeObjects("holds", history.Holds, func(h *leasepb.PastHold) { a.writeHold(h, seesForcers) })
	if history.LastSuccessUnixMs != 0 {
		a.writeTimestamp("last_success_at", history.LastSuccessUnixMs)
	}
	return x.replyDocument(http.StatusOK)
}

// seesForcers reports whether the caller may learn who has forced a lock. The names of callers are otherwise only in
// the audit log.
func (x *requestContext) seesForcers(namespace, lock string) bool {
	return x.caller.May(access.Need{Verb: access.Force, Namespace: namespace, LockName: lock})
}

// writeHold writes the members of an api.Hold.
func (a *jsonWriter) writeHold(h *leasepb.PastHold, seesForcers bool) {
	a.writeUint64("token", h.Token)
	a.writeString("owner", h.Owner)
	a.writeTimestamp("acquired_at", h.AcquiredAtUnixMs)
	a.writeTimestamp("ended_at", h.EndedAtUnixMs)
	a.writeString("end", eventNames[h.End])
	if h.ExitStatus != nil {
		a.writeUint64("exit_status", uint64(*h.ExitStatus))
	}
	if h.Reason != "" {
		a.writeString("reason", redact.Secrets(h.Reason)) // that of a forced release is stored as it came
	}
	if h.ForcedBy != "" && seesForcers {
		a.writeString("forced_by", h.ForcedBy)
	}
	if h.NoRun {
		a.writeBool("no_run", true)
	}
}

// forcedEnding names the caller of a forced release for the history. It is nil for a caller without a name.
func (x *requestContext) forcedEnding() *leasepb.Ending {
	if x.caller.Name == "" || x.caller.Name == access.Anyone {
		return nil
	}
	return &leasepb.Ending{ForcedBy: x.caller.Name}
}
