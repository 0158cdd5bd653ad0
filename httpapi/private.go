package httpapi

import (
	"lockd/internal/links"
	"lockd/internal/private"
	"lockd/internal/results"
)

type configAccess = private.Access[*Config, configView]

var _ = Config{}.configAccess

// configView has the methods of Config that only this module may call.
type configView struct{ Owner *Config }

func (v configView) SetLinkMonitor(m *links.Monitor) { v.Owner.linkMonitor = m }

func (v configView) SetResultCounter(count results.Counter) { v.Owner.countResults = count }

type serverAccess = private.Access[*Server, serverView]

var _ = Server{}.serverAccess

// serverView has the methods of Server that only this module may call.
type serverView struct{ Owner *Server }

// WaitUsage returns the part of the room for waiting requests that is in use. From 1 on, new waits get only the few
// reserved places, and most are refused. It is 0 if there is no limit.
func (v serverView) WaitUsage() float64 { return v.Owner.waitRoom.usage() }
