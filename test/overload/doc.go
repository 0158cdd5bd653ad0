// Package overload checks that a cluster with little CPU time slows down under too much load, and recovers by itself.
// Its tests have the tag soak, and need root on Linux. docs/design/soak.md has the command.
//
// Each case starts three secured nodes in cgroups. Thirty holders with a TTL of 10 s use the same library as the load.
// The case first measures the capacity for its clients: the rate at which a pair takes half a second, or at which all
// their calls are open. A pair that finds all calls in use is dropped.
//
// The rows are these loads. Holders must lose nothing, except in twenty, where their losses are only counted.
//
//   - pause: half the capacity, while all nodes stop for 3 s. Within 30 s, 80 % of the offered rate must complete
//     again.
//   - restart: the same, while one node restarts.
//   - busy: five times the capacity, from 50 clients with 64 calls each. Half of the capacity must complete.
//   - many: the same, from 1,500 clients with one call each.
//   - twenty: twenty times the capacity, from 50 clients with 256 calls each. A third of the capacity must complete,
//     and the cluster must recover as in pause within 15 s after the load.
//   - connections: eight times the capacity, from 6,400 callers with a new connection for each request. Half of the
//     capacity must complete, counted in requests.
//
// A cluster has recovered when for 6 s no pair fails, and 80 to 130 % of the offered rate complete. More is a backlog.
//
// The first four rows also run with each other library, through its adapter and with at most 1,000 open calls
// (-overload.calls).
//
// The rows begin with spread leaders. TestLeadersSpreadUnderLoad checks that a cluster gets there by itself.
package overload
