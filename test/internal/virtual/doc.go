// Package virtual runs whole lockd nodes for tests: their goroutines, gRPC, and net/http
// with the REST handlers. All nodes run in one process, in virtual time, in a bubble of
// testing/synctest. Time passes only when every goroutine waits, so a minute of a run takes
// about a second.
//
// It finds faults of the code around the deciding code, which package sim replaces: of
// goroutines, queues and connections, when a disk hangs or fails, or a machine loses its
// power. A seed determines what users and faults do, but not the scheduling of goroutines, so
// a failure may need several runs to appear again.
//
// A virtual node differs from a process:
//
//   - Flags, signals, metrics, the log's writer, sockets and files are left out. The store
//     is a memstore.Store; the tests of package storage show that Pebble keeps and loses the
//     same writes.
//   - Computing takes no time, and all nodes share one clock. Package sim and the tests
//     of real processes cover pauses and clocks that differ.
//   - A process ends when its network and then its disk are taken away. Its goroutines
//     are closed later, without any effect on others.
package virtual
