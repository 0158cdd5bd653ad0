// Package sharding is the lock service of one node: many raft groups that act as one.
//
//   - Node runs this process's part of the cluster, from Open to Close. It implements the service
//     behind the REST API.
//   - Its Router sends the requests of clients to the leaders of the groups, and combines the answers
//     of several groups.
//   - Core makes all decisions of a node. It has no goroutine, connection or clock, so that a
//     simulator can run it too.
//   - PlanRestore and PlanRestoreFromDataDirs create a cluster from a backup, or from surviving disks.
//
// The parts are packages of their own, from the bottom: ring says which group has a namespace,
// routing finds the leaders of groups, datagroup stores locks and leases, and systemgroup the
// cluster itself.
//
// A node adopts no topology older than the last one that it adopted. The methods of Router and Node
// may be called from any goroutine.
//
// # Files
//
// A file's prefix is its subject. Read the files of the first row first, in that order.
//
//	node.go, router.go, commands.go, core.go
//	router_*           commands, batches and keepalives on their way to a leader
//	read*              reads and lists, which may combine several groups
//	node_*             what a running node keeps and watches about itself
//	founder*, join*    how a process creates a cluster, or becomes a member of one
//	change_*           what a node checks before it queues a change of the cluster
//	access*            changes of tokens, rules and keys
//	backup*, restore*  the archive of a cluster, and a new cluster from it
//	status*            reports for operators and metrics
//	old_*              data that earlier releases have stored
package sharding
