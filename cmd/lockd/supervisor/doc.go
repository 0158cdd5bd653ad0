// Package supervisor runs a command that must not run longer than its permission, and
// neither must anything that it starts, except with Limits.LeavesDaemons.
//
// Two processes see to that. The watchdog is the process that the user has started. It
// executes the program again as the supervisor, which starts the command, and tells the
// watchdog until when the command may run. Each of the two ends all processes that are
// left if the other one has died; the watchdog also ends them if the supervisor has
// stood still until the permission was over. Supervisors, including nested ones on Linux, outlive
// such a kill by a few seconds, in which they can only release their locks (revocation.go).
//
// On Linux, both processes are subreapers: a process that loses its parent, such as a
// daemon, becomes their child. So they find it, and know when none is left. On macOS,
// both follow the processes that they have seen (see lineage).
//
// Windows needs only one process, because its kernel kills a job object's processes when the supervisor dies. Nothing
// does so while the supervisor is suspended. All systems share the deadlines (run.go) and the outcome (outcome.go).
package supervisor
