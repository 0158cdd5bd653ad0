package main

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/pflag"

	"lockd/sharding"
)

// bindGraceFlag defines --grace of lockd restore. grace stays 0 only if the flag is not set.
func bindGraceFlag(f *pflag.FlagSet, grace *time.Duration) {
	f.DurationVar(grace, "grace", 0,
		"`time` after the cluster's start for which clients can still use their leases from the old "+
			"cluster; it is raised to the longest TTL if that is more (default: as long as each lease lives)")
	flag := f.Lookup("grace")
	flag.Value = positiveDuration{flag.Value, grace}
	flag.DefValue = "" // the usage text explains the default
}

// positiveDuration is a duration flag that rounds 0 and less up, so that --grace 0 means the shortest grace.
type positiveDuration struct {
	pflag.Value
	duration *time.Duration
}

func (v positiveDuration) Set(text string) error {
	if err := v.Value.Set(text); err != nil {
		return err
	}
	*v.duration = max(*v.duration, time.Millisecond)
	return nil
}

func printLeaseKeyRules(stdout io.Writer, restored sharding.RestoreSummary) {
	switch {
	case restored.Leases == 0:
		fmt.Fprintln(stdout, "The cluster has a new lease key.")
	case restored.LeaseKeyGrace > 0:
		fmt.Fprintf(stdout, "The cluster has a new lease key, and accepts the earlier one for %v. "+
			"That is --grace, or the longest TTL if that is longer.\n", restored.LeaseKeyGrace)
	default:
		fmt.Fprintln(stdout, "The cluster has a new lease key. The secret of a restored lease works while that lease "+
			"lives. To end that sooner: lockd access rotate-lease-key")
	}
}
