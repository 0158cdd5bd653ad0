package load

import (
	"context"
	"fmt"

	"lockd/client"
)

// benchTarget is a node at which a single client is measured.
type benchTarget struct{ name, addr string }

// singleClientTargets returns the node that leads the group of the namespace, and another
// node if addrs has one.
func singleClientTargets(ctx context.Context, credentials clusterCredentials, addrs []string, namespace string) ([]benchTarget, error) {
	var ring struct{ Leader string }
	if err := getJSON(ctx, credentials, addrs[0], "/v1/cluster/ring?namespace="+namespace, &ring); err != nil {
		return nil, err
	}
	var leader, other []benchTarget
	for _, addr := range addrs {
		var cluster struct{ Node string }
		if err := getJSON(ctx, credentials, addr, "/v1/cluster", &cluster); err != nil {
			return nil, err
		}
		if cluster.Node == ring.Leader {
			leader = []benchTarget{{"leader", addr}}
		} else {
			other = []benchTarget{{"other", addr}}
		}
	}
	return append(leader, other...), nil
}

// maxCandidates is the maximum number of namespaces that findRemoteNamespace tries. With
// two groups of equal weight, one search in 2^100 would need more.
const maxCandidates = 100

// findRemoteNamespace returns a namespace in another group than the given one. It returns
// the same namespace for every client.
func findRemoteNamespace(ctx context.Context, credentials clusterCredentials, addr, namespace string) (string, error) {
	home, err := groupOfNamespace(ctx, credentials, addr, namespace)
	if err != nil {
		return "", err
	}
	for i := range maxCandidates {
		candidate := fmt.Sprintf("%s-apart-%d", namespace, i)
		group, err := groupOfNamespace(ctx, credentials, addr, candidate)
		if err != nil {
			return "", err
		}
		if group != home {
			return candidate, nil
		}
	}
	return "", fmt.Errorf("all of %d namespaces are in group %d: the workload needs a cluster with two data groups", 1+maxCandidates, home)
}

func groupOfNamespace(ctx context.Context, credentials clusterCredentials, addr, namespace string) (int, error) {
	var ring struct{ Group int }
	err := getJSON(ctx, credentials, addr, "/v1/cluster/ring?namespace="+namespace, &ring)
	return ring.Group, err
}

func getJSON(ctx context.Context, credentials clusterCredentials, addr, path string, into any) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	c := newRESTClient(credentials, addr)
	defer c.Close()
	return c.Do(ctx, client.Request{Path: path}, into)
}
