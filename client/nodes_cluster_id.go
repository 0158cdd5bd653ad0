package client

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"lockd/api"
)

// A configured address can come to lead to another cluster, for example when its node restarts with an empty data
// directory. That cluster would grant the same locks again, and report our leases as unknown. A client with a
// ClusterID treats such a node as one that is down. Any other client cannot tell which cluster is right, and warns.

const (
	clusterHeader     = "Lockd-Cluster"
	clusterIDLength   = 24
	clusterIDAlphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567abcdefghijklmnopqrstuvwxyz"
	// maxForeignStreak is the number of foreign responses in a row after which a call may give up. Behind a load
	// balancer, the next connection to the same address may reach the right cluster.
	maxForeignStreak = 5
)

// wantedCluster returns ClusterID as nodes write it, or "". The error leaves out the value, which may be a misplaced
// secret.
func (c *Client) wantedCluster() (string, error) {
	id := unquote(c.ClusterID)
	if id != "" && (len(id) != clusterIDLength || strings.Trim(id, clusterIDAlphabet) != "") {
		return "", fmt.Errorf("the cluster id (LOCKD_CLUSTER_ID) is malformed: expected the %d letters and digits "+
			`that "lockd cluster status" shows`, clusterIDLength)
	}
	return strings.ToUpper(id), nil
}

// clusterAt returns the cluster that a request to a node has to name, or "".
func (c *Client) clusterAt(node string) (string, error) {
	wanted, err := c.wantedCluster()
	return cmp.Or(wanted, c.addrFile.requiredCluster(node)), err
}

// foreignError replaces a response that is not known to be from the wanted cluster. It does not wrap the response's
// error, so it is always retried, and never counts as ErrLost or ErrHeld.
type foreignError struct {
	wanted    string
	actual    string // "" if the response names no cluster
	isRefusal bool   // the node has responded with wrong_cluster, and done nothing
	isSeen    bool   // the client has no ClusterID, and wants the cluster that it has seen
}

func (e foreignError) Error() string {
	if e.isSeen {
		return fmt.Sprintf("this address is new in %s, and does not respond for the client's cluster %.64q",
			directoryVariable, e.wanted)
	}
	if e.actual == "" {
		return fmt.Sprintf("LOCKD_CLUSTER_ID is %s, but the response names no cluster: a proxy may drop the header %s",
			e.wanted, clusterHeader)
	}
	return fmt.Sprintf("LOCKD_CLUSTER_ID is %s, but the node belongs to cluster %.64q", e.wanted, e.actual)
}

func isForeign(err error) bool {
	_, ok := errors.AsType[foreignError](err)
	return ok
}

// checkCluster returns a foreignError unless a response counts. wanted is the result of clusterAt when the request was
// sent. failure is the response's error, or nil.
func (c *Client) checkCluster(node, wanted string, resp *http.Response, failure error) error {
	actual := resp.Header.Get(clusterHeader)
	if wanted == "" || actual == wanted {
		wanted = c.admitResponse(node, actual)
	}
	if wanted == "" {
		c.foreignStreak.Store(0)
		return nil
	}
	foreign := foreignError{wanted: wanted, actual: actual, isRefusal: codeOf(failure) == api.WrongCluster}
	foreign.isSeen = unquote(c.ClusterID) == ""
	if foreign.isSeen {
		return foreign // no call gives up because of it
	}
	// Proxies and nodes that are starting know no id. Their errors say nothing about a lock.
	isInconclusive := failure != nil && (codeOf(failure) == "" || resp.StatusCode >= http.StatusInternalServerError)
	if actual == "" && isInconclusive {
		return nil
	}
	c.foreignStreak.Add(1)
	return foreign
}

// areAllForeign reports whether no address leads to the wanted cluster, so that retries are useless.
func (c *Client) areAllForeign(failures nodeFailures) bool {
	return c.foreignStreak.Load() >= maxForeignStreak && failures.all(c.nodes.all(), isForeign)
}

// newWrongClusterError returns the final error of a call that has found all nodes to be foreign.
func newWrongClusterError(failures error) *Error {
	detail := fmt.Sprintf("no address leads to the right cluster: %v; check the addresses, "+
		"or change the id if the cluster was restored", failures)
	return &Error{api.Problem{Status: http.StatusMisdirectedRequest, Code: api.WrongCluster, Detail: detail}}
}

// clusterSighting is the cluster that a node has named.
type clusterSighting struct{ node, cluster string }

// warnOfSecondCluster warns once if configured nodes name different clusters. Hints have checks of their own.
func (c *Client) warnOfSecondCluster(node, cluster string) {
	if cluster == "" || !c.nodes.isNamed(node) {
		return
	}
	if c.firstCluster.Load() == nil {
		c.firstCluster.CompareAndSwap(nil, &clusterSighting{node, cluster})
	}
	first := c.firstCluster.Load()
	if first.cluster == cluster || c.hasWarnedOfClusters.Swap(true) {
		return
	}
	text := fmt.Sprintf("two clusters have responded, %.64q at %s and %.64q at %s; unless one has replaced the other, "+
		"a lock can have two holders: set LOCKD_CLUSTER_ID to the right one", first.cluster, first.node, cluster, node)
	c.warn(text)
}
