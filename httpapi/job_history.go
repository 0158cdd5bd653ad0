package httpapi

import (
	"net/http"

	"lockd/internal/access"
	"lockd/internal/redact"
	"lockd/lease/leasepb"
)

func (s *Server) getHistory(rc *requestContext, r *http.Request) error {
	history, err := s.service.ReadHistory(r.Context(), rc.namespace, rc.pathVars[1])
	if err != nil {
		return err
	}
	seesForcers := rc.seesForcers(rc.namespace, rc.pathVars[1])
	jw := rc.response.beginDocument()
	jw.writeObjects("holds", history.Holds, func(h *leasepb.PastHold) { jw.writeHold(h, seesForcers) })
	if history.LastSuccessUnixMs != 0 {
		jw.writeTimestamp("last_success_at", history.LastSuccessUnixMs)
	}
	return rc.replyDocument(http.StatusOK)
}

// seesForcers reports whether the caller may learn who has forced a lock. The names of callers are otherwise only in
// the audit log.
func (rc *requestContext) seesForcers(namespace, lock string) bool {
	return rc.caller.May(access.Need{Verb: access.Force, Namespace: namespace, LockName: lock})
}

// writeHold writes the members of an api.Hold.
func (jw *jsonWriter) writeHold(h *leasepb.PastHold, seesForcers bool) {
	jw.writeUint64("token", h.Token)
	jw.writeString("owner", h.Owner)
	jw.writeTimestamp("acquired_at", h.AcquiredAtUnixMs)
	jw.writeTimestamp("ended_at", h.EndedAtUnixMs)
	jw.writeString("end", eventNames[h.End])
	if h.ExitStatus != nil {
		jw.writeUint64("exit_status", uint64(*h.ExitStatus))
	}
	if h.Reason != "" {
		jw.writeString("reason", redact.Secrets(h.Reason)) // that of a forced release is stored as it came
	}
	if h.ForcedBy != "" && seesForcers {
		jw.writeString("forced_by", h.ForcedBy)
	}
	if h.NoRun {
		jw.writeBool("no_run", true)
	}
}

// forcedEnding names the caller of a forced release for the history. It is nil for a caller without a name.
func (rc *requestContext) forcedEnding() *leasepb.Ending {
	if rc.caller.Name == "" || rc.caller.Name == access.Anyone {
		return nil
	}
	return &leasepb.Ending{ForcedBy: rc.caller.Name}
}
