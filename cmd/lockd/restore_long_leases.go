package main

import (
	"fmt"
	"io"
	"strings"
	"time"

	"lockd/cmd/lockd/cli"
	"lockd/internal/longlease"
	"lockd/lease"
	"lockd/sharding"
)

// printLongLeases lists every restored long lease, because one that is no longer wanted would block others for weeks.
func printLongLeases(stdout io.Writer, restored sharding.RestoreSummary) {
	if len(restored.LongLeases) == 0 {
		return
	}
	fmt.Fprintln(stdout, "These long leases are restored. Their TTL restarts, and released ones may have returned. "+
		"Ask their owners, and free the locks that are not needed with lockd take:")
	for _, l := range restored.LongLeases {
		var names []string
		for _, g := range l.Locks {
			names = append(names, g.Namespace+"/"+g.Lock)
		}
		locks := "no lock"
		if len(names) > 0 {
			locks = cli.SanitizeText(strings.Join(names, ", "))
		}
		ttl := longlease.FormatTTL(time.Duration(l.TtlMs) * time.Millisecond)
		if l.PromisedMs > l.TtlMs {
			left := longlease.FormatSpan(time.Duration(l.PromisedMs) * time.Millisecond)
			ttl += " but " + left + " left of an earlier one"
		}
		fmt.Fprintf(stdout, "  %v of %q, TTL %v, holds %s\n", lease.IDFromBytes(l.Lease), l.Owner, ttl, locks)
	}
	if restored.LeaseKeyGrace > 0 {
		fmt.Fprintln(stdout, "Warning: after --grace, only force ends a long lease that has not fetched its new "+
			"secret with a keepalive. A fenced one cannot fetch it.")
	}
}
