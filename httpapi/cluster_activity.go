package httpapi

import (
	"net/http"

	"lockd/api"
	"lockd/internal/access"
)

// getActivity needs the rule for all locks, because the totals would show a tenant how busy the others are.
func (s *Server) getActivity(rc *requestContext, r *http.Request) error {
	if readAll := (access.Need{Verb: access.Read}); !rc.caller.May(readAll) {
		return rc.caller.Refuse(readAll)
	}
	if s.cfg.Activity == nil {
		return &api.UnavailableError{RetryAfter: notReadyRetryDelay, Reason: "this server does not record activity"}
	}
	return rc.reply(s.cfg.Activity(r.Context()))
}
