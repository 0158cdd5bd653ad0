package main

import (
	"time"

	"github.com/rs/zerolog"

	"lockd/internal/boundedlog"
	"lockd/internal/redact"
	"lockd/lease"
)

// loggedExpiries is how many expired holds a node logs in a minute. A network outage can expire a million.
const loggedExpiries = 100

// logExpiries returns the function that logs a hold which has expired in a group that this node leads.
func logExpiries(logger zerolog.Logger) func(*lease.Event) {
	log := boundedlog.New(logger, "expired holds", loggedExpiries)
	return func(e *lease.Event) {
		line := log.Warn()
		if line == nil {
			return
		}
		held := time.Duration(max(0, e.AtUnixMs-e.GrantedAtUnixMs)) * time.Millisecond
		line.Str("lock", redact.Secrets(e.Namespace+"/"+e.Lock)).Str("owner", redact.Secrets(e.Owner)).
			Uint64("token", e.Token).Stringer("lease_id", e.Lease).Stringer("held", held).
			Msg("a hold has expired, because its lease was not renewed")
	}
}
