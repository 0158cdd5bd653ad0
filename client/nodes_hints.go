package client

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"strings"
	"time"

	"lockd/api"
)

// A response can name the leader of its namespace. That address is only a hint: on the client's
// side of a proxy or tunnel it may lead nowhere, or to another cluster. Three checks keep the
// client in the cluster of its configured addresses:
//
//  1. A probe without the access token confirms the cluster at the hint before any request goes
//     there. Otherwise a stranger at that address would get the token.
//  2. Each request to a hint names the cluster, and any other cluster refuses it.
//  3. A response from a hint counts only if it names the cluster.
//
// Probes run in the background, so no call waits for one. Without a ClusterID, requests to configured
// addresses name no cluster: those addresses define it, and after a restore they lead to one with a new id.

const leaderHeader = "Lockd-Leader"

const (
	// hintTimeout is how long a hint may be silent before a configured address gets the request.
	hintTimeout = time.Second
	// hintLifetime is how long a probe confirms a hint. After that, a configured node has to name the
	// hint again. Otherwise a client could stay with a surviving node of a cluster that was replaced.
	hintLifetime = 10 * time.Second
	// failedHintPause is how long a hint is ignored after a failure. Behind a proxy it always fails.
	failedHintPause = time.Minute
)

// hint is what the client knows about an address that it was not configured with.
type hint struct {
	cluster        string // that the last probe has confirmed
	confirmedUntil time.Duration
	ignoredUntil   time.Duration
	cancelProbe    context.CancelFunc // nil unless a probe is running
}

// ignoreLeaderHintsFromEnvironment counts an unknown value as true, which is always safe.
func ignoreLeaderHintsFromEnvironment() bool {
	value := strings.ToLower(os.Getenv("LOCKD_IGNORE_LEADER_HINTS"))
	return value != "" && value != "0" && value != "false"
}

// learnFrom notes the cluster and the leader that a response of a node names.
func (c *Client) learnFrom(node, namespace string, header http.Header) {
	if c.IgnoreLeaderHints {
		return
	}
	leader, cluster := leaderURL(node, header.Get(leaderHeader)), header.Get(clusterHeader)
	if !c.nodes.isNamed(node) {
		if leader != "" { // the leadership has moved, and only configured nodes give hints
			c.nodes.forgetLeader(namespace)
		}
		return
	}
	c.nodes.noteCluster(cluster)
	if namespace == "" || leader == "" || !c.canAuthorizeAt(leader) {
		return
	}
	c.nodes.noteLeader(c.clock(), namespace, leader)
	if ctx := c.nodes.beginProbe(c.clock(), leader, cluster); ctx != nil {
		c.probes.Go(func() {
			err := c.probe(ctx, leader, cluster)
			c.nodes.endProbe(c.clock(), leader, cluster, err)
		})
	}
}

// probe returns an error unless a node of the cluster listens at a hint. It sends no access token.
func (c *Client) probe(ctx context.Context, node, cluster string) error {
	httpClient, err := c.httpClient(ctx, node, &Request{})
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, node+"/healthz", http.NoBody)
	if err != nil {
		return err
	}
	req.Header.Set(clusterHeader, cluster)
	resp, err := httpClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK || resp.Header.Get(clusterHeader) != cluster {
		return errOtherCluster
	}
	_, err = readBody(resp) // so that the next request can use the connection
	return err
}

var errOtherCluster = errors.New("the response is not from this cluster")

// hintError is a failure at a hint, which says nothing about the request. It does not wrap its cause,
// so that it is always retried: a stranger's "lease_not_found" must not count as ErrLost.
type hintError struct{ cause error }

func (e hintError) Error() string {
	if codeOf(e.cause) != "" && isRetryable(e.cause) && !isForeign(e.cause) {
		return e.cause.Error() // a node of the cluster has responded, so the address is not at fault
	}
	return fmt.Sprintf("the leader's address is of no use: %v", e.cause)
}

// isFinalAtHint reports whether a configured node would have returned the same error. A 401 or 403,
// for instance, may only mean that the hint bypasses a proxy that authenticates the client.
func isFinalAtHint(r *Request, err error) bool {
	switch codeOf(err) {
	case api.LockHeld, api.LeaseNotFound, api.NotHolder, api.ModeConflict, api.IdempotencyMismatch:
		return true
	}
	return lacksBatches(r, err)
}

// noteCluster records the cluster that a configured node has named. Hints that were confirmed for
// another one are not used from then on.
func (n *nodeList) noteCluster(cluster string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if cluster != "" {
		n.cluster = cluster
	}
}

// clusterFor returns the cluster that a request to a node has to name: "" for a configured node.
func (n *nodeList) clusterFor(node string) string {
	if n.isNamed(node) {
		return ""
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cluster
}

// isConfirmed reports whether requests may go to a hint. n.mu is held.
func (n *nodeList) isConfirmed(now time.Duration, node string) bool {
	h := n.hints[node]
	return h.cluster == n.cluster && now < h.confirmedUntil && now >= h.ignoredUntil
}

// beginProbe returns the context for a probe of a leader, or nil if none is due. The caller must
// call endProbe. If a proxy drops the cluster's name from responses, no hint can be confirmed.
func (n *nodeList) beginProbe(now time.Duration, node, cluster string) context.Context {
	n.mu.Lock()
	defer n.mu.Unlock()
	h := n.hints[node]
	if cluster == "" || n.isNamed(node) || h.cancelProbe != nil || now < h.ignoredUntil || n.isConfirmed(now, node) {
		return nil
	}
	maps.DeleteFunc(n.hints, func(_ string, h hint) bool {
		return h.cancelProbe == nil && max(h.confirmedUntil, h.ignoredUntil) <= now
	})
	ctx, cancel := context.WithTimeout(context.Background(), hintTimeout)
	n.hints[node] = hint{cancelProbe: cancel}
	return ctx
}

func (n *nodeList) endProbe(now time.Duration, node, cluster string, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	h := n.hints[node]
	h.cancelProbe()
	h.cancelProbe = nil
	switch {
	case err == nil:
		h.cluster, h.confirmedUntil = cluster, now+hintLifetime
	case !errors.Is(err, context.Canceled):
		h.ignoredUntil = now + failedHintPause
	}
	n.hints[node] = h
}

func (n *nodeList) cancelProbes() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, h := range n.hints {
		if h.cancelProbe != nil {
			h.cancelProbe()
		}
	}
}
