package clientcmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"lockd/api"
	"lockd/client"
)

// A cluster that has lost a node still runs every job. Without Prometheus, nobody would learn of that until a second
// node stops them all. So the check of all jobs also reports the nodes.

const (
	// restartAllowance is for how long a node may fail before it is reported, so that a restart causes no mail.
	restartAllowance = time.Minute
	nodeRecheckPause = time.Second
)

// checkNodes returns an error for each node that has not worked for restartAllowance. It waits for that long if it has
// to. A caller who may not read the cluster checks only a team's own jobs, and gets no error.
func (c *jobsCall) checkNodes(ctx context.Context) error {
	var failures map[string]nodeFailure
	for began := time.Now(); ; {
		var cluster api.Cluster
		err := c.Read(ctx, "/v1/cluster", &cluster)
		if problem, ok := errors.AsType[*client.Error](err); ok && problem.Status == http.StatusForbidden {
			return nil
		}
		if err != nil {
			return fmt.Errorf("cannot tell whether all nodes work: %w", err)
		}
		current := nodeFailures(&cluster)
		if failures != nil { // a node that fails only now has not had its minute
			maps.DeleteFunc(current, func(name string, _ nodeFailure) bool { return failures[name].text == "" })
		}
		failures = current
		if time.Since(began) >= restartAllowance || !mayBeRestarting(failures) {
			return reportNodes(failures)
		}
		select {
		case <-ctx.Done():
			return errors.Join(reportNodes(failures), context.Cause(ctx))
		case <-time.After(nodeRecheckPause):
		}
	}
}

// nodeFailure says how a node fails.
type nodeFailure struct {
	text  string
	since time.Time // zero if unknown
}

// nodeFailures returns the nodes that do not work, by name. A node that joins or is drained counts only with a vote.
func nodeFailures(cluster *api.Cluster) map[string]nodeFailure {
	failures := make(map[string]nodeFailure)
	for _, n := range cluster.Nodes {
		hasVote := slices.ContainsFunc(cluster.Groups, func(g api.Group) bool { return slices.Contains(g.Replicas, n.Name) })
		if text := failureOf(&n); text != "" && (n.State == api.NodeActive || hasVote) {
			failures[n.Name] = nodeFailure{text, n.SilentSince.Time}
		}
	}
	return failures
}

func failureOf(n *api.Node) string {
	switch {
	case !n.Up:
		return "is down"
	case n.DiskStalled:
		return "waits for its disk"
	case n.DataLost:
		return "has lost files of its data directory"
	case n.LinkBroken:
		return "does not reach every other node"
	}
	return ""
}

func mayBeRestarting(failures map[string]nodeFailure) bool {
	for _, f := range failures {
		if f.since.IsZero() || time.Since(f.since) < restartAllowance {
			return true
		}
	}
	return false
}

func reportNodes(failures map[string]nodeFailure) error {
	var problems []error
	for _, name := range slices.Sorted(maps.Keys(failures)) {
		problems = append(problems, fmt.Errorf(`node %s %s; "lockd cluster status" shows more`, name, failures[name].text))
	}
	return errors.Join(problems...)
}
