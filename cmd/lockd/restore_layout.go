package main

import (
	"fmt"
	"io"

	"github.com/spf13/pflag"

	"lockd/sharding"
)

// noteWhenSet sets isSet when the flag gets a value. Flag.Changed misses those from the environment and the file.
func noteWhenSet(flag *pflag.Flag, isSet *bool) {
	flag.Value = notedValue{flag.Value, isSet}
}

type notedValue struct {
	pflag.Value
	isSet *bool
}

func (v notedValue) Set(text string) error {
	*v.isSet = true
	return v.Value.Set(text)
}

// warnOfChangedLayout warns if a default has replaced the earlier cluster's number of groups or replicas. With fewer
// replicas, a cluster that spans regions works until it loses one, so nothing else would show the difference in time.
func (r *restoreOptions) warnOfChangedLayout(stdout io.Writer, restored sharding.RestoreSummary) {
	if had, has := restored.SourceGroups, r.config.Cluster.GroupCount; !r.hasGroups && had != has {
		later := ""
		if had > has {
			later = fmt.Sprintf(", or run this later: lockd cluster groups add %d", had-has)
		}
		fmt.Fprintf(stdout, "Warning: the number of data groups changes from %d to the default, %d. "+
			"To keep it, restore again with --groups %[1]d%[3]s\n", had, has, later)
	}
	if had, has := restored.SourceReplicas, r.config.Cluster.ReplicationFactor; !r.hasReplicas && had > 0 && had != has {
		fmt.Fprintf(stdout, "Warning: the number of replicas per group changes from %d to the default, %d. "+
			"To keep it, restore again with --replicas %[1]d, or run this when the other nodes have joined: "+
			"lockd cluster replicas %[1]d\n", had, has)
	}
}
