package httpapi

import (
	"net/http"

	"lockd/api"
	"lockd/internal/access"
)

// getCaller describes the caller of the request to itself.
func (s *Server) getCaller(x *requestContext, _ *http.Request) error {
	c := &x.caller
	view := api.AccessCaller{
		Name: c.Name, Proof: string(c.Proof()), TokenID: string(c.TokenID), ExpiresAt: api.Time{Time: c.ExpiresAt},
		Rules: c.Rules.Strings(), Secured: !c.InOpenCluster, Nodes: s.service.NodeAddresses(),
	}
	if c.Issuer != nil {
		view.Issuer = c.Issuer.Name
	}
	if c.Proof() == access.SocketProof {
		x.Header().Set(api.ListenHeader, s.cfg.ListenAddr)
	}
	return x.replyJSON(http.StatusOK, &view)
}
