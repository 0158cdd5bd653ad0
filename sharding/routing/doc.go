// Package routing sends requests to the leaders of raft groups, which change, move and fail.
//
//   - A Topology describes the cluster: its nodes, its groups, and the ring that says which group has
//     a namespace. A TopologyCache has the newest one.
//   - Requests makes a LeaderRequest for each request of a client, or of a group to another one.
//   - A LeaderRequest is a plain value without a goroutine, connection or clock. It finds the leader,
//     and follows a namespace that moves. Its RequestRunner passes on events, and does what the
//     request says.
//   - One table, in retry_table.go, decides what follows each response: a retry, the result, "not
//     done" or "unknown".
//   - A Batch has one LeaderRequest for each group, and divides its operations again after a move.
//   - A Call is one send to a replica, on this node or another. There, a ReplicaCall waits for the
//     response: a leader that does not know it yet returns a PendingResponse.
//
// A command that may have been applied is sent again under the same number, by which its group
// remembers the outcome (R27). No lease id is used for two leases. A command names the term of the leader that it is
// sent to, and is appended in no other term. Every request is answered at most five seconds after
// the end of its wait.
//
// # Files
//
// A file's prefix is its subject. Read the files of the first row first, in that order.
//
//	topology.go, requests.go, leader_request.go, command.go, retry_table.go, request_runner.go
//	leader_*   finding a leader, and one send to it: both ends of the call, and the kinds of response
//	replica*   the receiving end: this node's replica, its pending responses, and the view of a remote group
//	command_*  a client's command: its quotas, responses and cancellation
//	release_*  releases that may concern several groups
//	batch*     batches, divided among their groups
//	query*     reads, keepalives, and commands for the system group
//	message*   a leader's own requests to other groups, and the encoding of requests and responses between nodes
//	errors.go  the errors, and how they travel between nodes
package routing
