package httpapi

import (
	"cmp"
	"net/http"
	"strconv"
	"strings"

	"lockd/api"
	"lockd/httpapi/oidc"
	"lockd/internal/access"
)

const issuersPath = "/v1/access/issuers"

func issuerView(i *access.Issuer) api.AccessIssuer {
	return api.AccessIssuer{Name: i.Name, Kubernetes: i.InCluster, IssuerRequest: api.IssuerRequest{
		URL: i.URL, Audience: i.Audience, NameClaim: i.NameClaim, JWKS: i.JWKS, CA: string(i.CA),
		RenewBySecret: new(i.RenewBySecret),
	}}
}

// issuerViewWithKeys adds what this node knows of the keys. Only admins see it: a fault may describe the network.
func issuerViewWithKeys(i *access.Issuer, keys oidc.KeyStatus) api.AccessIssuer {
	view := issuerView(i)
	view.URL = cmp.Or(view.URL, keys.IssuerURL)
	view.KeyCount, view.KeysFetchedAt = keys.Keys, api.Time{Time: keys.FetchedAt}
	switch {
	case len(i.JWKS) > 0:
	case keys.IsPending:
		view.KeyFetch = "pending"
	case keys.Fault != nil:
		view.KeyFetch, view.KeyFetchError = "failed", strings.ToValidUTF8(keys.Fault.Error(), "?")
	default:
		view.KeyFetch = "ok"
	}
	return view
}

func (s *Server) issuerViews(p *access.Policy) []api.AccessIssuer {
	views := make([]api.AccessIssuer, len(p.Issuers))
	for i := range p.Issuers {
		views[i] = issuerViewWithKeys(&p.Issuers[i], s.guard.JWTVerifier().Status(&p.Issuers[i]))
	}
	return views
}

func (s *Server) getIssuers(rc *requestContext, r *http.Request) error {
	p, err := s.service.AccessPolicy(r.Context())
	if err != nil {
		return err
	}
	return rc.replyJSON(http.StatusOK, &api.IssuerList{Issuers: s.issuerViews(p)})
}

// putIssuer adds an issuer, or replaces the one with its name. A failed fetch of its keys is only reported, so an
// issuer can be added while it is down.
func (s *Server) putIssuer(rc *requestContext, r *http.Request, req *api.IssuerRequest) error {
	if err := s.refuseIfDeclared(r.Context()); err != nil {
		return err
	}
	i, err := parseIssuer(rc.pathVars[0], req)
	if err != nil {
		return err
	}
	meaning := []string{i.URL, i.Audience, i.NameClaim, string(i.JWKS), string(i.CA)}
	if req.RenewBySecret != nil {
		i.RenewBySecret = *req.RenewBySecret
		meaning = append(meaning, strconv.FormatBool(i.RenewBySecret))
	}
	once, err := rc.newAccessRequest(r, meaning...)
	if err != nil {
		return err
	}
	// The audit log gets the checked issuer and not the request, which may have a password or a private key.
	audited := issuerView(i)
	audited.RenewBySecret = req.RenewBySecret
	rc.auditedResult = &audited
	change := access.Change{Issuer: i, UsesDefaultRenewal: req.RenewBySecret == nil}
	if _, err = s.service.ChangeAccess(once.ctx, change); err != nil {
		return err
	}
	p, err := s.service.AccessPolicy(r.Context())
	if err != nil {
		return api.ErrOutcomeUnknown // err would say that nothing was done
	}
	if stored := p.FindIssuer(i.Name); stored != nil && change.UsesDefaultRenewal {
		i.RenewBySecret = stored.RenewBySecret
		audited.RenewBySecret = new(stored.RenewBySecret)
	}
	view := issuerViewWithKeys(i, s.guard.JWTVerifier().Fetch(rc.clientContext, i))
	view.Warnings = append(issuerWarnings(i), s.differentFileWarnings(p)...)
	return rc.replyJSON(http.StatusOK, &view)
}

func issuerWarnings(i *access.Issuer) []string {
	if i.NameClaim == "email" {
		return []string{emailWarning}
	}
	return nil
}

const emailWarning = "an email address can pass to another person, and some issuers let users enter any address " +
	"without saying so in email_verified; the claim sub is safer"

// removeIssuer removes an issuer and its grants.
func (s *Server) removeIssuer(rc *requestContext, r *http.Request, _ *noBody) error {
	name := rc.pathVars[0]
	if err := cmp.Or(s.refuseIfDeclared(r.Context()), checkIssuerName(name)); err != nil {
		return err
	}
	once, err := rc.newAccessRequest(r)
	if err != nil {
		return err
	}
	nodes, err := s.service.ChangeAccess(once.ctx, access.Change{RemovedIssuer: name})
	return rc.reply(&api.IssuerRemoval{Name: name, Nodes: s.withoutDeclaredNodes(nodes)}, err)
}
