package clientcmd

// Nodes are replaced over the years, and nobody thinks of the copies of their addresses on the clients' hosts. So the
// commands that cron runs there keep the file "addresses" current. nodes_list.go decides which lists they may change.

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/cmdline"
)

const (
	// refreshTimeout is how long the query for the nodes' addresses may delay the exit of a command.
	refreshTimeout = time.Second
	// refreshInterval is for a command that keeps running, such as a service, which may outlive all nodes that it knew.
	refreshInterval = time.Minute
)

// followNodes refreshes the file from which the client has its addresses, if any: at each interval, and once more in
// finish. Call that when the command's work is done. A refresh is one request, to the node that has last served the
// client.
func (o *nodeOptions) followNodes(c *client.Client, interval time.Duration, report func(string)) (finish func()) {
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
func (o *nodeOptions) refreshAddresses(c *client.Client, addr string) error {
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
	_, err = updateAddressFile(o.clientDir, nodes, isAuthority)
	return err
}

// followNodes is nodeOptions.followNodes for the client of a call.
func (c *call) followNodes() (finish func()) {
	report := func(text string) { fmt.Fprintf(c.Stderr, "lockd: %s\n", text) }
	return c.nodes.followNodes(c.client, refreshInterval, report)
}

// refreshSavedAddresses stamps or refreshes the addresses in the directory of --save. The token is saved by then, so
// each problem is only a warning.
func (c *accessCall) refreshSavedAddresses() {
	path := filepath.Join(c.saveDir, addressesFileName)
	ctx, cancel := context.WithTimeout(context.Background(), whoamiTimeout)
	defer cancel()
	var caller api.AccessCaller
	if err := c.read(ctx, "/v1/whoami", &caller); err != nil || caller.Nodes == nil {
		if c.keepsAddresses { // a new list is current, and its first job stamps it
			cmdline.Warnf(c.Stderr, `the node has not reported the cluster's addresses: compare %s with `+
				`"lockd cluster status" before you copy it`, path)
		}
		return
	}
	// The directory has just got this cluster's token and CA, so it belongs to this cluster even after a restore.
	list, err := updateAddressFile(c.saveDir, caller.Nodes, true)
	if err != nil {
		cmdline.Warnf(c.Stderr, "cannot keep %s current: %v", path, err)
		return
	}
	isStranger := func(host string) bool { return !slices.Contains(caller.Nodes.Addresses, host) }
	if c.keepsAddresses && slices.ContainsFunc(list.hosts(), isStranger) {
		cmdline.Warnf(c.Stderr, "%s has an address that no node advertises; unless that is intended, as for a proxy, "+
			"correct the file before you copy it: the nodes are at %s",
			path, cli.SanitizeText(strings.Join(caller.Nodes.Addresses, ", ")))
	}
}
