package main

import (
	"fmt"
	"io"

	"lockd/internal/scheduled"
	"lockd/sharding"
	"lockd/sharding/systemgroup"
)

// printGrantPause says for how long no lock is granted, and gives each reason why that may be too short (R26). Whether
// the leases are kept makes no difference, because the pause protects the holders that the data lacks.
func (r *restoreOptions) printGrantPause(stdout io.Writer, restored sharding.RestoreSummary) {
	if restored.GrantPause == 0 {
		fmt.Fprintln(stdout, "Locks that were granted after the backup are free. If their holders may still work, "+
			"restore again with --closed-for and their TTL or minimum hold.")
		warnOfEvery(stdout)
		return
	}
	fmt.Fprintf(stdout, "No lock is granted for the first %v, because the last ones may be missing.\n",
		restored.GrantPause)
	if r.GrantPause == 0 && restored.GrantPause == restored.SourceGrantPause {
		fmt.Fprintln(stdout, "The old cluster was still closed for that long after a reset or restore. "+
			"--closed-for sets another time.")
	}
	warnOfKnownTimes(stdout, restored)
	r.warnOfUnknownTTLs(stdout, restored)
	if restored.MayLackLongestTTL && restored.GrantPause < scheduled.MaxImpliedHold {
		warnOfEvery(stdout)
	}
}

// warnOfEvery is for an operator who looks for the longest hold in crontabs that show none.
func warnOfEvery(stdout io.Writer) {
	fmt.Fprintf(stdout, "Jobs that use lockd run --every have a minimum hold of up to %v.\n", scheduled.MaxImpliedHold)
}

// warnOfKnownTimes warns of each time in the restored data that exceeds the pause.
func warnOfKnownTimes(stdout io.Writer, restored sharding.RestoreSummary) {
	pause := restored.GrantPause
	if pause < restored.SourceGrantPause {
		fmt.Fprintf(stdout, "Warning: after a reset or restore, the old cluster was closed for another %v. Unless "+
			"that time has passed, restore again with --closed-for %[1]v.\n", restored.SourceGrantPause)
	}
	if pause < restored.LongestTTL {
		fmt.Fprintf(stdout, "Warning: %v is shorter than the longest TTL in the data, %v. A client may "+
			"still be using a missing lock when another one gets it. Unless the old cluster has been down for %v, "+
			"restore again with --closed-for %[2]v.\n", pause, restored.LongestTTL, restored.LongestTTL-pause)
	}
	// A job that was not running when the data ends has left nothing but the bound.
	if max(pause, restored.LongestTTL) < restored.TTLBound {
		fmt.Fprintf(stdout, "Warning: the old cluster has counted TTLs and minimum holds, with their lock-delays, of "+
			"up to %v, rounded up. If a client may have had more than %v, restore again with that as --closed-for.\n",
			restored.TTLBound, pause)
	}
}

// warnOfUnknownTTLs warns if clients may have used a TTL of which the restored data has no record.
func (r *restoreOptions) warnOfUnknownTTLs(stdout io.Writer, restored sharding.RestoreSummary) {
	if !restored.MayLackLongestTTL || restored.GrantPause >= systemgroup.MaxTTLBound {
		return
	}
	isBackup := len(r.dataDirs) == 0
	if isBackup && r.GrantPause == 0 {
		fmt.Fprintln(stdout, "Locks that were granted after the backup are free after that time. If their holders "+
			"may still work then, restore again with --closed-for and their TTL or minimum hold.")
		return
	}
	source := "directories"
	if isBackup {
		source = "backup"
	}
	fmt.Fprintf(stdout, "The %s may also lack the longest TTL. If a client may have had a TTL or minimum hold above "+
		"%v, restore again with that as --closed-for.\n", source, restored.GrantPause)
}
