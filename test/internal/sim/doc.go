// Package sim runs whole lockd clusters in one goroutine, in virtual time and from one
// seed. A seed always gives the same history, bit for bit.
//
// The decisions are made by the real code: the replicas of package consensus, the state
// machines, timers and leader requests of package sharding, and the state of package
// lease. Only one decision of the HTTP layer is written again here: a grant to a client
// that has disconnected is taken back. Simulated are the network (delay, loss,
// duplicates, reordering, cut links, very late messages), the disks (a crash loses
// unsynced writes, and syncs are slow, hang or fail), the clocks of the nodes, and
// the clients, which are those of package users.
//
// A run has three parts: a time with faults, a time without faults in which every client
// must make progress, and an end at which all clients stop and no lease, lock or request
// may be left. The reference model applies every committed entry once, to a state of its
// own. Replicas, answers and reads are compared with it. Apart from that, raftSafety checks
// the safety properties of the Raft paper against what the disks hold, and pastHolds compares
// the histories of locks with what the clients have sent and were told.
//
// The package is for tests only. Run simulates one cluster at a time, because the raft
// library draws its election timeouts from a package variable.
package sim
