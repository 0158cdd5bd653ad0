// Package conformance has the rules for a correct client as scenarios, and runs them against every client.
//
// A client is driven through its adapter (package adapter), and reaches real nodes through a proxy that injects
// faults. Scenarios check what the client tells its user, and what a rival for the same lock gets. They do not check
// which requests the client sends. docs/design/testing.md describes the suite, which needs the build tag conformance.
package conformance
