//go:build race

package sim

// A run has one goroutine and is ten times slower under the race detector, which finds
// little there. So only these seeds run with it. The other tests of this package run
// without it.
const defaultRuns = 10
