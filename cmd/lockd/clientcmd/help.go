package clientcmd

import (
	"fmt"
	"strconv"

	"lockd/internal/supervisor"
)

const acquireHelp = `Acquire locks, all or none, and print their lease. Renew the lease with lockd keepalive before its
TTL runs out, and release it with lockd release. Both read it from LOCKD_LEASE. With --any, only one
of the locks is acquired: standard error names it, or "grants" with --output json.

Assign the variable first and export it in a separate command: export always succeeds, so it would
hide a refusal from set -e. With --held-exit 0, a refusal prints nothing and is not an error,
so the script must check that it got a lease.`

const takeHelp = `Take a lock away from its holders. Other clients can acquire it once the former holder must have
stopped, which is after its TTL, or immediately with --now.

This command stops no process. lockd run stops its job when it notices the loss, but nothing stops
a holder that does not check, such as a script with curl.`

const benchHelp = `Benchmark a running cluster. Depending on --workload, each client repeatedly:

  pair, pair-oneshot          acquires and releases its own lock; with --minimal-client, only
                              pair-oneshot uses a new lease each time
  keepalive, keepalive-batch  renews one lease, or many in one request
  contend                     waits for a lock that all clients want
  foreign                     acquires a lock outside the group of its lease
  multilock, multilock-same   acquires two locks, in two groups or in one namespace
  multilock-contend           waits for two of eight locks in two groups

The keepalives and foreign always use the minimal client.`

const clusterHelp = `Inspect and change a running cluster. Changes are queued, and the command waits for its change
unless --wait=false is given. Interrupting the wait with Ctrl-C does not cancel the change.`

const accessHelp = `Manage access tokens, rules and the cluster's CA. A rule is VERB, VERB:NAMESPACE or
VERB:NAMESPACE/LOCK, and a name may end with "*". The verbs are read, lock, force, operate, backup,
metrics and admin. Rules are additive.`

// runExitStatuses are the rows of the table of exit statuses in the help of lockd run.
var runExitStatuses = [][]string{
	{"0", "with --rank: another run with a rank has superseded this one, and the command did not start"},
	{strconv.Itoa(exitAfterFailure), "with --quiet: a failed run keeps the lock closed, or the command itself exited with 75"},
	{strconv.Itoa(exitHeld), "the lock is held or closed, or --latest was superseded; --held-exit changes this status"},
	{strconv.Itoa(supervisor.StatusTimedOut), "the command was stopped after --max-time"},
	{strconv.Itoa(supervisor.StatusExpired), "the lock was or might be lost, and the command was stopped; or an operator ended the wait"},
	{strconv.Itoa(exitRunFailed), "lockd failed, or its arguments are invalid"},
	{strconv.Itoa(exitNotStarted), "the command cannot be executed"},
	{strconv.Itoa(exitNotFound), "the command was not found"},
	{strconv.Itoa(exitBySignal) + "+n", "signal n killed the command, or interrupted the wait for the lock"},
}

func runHelp() string {
	text := `Acquire locks, all or none, run a command, and release them when it exits. lockd renews the locks
while the command runs, and stops the command if they are lost. NAME is NAMESPACE/LOCK, or LOCK in
the namespace "default".

The command gets lockd's addresses and credentials, and these variables. Lists have commas.

    LOCKD_LOCK           the full names of the locks
    LOCKD_FENCING_TOKEN  their fencing tokens; also in LOCKD_TOKEN, unless that is an access token
    LOCKD_LEASE          the lease, a secret; it is also in _LOCKD_OUTER_RUNS, for nested runs
    LOCKD_SLOT           with --limit or --pool: a number from 0 for each permit; unset above 64
    LOCKD_RESOURCE       with --any: the lock's name without the namespace; with --pool: the resource

The lock's history shows a success only if the command exited with 0, was not told to stop, left
nothing that had to be killed, and lost no lock.

lockd run exits with the command's status, or with one of these:
`
	for _, row := range runExitStatuses {
		text += fmt.Sprintf("\n    %-5s  %s", row[0], row[1])
	}
	return text
}
