package client

// A file's prefix is its subject. Read the files of the first row first, in that order.
//
//	client.go, acquire.go, lock.go, renewer.go, unlock.go
//	acquire_*                  waits, kinds of locks, and the withdrawal of an acquire
//	lending*                   nested calls
//	batch_*                    concurrent calls that share a request
//	request*                   one request: its timeouts, retries and second copy
//	nodes*                     the nodes' addresses, and which of them gets a request
//	connections*               the pool of connections to a node, and TLS
//	client_*, clock*           closing, warnings, and the clock by which a holder judges its lease
//	job.go, lead.go, watch.go  RunJob, Lead and Watch
