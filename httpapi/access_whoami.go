package httpapi

import (
	"net/http"

	"lockd/api"
	"lockd/internal/access"
)

// getCaller describes the caller of the request to itself.
func (s *Server) getCaller(rc *requestContext, _ *http.Request) error {
	c := &rc.caller
	view := api.AccessCaller{
		Name: c.Name, Proof: string(c.Proof()), TokenID: string(c.TokenID), ExpiresAt: api.Time{Time: c.ExpiresAt},
		Rules: c.Rules.Strings(), Secured: !c.InOpenCluster, Nodes: s.service.NodeAddresses(),
	}
	if c.Issuer != nil {
		view.Issuer = c.Issuer.Name
	}
	if c.Proof() == access.SocketProof {
		rc.Header().Set(api.ListenHeader, s.cfg.ListenAddr)
	}
	return rc.replyJSON(http.StatusOK, &view)
}
