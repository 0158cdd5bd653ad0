// Package founding stops a node that has created a second cluster by mistake (R34), and keeps nodes from creating
// one without the operator's permission (R51).
//
// A node without data and without peers founds a cluster. It cannot tell its very first start from a restart in the
// wrong folder or on an empty volume. In the second case, clients that list it beside its former peers would get the
// same lock from two clusters. Only those peers know: they keep calling the node, by name, at its old address.
package founding

import (
	"fmt"
	"strings"
	"time"

	"lockd/consensus/storage"
	"lockd/internal/misconfig"
)

const recordKey = "founding"

// record is what a founder stores. Nodes that have joined, were restored or were confirmed have the zero value.
type record struct {
	FoundedAt time.Time
	// ListenFor is how long requests wait for a call of former peers. It is 0 once the node has listened.
	ListenFor time.Duration
	// StoppedBy is the call that stopped the node, if there was one.
	StoppedBy *Call
}

// Call is an attempt by a member of another cluster to reach this node under this node's name. The transport reports a
// Call as the reason of a refusal.
type Call struct {
	Name, Cluster             string // of this node
	CallerName, CallerCluster string
	CallerAddr                string // the caller's peer address
	// Source is where the call came from. It is set in place of CallerName and CallerAddr if the two nodes have
	// different CAs. The caller has then proven nothing.
	Source string `json:",omitzero"`
}

// Error returns the text that both nodes log.
func (*Call) Error() string {
	return "the caller and the node at this address belong to different clusters"
}

func loadRecord(store storage.Store) (r record, err error) {
	if _, err := storage.LoadRecord(store, recordKey, &r); err != nil {
		return record{}, err
	}
	return r, nil
}

// Begin records that a node without peers is about to found a cluster. It does nothing if the store has the data of a
// cluster, including a restored one. Requests wait for listenFor after the node has its cluster.
func Begin(store storage.Store, listenFor time.Duration) error {
	groups, err := store.GroupStates()
	if err != nil || len(groups) > 0 {
		return err
	}
	return storage.SaveRecord(store, recordKey, record{FoundedAt: time.Now(), ListenFor: listenFor})
}

// Confirm lifts the stop for good if cluster is the id of the cluster that the node has founded. Ids are random, so a
// setting that is left in a configuration cannot confirm a later mistake.
func Confirm(store storage.Store, cluster string) error {
	r, err := loadRecord(store)
	if err != nil || r.StoppedBy == nil || cluster == "" {
		return err
	}
	if !strings.EqualFold(r.StoppedBy.Cluster, cluster) {
		return misconfig.Errorf("confirm-new-cluster: %s is not this node's cluster; %s", cluster, r.StoppedBy.advice())
	}
	return storage.SaveRecord(store, recordKey, record{})
}

// advice says why the node has stopped, and how to recover. The caller has chosen its own name, id and address, so they
// are quoted and shortened.
func (c *Call) advice() string {
	caller := fmt.Sprintf("node %.63q", c.CallerName)
	join := fmt.Sprintf("start this one with a new, empty --data-dir and --join %.260q", c.CallerAddr)
	if c.Source != "" {
		caller = "a node at " + c.Source
		join = `empty this node's data directory, and let it join with an invitation from "lockd access invite"`
	}
	return fmt.Sprintf("this node serves no requests: it created a new cluster from an empty data directory, "+
		"but %[3]s of cluster %.63[4]q has called it as member %[1]s, and both clusters could grant one lock. "+
		"If its data directory is elsewhere, restart it with that --data-dir. "+
		"If the data is lost, run \"lockd cluster remove %[1]s --force\" on another node while all others are up, "+
		"and %[5]s. "+
		"If you want a new cluster, shut the old nodes down and restart this one with --confirm-new-cluster %[2]s",
		c.Name, c.Cluster, caller, c.CallerCluster, join)
}
