// Package systemgroup is the state machine of group 0, of which every node has a replica. Its log is
// the only source of the cluster's id, secrets, nodes, groups, ring and changes.
//
// A StateMachine publishes each state as a routing.Topology. While it leads, a clusterController
// carries out the changes that operators request, and replaces dead nodes: it moves namespaces
// (range_mover.go), and adds and removes replicas (replica_scheduler.go).
//
//  1. A move is committed only when all of it is imported, and activated and purged only
//     after that (R1). A group takes part in one move at a time.
//  2. Each step of a change may be repeated. A new leader finds the next step in the log.
//  3. No raft id and no group number is given twice.
//
// A StateMachine belongs to the goroutine of its group.
//
// # Files
//
// A file's prefix is its subject. Read the files of the first row first, in that order.
//
//	system.go, nodes.go, changes.go, controller.go
//	system_*             the first entry, validation and timers
//	nodes_*              nodes that go silent, die or return
//	replica_*, leader_*  where replicas, votes and leaders belong
//	range_*              moves of namespaces between groups
//	access*              tokens, rules, invitations, keys and the CA
//	recovery_*           what follows a lost majority
//	old_*                the rules of earlier formats
package systemgroup
