package main

import (
	"fmt"
	"io"

	"github.com/spf13/pflag"

	"lockd/api"
	"lockd/sharding"
)

// adaptLayoutFlags gives --groups and --replicas the defaults of a restore, which are known only from the source.
func (r *restoreOptions) adaptLayoutFlags(f *pflag.FlagSet) {
	groups, replicas := f.Lookup("groups"), f.Lookup("replicas")
	groups.Usage = "`number` of data groups in the restored cluster (default: as in the old cluster)"
	replicas.Usage = fmt.Sprintf("`number` of replicas per group in the restored cluster, at most one per node "+
		"(default: as in the old cluster, or %s if the backup does not record it)", replicas.DefValue)
	groups.DefValue, replicas.DefValue = "0", "0" // the help omits a default of 0
	noteWhenSet(groups, &r.hasGroups)
	noteWhenSet(replicas, &r.hasReplicas)
}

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

// inheritLayout takes the earlier cluster's numbers of groups and replicas, unless the operator has set others.
// replicas is 0 if it is unknown.
func (r *restoreOptions) inheritLayout(groups, replicas int) {
	if !r.hasGroups {
		r.config.Cluster.GroupCount = min(groups, api.MaxGroups) // a backup may list more
	}
	if !r.hasReplicas && replicas > 0 {
		r.config.Cluster.ReplicationFactor = replicas
	}
}

// printLayout prints the numbers of groups and replicas, and warns if there may be fewer replicas than before. With
// fewer, a cluster that spans regions works until it loses one, so nothing else would show the difference in time. A
// setting can cause that by mistake, because lockd cluster replicas does not update configuration files.
func (r *restoreOptions) printLayout(stdout io.Writer, restored sharding.RestoreSummary) {
	groups, replicas := r.config.Cluster.GroupCount, r.config.Cluster.ReplicationFactor
	fmt.Fprintf(stdout, "Data groups: %s. Replicas per group: %s.\n",
		compareWithSource(groups, restored.SourceGroups), compareWithSource(replicas, restored.SourceReplicas))
	if restored.SourceReplicas == 0 && !r.hasReplicas {
		fmt.Fprintf(stdout, "Warning: the old number of replicas is not recorded, so the cluster gets the default, "+
			"%d. For another number, restore again with --replicas N, or run this when the other nodes have joined: "+
			"lockd cluster replicas N\n", replicas)
	}
	if replicas < restored.SourceReplicas {
		fmt.Fprintf(stdout, "Warning: --replicas, LOCKD_REPLICAS or the configuration file lowers the number of "+
			"replicas. To keep it, restore again with --replicas %d, or run this when the other nodes have joined: "+
			"lockd cluster replicas %[1]d\n", restored.SourceReplicas)
	}
}

// compareWithSource describes a number of the restored cluster. source is 0 if the earlier number is unknown.
func compareWithSource(restored, source int) string {
	switch source {
	case 0:
		return fmt.Sprint(restored)
	case restored:
		return fmt.Sprintf("%d, as before", restored)
	}
	return fmt.Sprintf("%d instead of %d", restored, source)
}
