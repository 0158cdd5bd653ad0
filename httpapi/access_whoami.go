package httpapi

import (
	"net/http"

	"lockd/api"
)

// getCaller describes the caller of the request to itself.
func (s *Server) getCaller(x *requestContext, _ *http.Request) error {
	c := &x.caller
	view := api.AccessCaller{
		Name: c.Name, Proof: string(c.Proof()), TokenID: string(c.TokenID), ExpiresAt: api.Time{Time: c.ExpiresAt},
		Rules: c.Rules.Strings(), Secured: !c.InOpenCluster,
	}
	if c.Issuer != nil {
		view.Issuer = c.Issuer.Name
	}
	return x.replyJSON(http.StatusOK, &view)
}
