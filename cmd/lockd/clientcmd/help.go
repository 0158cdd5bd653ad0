package clientcmd

import (
	"fmt"
)

const acquireHelp = `Acquire a lock for a script that cannot be wrapped in lockd run, and print the lease: the secret
that renews and releases the lock. Put it into LOCKD_LEASE. Nothing renews it in the background, so
--ttl is required. Choose more time than your longest step takes, call lockd keepalive between the
steps, and lockd release when the work is done.

Assign the variable first, and export it in a separate command. export always succeeds, so it would
hide from set -e that the lock was refused. If you pass --held-exit 0, a refusal prints nothing and
is not an error, so the script must check that it got a lease.

If you name several locks, you get all of them or none. With --any, you get only one of them. Its
name is printed to standard error, or in "grants" with --output json.

To keep others out for days, as in a deployment freeze or a booking, give a --ttl above 24h, up to
90d. Such a long lease lasts for its whole TTL without renewals. Do not use it to protect a long
piece of work: lockd take and a restore wait only an hour for its holder to stop. So work may rely
on it only for an hour after lockd acquire or lockd keepalive.

To pause a scheduled job, acquire its lock for as long as the pause should last. The job's hosts
then report that they are kept out. If your script does the job's work instead of pausing it, add
--meta lockd_holder=process, so that they do not mistake it for a pause.`

const takeHelp = `Take a lock away from its holders, for example from a job that hangs. The former holder needs time
to notice the loss and stop, so other clients get the lock only after its TTL, or after an hour if
it has a long lease (a TTL above 24h). If you know that the holder has stopped, add --now to free
the lock immediately.

This command stops no process. lockd run stops its job when it notices the loss, but nothing stops a
holder that does not check its lock, such as a script with curl.`

const benchHelp = `Benchmark a running cluster. Depending on --workload, each client repeatedly:

  pair, pair-oneshot          acquires and releases its own lock; with --minimal-client, only
                              pair-oneshot uses a new lease each time
  keepalive, keepalive-batch  renews one lease, or many in one request
  contend                     waits for a lock that all clients want
  foreign                     acquires a lock in another Raft group than its lease
  multilock, multilock-same   acquires two locks, in two groups or in one namespace
  multilock-contend           waits for two of eight locks in two groups

The workloads keepalive, keepalive-batch and foreign always run as with --minimal-client.`

const clearRankHelp = `Make a lock forget the greatest --rank that it has seen. A lock turns smaller ranks away for 24
hours, so use this if your numbers have started again, as after a CI workflow was renamed.
Afterwards, an old job that somebody reruns is no longer turned away, and deploys again.`

func runHelp() string {
	text := `Acquire a lock, run a command, and release the lock when the command exits. lockd renews the lock
meanwhile, and stops the command if the lock is lost. NAME is NAMESPACE/LOCK, or just LOCK for a
lock in the namespace "default". If you name several locks, the command gets all of them or none.

For a job that is scheduled on several hosts, add --every with the shortest time between two starts.
The first host then runs the job, the others skip it, and lockd monitors it. Without --every or
--hold, the hosts wait for their turn, and each of them runs the job. --every schedules nothing. It
sets those of these flags that you leave out, and --quiet unless standard error is a terminal:

    --every  --hold        --overdue-after          --max-time
    1m       30s           5m                       5m
    1h       30m           2h                       2h
    1d       2h            26h                      22h
    P        min(P/2, 2h)  max(P + min(P, 2h), 5m)  max(P - 2h, min(2P, 2h), 5m)

If some gaps are longer, add --overdue-after: a monthly job is --every 28d --overdue-after 746h.

Put pipes and redirections inside the command, as in sh -c './export > data.csv'. Otherwise your
shell carries them out even if lockd run does not get the lock, and a host that skips the job
empties the file.

The command gets lockd's addresses and credentials in its environment, and these variables. If a
variable has several values, commas separate them.

    LOCKD_LOCK           the full names of the locks
    LOCKD_FENCING_TOKEN  their fencing tokens, with which a database can refuse a former holder;
                         also in LOCKD_TOKEN, unless that variable has an access token
    LOCKD_LEASE          the lease: the secret that renews and releases the locks; it is also in
                         _LOCKD_OUTER_RUNS, for a lockd run inside the command
    LOCKD_SLOT           with --limit or --pool: the number of each permit, counted from 0; unset
                         if this run has more than 64 permits
    LOCKD_RESOURCE       with --any: the name of the lock that you got, without its namespace;
                         with --pool: the resource that you got

lockd records the result in the lock's history. It records a success only if the command exited with
0, was not told to stop, left no process behind that had to be killed, and lost no lock.

By default, lockd run waits for the lock as long as it takes. With --no-wait, --wait or --hold, it
gives up if the lock is held or closed, and the command does not start: the run is refused. A closed
lock has no holder, but is not available yet, as during the rest of an earlier --hold.

With --quiet, a refused run prints nothing, so that cron sends no mail when another host does the
job. But if the job may stay undone, lockd run says why, and exits with 1. That happens if:

    - the last run has failed, or its result cannot be read, and the lock is still closed after it;
    - somebody holds the lock with a long lease (a TTL above 24h), or lockd jobs retire holds it;
    - an exclusive holder has not renewed the lock for longer than its own TTL. That holder is dead
      or cut off, and may still be working.

If you use --hold and --quiet together, it also happens if:

    - the lock is a semaphore, and all its holders have stopped renewing it;
    - the holder has the lock in another mode, such as shared instead of exclusive;
    - somebody has paused the job (see lockd acquire --help);
    - the lock is still closed after the run of an earlier period, such as yesterday's;
    - you name several locks, and one is taken while another is free or cannot be read. A host that
      ran the job would have both. If other jobs use one of the locks too, acquire that lock with a
      second lockd run inside the command.

With --hold and --quiet, a refused run also checks that the holder is alive, so it may not exit
immediately. It waits until the holder has renewed the lock, has finished, or has been silent for
its TTL. It does not wait if you pass -n, or if the holder's TTL is above a minute.

lockd run exits with the command's status, or with one of these:
`
	for _, row := range runExitStatuses {
		text += fmt.Sprintf("\n    %-5s  %s", row[0], row[1])
	}
	return text
}
