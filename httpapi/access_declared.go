package httpapi

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"lockd/api"
	"lockd/httpapi/guard"
	"lockd/internal/access"
)

// Each node reads its own access file, and a change reaches them at different times. A client that one node has just
// admitted can therefore meet another that does not know it yet. Behind a load balancer, all retries on that connection
// would return there until the lease expires. So while the files differ, a refusal is not final for a holder.

// filesDifferError replaces the refusal of a request that another node may serve. It admits nobody.
type filesDifferError struct{ refusal error }

func (e *filesDifferError) Error() string { return e.Unwrap().Error() }

// Unwrap leaves out the refusal, so that the response is a 503.
func (e *filesDifferError) Unwrap() error {
	return &api.UnavailableError{RetryAfter: 100 * time.Millisecond, Reason: "the nodes' access files differ, so " +
		"try another node; this one refuses the request: " + e.refusal.Error()}
}

func (s *Server) compareAccessFiles() access.FileComparison {
	if s.cfg.CompareAccessFiles == nil {
		return access.FileComparison{}
	}
	return s.cfg.CompareAccessFiles()
}

// AccessFilesDiffer reports whether another node follows another access file, and so may admit a caller whom this one
// refuses. It can block for a second.
func (s *Server) AccessFilesDiffer() bool { return len(s.compareAccessFiles().DifferentNodes) > 0 }

// softenRefusal returns a *filesDifferError if err refuses a caller while the files differ, and else err.
func (s *Server) softenRefusal(err error) error {
	isRefusal := matchesType[*guard.UnauthenticatedError](err) || matchesType[*guard.ForbiddenError](err)
	if isRefusal && s.AccessFilesDiffer() {
		return &filesDifferError{err}
	}
	return err
}

// declaredError refuses a change of what only the access file decides.
func declaredError(d *access.Declaration, what string) error {
	return &api.RefusedError{
		Code:   api.ChangeConflict,
		Detail: fmt.Sprintf("%s from the access file %s: change it there, on every node", what, d.Path),
	}
}

// refuseIfDeclared refuses a change of the issuers or grants at a node with an access file. A node without one accepts
// it, because that is how a cluster returns to stored rules.
func (s *Server) refuseIfDeclared(ctx context.Context) error {
	p, err := s.service.AccessPolicy(ctx)
	if err != nil || p.Declared == nil {
		return err
	}
	return declaredError(p.Declared, "the issuers and the rules of names come")
}

// checkInvitationMaker refuses a caller whose access comes from the file. An invitation must end with its maker's
// access, and the cluster does not learn when that of such a caller ends.
func (s *Server) checkInvitationMaker(rc *requestContext, r *http.Request) error {
	p, err := s.service.AccessPolicy(r.Context())
	if err != nil || p.Declared == nil {
		return err
	}
	if rc.caller.Proof() == access.SocketProof || p.Stored.FindToken(rc.caller.TokenID) != nil {
		return nil
	}
	return &api.RefusedError{Code: api.ChangeConflict, Detail: fmt.Sprintf("an invitation would outlive your entry in "+
		"the access file %s: create it as root on a node, or with a token from lockd access token", p.Declared.Path)}
}

// describeAccessFiles adds this node's file to the list of access, and the nodes at which that list does not hold.
func (s *Server) describeAccessFiles(p *access.Policy, shown *api.AccessPolicy) {
	others := s.compareAccessFiles()
	shown.AccessFileDiffersAt = others.DifferentNodes
	d := p.Declared
	if d == nil {
		return
	}
	shown.AccessFile = &api.AccessFile{
		Path: d.Path, Error: d.Fault, Warnings: d.Warnings, MissingNodes: others.MissingNodes,
		StoredGrants: grantViews(p.Stored),
	}
	for i := range p.Stored.Issuers {
		shown.AccessFile.StoredIssuers = append(shown.AccessFile.StoredIssuers, issuerView(&p.Stored.Issuers[i]))
	}
}

// differentFileWarnings warns that what this node says about rules does not hold at all nodes.
func (s *Server) differentFileWarnings(p *access.Policy) (warnings []string) {
	if p.Declared != nil && p.Declared.Fault != "" {
		warnings = append(warnings, "this node follows an earlier version of its access file: "+p.Declared.Fault)
	}
	if nodes := s.compareAccessFiles().DifferentNodes; len(nodes) > 0 {
		warnings = append(warnings, "the nodes' access files differ, so other rules may apply at "+joinFirst(nodes))
	}
	return warnings
}

// withoutDeclaredNodes removes the nodes that ignore the stored issuers. This node must have no access file.
func (s *Server) withoutDeclaredNodes(nodes []string) []string {
	declared := s.compareAccessFiles().DifferentNodes
	return slices.DeleteFunc(nodes, func(name string) bool { return slices.Contains(declared, name) })
}
