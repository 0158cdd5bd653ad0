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
// Clients also send batches, ask for slots and for any of several locks, and supersede each other, with and without
// ranks. Each lock's history must agree with what clients sent and were told. With an even seed all nodes have the same
// wall clock, and a hold must begin with its grant. The files reference_*.go describe these checks.
//
// In one scenario, clients start jobs with due times, and repeat them. No run may be made twice or skipped without a
// success, and a repeat needs a failure, and passes only that run's lock-delay.
//
// Jobs with a minimum hold have their own scenarios, and join a quarter of the random runs. Once a node has responded
// with their grant, no conflicting grant may begin until the hold has passed in true time, unless a release names a
// lock-delay, an operator forces the lock, or a failed run is repeated. A grant that is taken back leaves no hold.
//
// Three scenarios destroy two of five nodes and reset the groups that have lost their majority, while no move is open.
// No lock may be granted while a holder from before relies on it. At the end of every run, and while a reset group is
// closed, a cluster without clients must be quiet: the simulator counts each group's entries and requests.
//
// Machines come and go in the random runs, and in the stories of machines_test.go. Disks are emptied or return late,
// twins request the names of living nodes, and copies of those requests keep arriving. Zones are even, uneven, missing
// or named later, and they fail and flap. Silent nodes are removed automatically, an operator cancels some removals,
// and a script replaces machines as soon as their successors have joined. Each removal that the cluster queues is
// judged by which machines could really talk to each other:
//
//   - No group loses its majority for good, no connected member is removed, and a cancelled removal stays cancelled.
//   - A displacement needs living majorities, and never hits the successor. The displaced disk neither leads nor
//     connects.
//   - An automatic removal spares a node that has data, or whose whole zone is away, or that leaves too few nodes up.
//   - After the faults, the cluster stops changing, and survives the loss of any zone if the sizes of the zones allow
//     that.
//
// Scenarios with long leases skip time, as if all machines were paused. Their locks must stay closed for the whole TTL
// through crashes and moves, or for an hour after a reset or a forced end, and must then open. In the soak,
// TestRandomUsersWithLongLeases compiles the simulator with a day of three seconds and an hour of one, so that a third
// of the random users' leases are long.
//
// The package is for tests only. Run simulates one cluster at a time, because the raft
// library draws its election timeouts from a package variable.
package sim
