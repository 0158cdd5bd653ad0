package routing

import (
	"lockd/internal/links"
	"lockd/internal/private"
)

type requestsAccess = private.Access[*Requests, requestsView]

var _ = Requests{}.requestsAccess

// requestsView has the methods of Requests that only this module may call.
type requestsView struct{ Owner *Requests }

func (v requestsView) LinkMonitor() *links.Monitor { return &v.Owner.linkMonitor }
