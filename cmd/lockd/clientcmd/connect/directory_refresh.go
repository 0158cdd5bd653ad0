package connect

// Nodes are replaced over the years, and nobody thinks of the copies of their addresses on the clients' hosts. So the
// commands that cron runs there keep the file "addresses" current. directory_list.go decides which lists they may
// change.

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"lockd/client"
)

const (
	// refreshTimeout is how long the query for the nodes' addresses may delay the exit of a command.
	refreshTimeout = time.Second
	// RefreshInterval is for a command that keeps running, such as a service, which may outlive all nodes that it knew.
	RefreshInterval = time.Minute
)

// FollowNodes refreshes the file from which the client has its addresses, if any: at each interval, and once more in
// finish. Call that when the command's work is done. A refresh is one request, to the node that has last served the
// client.
func (o *Options) FollowNodes(c *client.Client, interval time.Duration, report func(string)) (finish func()) {
	if o.addrsFile == "" {
		return func() {}
	}
	var lastServer atomic.Pointer[string]
	observe := c.ObserveCall
	c.ObserveCall = func(call client.Call) {
		observe(call)
		if call.Err == nil || call.Status == http.StatusConflict { // a host that always skips its job must learn too
			lastServer.Store(&call.Addr)
		}
	}
	finishing, finished := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(finished)
		for isLast, hasWarned := false, false; !isLast; {
			select {
			case <-time.After(interval):
			case <-finishing:
				isLast = true
			}
			addr := lastServer.Load()
			if addr == nil {
				continue
			}
			if err := o.refreshAddresses(c, *addr); err != nil && !isLeftToOthers(err) && !hasWarned {
				hasWarned = true
				report(fmt.Sprintf("warning: cannot keep %s current: %v", o.addrsFile, err))
			}
		}
	}()
	return func() {
		close(finishing)
		<-finished
	}
}

// refreshAddresses updates the file from the node at addr. A failed query is no error: the command reports an outage
// itself, and the next refresh tries again.
func (o *Options) refreshAddresses(c *client.Client, addr string) error {
	server, err := parseAddress(addr)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), refreshTimeout)
	defer cancel()
	caller, _, err := whoami(ctx, c, addr)
	nodes := caller.Nodes // nil if the node cannot vouch for a list
	// A list without the one address that is known to work may be of no use from this host.
	if err != nil || nodes == nil || !slices.Contains(nodes.Addresses, server.advertised()) {
		return nil
	}
	// A cluster with another id that knows the access token was restored from this one, and is no emptied node.
	// While it has one node, the old list is the better one, because the others may return at their addresses.
	isAuthority := caller.TokenID != "" && len(nodes.Addresses) > 1
	_, err = UpdateAddressFile(o.clientDir, nodes, isAuthority)
	return err
}

// FollowNodes is Options.FollowNodes for the command's client.
func (c *Command) FollowNodes() (finish func()) {
	report := func(text string) { fmt.Fprintf(c.Stderr, "lockd: %s\n", text) }
	return c.Nodes.FollowNodes(c.Client, RefreshInterval, report)
}
