package clientcmd

import (
	"fmt"
)

const acquireHelp = `Acquire locks, all or none, and print their lease. Renew the lease with lockd keepalive before its
TTL runs out, and release it with lockd release. Both read it from LOCKD_LEASE. With --any, only one
of the locks is acquired: standard error names it, or "grants" with --output json.

A --ttl above 24h, up to 90d, makes a long lease, as for a freeze or a booking. It keeps others out
for its whole TTL without renewals. But lockd take and a restore wait only an hour for its holder,
so work may rely on it only for an hour after lockd acquire or lockd keepalive.

Scheduled jobs report the lease as a pause if its TTL is a day or more, or above an hour on a
monitored job. A script that does the job's work says so with --meta lockd_holder=process.

Assign the variable first and export it in a separate command: export always succeeds, so it would
hide a refusal from set -e. With --held-exit 0, a refusal prints nothing and is not an error,
so the script must check that it got a lease.`

const takeHelp = `Take a lock away from its holders. Other clients can acquire it once the former holder must have
stopped, which is after its TTL (an hour for a long lease), or immediately with --now.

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

func runHelp() string {
	text := `Acquire locks, all or none, run a command, and release them when it exits. lockd renews the locks
while the command runs, and stops the command if they are lost. NAME is NAMESPACE/LOCK, or LOCK in
the namespace "default".

The command gets lockd's addresses and credentials, and these variables. Commas separate values.

    LOCKD_LOCK           the full names of the locks
    LOCKD_FENCING_TOKEN  their fencing tokens; also in LOCKD_TOKEN, unless that is an access token
    LOCKD_LEASE          the lease, a secret; it is also in _LOCKD_OUTER_RUNS, for nested runs
    LOCKD_SLOT           with --limit or --pool: a number from 0 for each permit; unset if this
                         run has more than 64 permits
    LOCKD_RESOURCE       with --any: the lock's name without the namespace; with --pool: the resource

The lock's history shows a success only if the command exited with 0, was not told to stop, left
nothing that had to be killed, and lost no lock.

With --no-wait, --wait or --hold, a run is refused if it cannot get a lock that is held or closed.
A closed lock has no holder, but is not available yet, as during the rest of an earlier --hold.

With --quiet, a refusal prints nothing. But lockd run says why, and exits with 1, if:

    - a run that failed keeps the lock closed, or its result cannot be read;
    - a long lease or lockd jobs retire holds the lock;
    - an exclusive holder has been silent for longer than its own TTL: it is dead or cut off, and
      may still be working;
    - with --hold, all holders of a semaphore are silent;
    - with --hold, the holder has another mode, or is a pause (see lockd acquire --help);
    - with --hold, the lock is still closed after the run of an earlier period;
    - with --hold, one of the named locks is taken, but another is free or cannot be read. A host
      that ran the job would have both. Take locks that other jobs use too in a nested lockd run.

With --hold and --quiet, a refused run exits when the holder has renewed its lease, has ended, or
has been silent for its TTL. It exits immediately with -n, or if that TTL is above a minute.

lockd run exits with the command's status, or with one of these:
`
	for _, row := range runExitStatuses {
		text += fmt.Sprintf("\n    %-5s  %s", row[0], row[1])
	}
	return text
}
