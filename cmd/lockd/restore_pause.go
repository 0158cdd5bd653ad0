package main

import (
	"fmt"
	"io"

	"lockd/sharding"
	"lockd/sharding/systemgroup"
)

// printGrantPause says for how long no lock is granted, and why that may be too short (R26). Whether the leases are
// kept makes no difference, because the pause protects the holders that the data lacks.
func (r *restoreOptions) printGrantPause(stdout io.Writer, restored sharding.RestoreSummary) {
	if restored.GrantPause == 0 {
		fmt.Fprintln(stdout, "Locks are granted immediately.")
	} else {
		fmt.Fprintf(stdout, "No lock is granted for the first %v, because the last ones may be missing.\n",
			restored.GrantPause)
	}
	if restored.GrantPause < restored.DefaultGrantPause {
		fmt.Fprintf(stdout, "Warning: --closed-for is shorter than the default, %v. %s A client may still be using "+
			"a missing lock when another one gets it. Unless you know that all holders stop in time, restore again "+
			"without --closed-for.\n", restored.DefaultGrantPause, explainDefaultPause(restored))
	} else if r.GrantPause == nil {
		fmt.Fprintln(stdout, explainDefaultPause(restored), "--closed-for sets another time.")
	}
	r.warnOfUnknownTTLs(stdout, restored)
}

// explainDefaultPause returns a sentence that names the source of the default pause.
func explainDefaultPause(restored sharding.RestoreSummary) string {
	switch restored.DefaultGrantPause {
	case restored.SourceGrantPause:
		return "The old cluster was still closed for that long after a reset or restore."
	case restored.TTLBound:
		return "That is the old cluster's longest TTL or minimum hold, with its lock-delay, rounded up."
	}
	return "That is the longest minimum hold of lockd run --every, which jobs may have used since the backup."
}

// warnOfUnknownTTLs warns that clients may have used a TTL of which the restored data has no record.
func (r *restoreOptions) warnOfUnknownTTLs(stdout io.Writer, restored sharding.RestoreSummary) {
	covered := max(restored.GrantPause, restored.DefaultGrantPause) // a shorter pause has its own warning
	if covered >= systemgroup.MaxTTLBound {
		return
	}
	doubt := "If the directories are copies or volume snapshots, they may lack the longest TTL."
	if len(r.dataDirs) == 0 {
		doubt = "The backup cannot know of later TTLs."
	} else if restored.MayLackLongestTTL {
		doubt = "The directories may also lack the longest TTL."
	}
	fmt.Fprintf(stdout, "%s If a client may have had a TTL or minimum hold above %v, restore again with that as "+
		"--closed-for.\n", doubt, covered)
}
