package consulapi

import (
	"lockd/internal/links"
	"lockd/internal/private"
)

type configAccess = private.Access[*Config, configView]

var _ = Config{}.configAccess

// configView has the methods of Config that only this module may call.
type configView struct{ Owner *Config }

func (v configView) SetLinkMonitor(m *links.Monitor) { v.Owner.linkMonitor = m }
