package httpapi

import (
	"net/http"

	"lockd/httpapi/internal/reopen"
	"lockd/lease/leasepb"
)

// forceOrReopenLock handles a forced release. If it comes from the button of a closed lock, it only ends the
// lock-delays: see package reopen.
func (s *Server) forceOrReopenLock(x *requestContext, r *http.Request, req *forceReleaseRequest) error {
	lastToken, isReopening := reopen.LastToken(r.Context())
	if !isReopening {
		return s.forceReleaseLock(x, r, req)
	}
	if req.Reason == "" {
		return errReasonRequired
	}
	release := &leasepb.ForceRelease{
		Lock:      &leasepb.LockRef{Namespace: x.namespace, Lock: x.pathVars[1]},
		LastToken: lastToken, Reason: string(req.Reason), LockDelayMs: req.lockDelayMs(),
	}
	command := &leasepb.Command{Op: &leasepb.Command_ForceRelease{ForceRelease: release}}
	if _, err := s.executeWithKey(r.Context(), x, r, command); err != nil {
		return err
	}
	x.response.beginDocument()
	return x.replyDocument(http.StatusOK)
}
