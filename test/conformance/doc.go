// Package conformance has the rules for a correct client as scenarios, and runs them against every client.
//
// A client is driven through its adapter (package adapter), and reaches real nodes through a proxy that injects
// faults. Scenarios check what the client tells its user, and what a rival for the same lock gets. They look at
// requests only where the rule is about them, as background-renewal does for a header. docs/design/testing.md describes
// the suite, which needs the build tag conformance.
//
// scenarios_test.go lists the scenarios. The subtests under wrong give the Go client a flaw, such as ignoring lost, and
// require that a scenario fails.
//
// With -short, each client runs once, without the scenarios marked isLong or needsCalm. The wrong clients do not run.
//
// The scenarios named job-* hold each library's call for a scheduled job, and lockd run, to the same rules.
// job-forgotten-key needs an outage of 95 s, so -skip Conformance//job-forgotten-key shortens a run.
//
// Those named directory* test LOCKD_CLIENT_DIR. They also run against the shell scripts with-lock and run-job.
//
// Those named nested-* make calls inside the blocks of other calls.
//
// Those named trouble-* disturb the process of a holder, or its proxy. Each also runs against three secured nodes.
// test/conformance/troubles_test.go has the table, which says where a runtime cannot have a trouble, or dies of it.
// They need Linux, and start when the other scenarios have ended.
//
// Two scenarios test R47: dead-waiters counts a waiter's requests and the grants that expire unused, and living-waiters
// watches the queue while the client's network is interrupted. Where a loaded machine can fail a correct client, a
// scenario allows several attempts, all of which a wrong client fails.
package conformance
