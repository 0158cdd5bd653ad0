// Package formats says which releases may be members of one cluster.
package formats

// Oldest is the format of the previous release. A node works with no older peer, and every command that it sends to a
// data group has at least this format.
//
// Older directories and backups still open, and their logs replay by the old rules. The first command then raises a
// data group to this format. The leader of the system group raises the cluster, and commands wait until it has. So
// only the state machines need to know what an older format lacks.
const Oldest = 15
