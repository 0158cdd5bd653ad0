// Package overload checks that a cluster with little CPU time slows down under too much load, and recovers by itself.
// Its tests have the tag soak, and need root on Linux. docs/design/soak.md describes them.
package overload
