package main

// examples has the examples in the help and the man page of each command, as POSIX shell scripts.
var examples = map[string]string{
	"lockd": `
# Start a single node on 127.0.0.1:8080.
lockd serve
# Run a command under a lock in a cluster.
export LOCKD_ADDR=10.0.0.1:8080,10.0.0.2:8080,10.0.0.3:8080
lockd run reindex -- ./reindex
# Run a daily job on only one of the hosts that start it.
lockd run --every 1d jobs/nightly -- ./report`,

	"lockd run": `
# Wait up to 10 minutes for the lock.
lockd run -w 10m reindex -- ./reindex
# A daily job that several hosts start. One host runs it, the others skip it, and lockd monitors it.
lockd run --every 1d jobs/nightly -- ./report
# The same on weekdays only.
lockd run --every 1d --overdue-after 74h jobs/nightly -- ./report
# Keep a pipe and a redirection inside the command, so that they happen only under the lock.
lockd run --every 1d jobs/backup -- bash -o pipefail -c 'pg_dump shop | gzip > shop.sql.gz'
# Run at most three downloads at a time.
lockd run --limit 3 downloads -- ./download
# Acquire any free GPU, or any free phone.
lockd run --limit 4 gpus -- sh -c 'CUDA_VISIBLE_DEVICES=${LOCKD_SLOT:?} ./train'
lockd run --any lab/pixel-7 lab/pixel-8 -- sh -c './test --device "$LOCKD_RESOURCE"'
# Deploy only the newest commit.
lockd run --rank "$GITHUB_RUN_NUMBER" production -- ./deploy
# Hold two locks.
lockd run accounts/alice accounts/bob -- ./transfer`,
	"lockd hold": `
# At a terminal, hold a lock until Ctrl-C. Enter prints a fresh line.
lockd hold -w 30m reindex
# As the child of a program, get one of four GPUs.
lockd hold --output json --limit 4 gpus`,
	"lockd acquire": `
# Assign, then export, so that the script stops if the lock is refused.
set -e
LOCKD_LEASE=$(lockd acquire -w 30m --ttl 15m production)
export LOCKD_LEASE
trap 'lockd release --exit-status $?' EXIT
trap 'exit 1' HUP INT TERM
# Print the fencing token as well.
lockd acquire --no-wait --ttl 15m --output json reindex`,
	"lockd keepalive": `
# Stop the script if the lease has expired or a lock was taken away.
lockd keepalive || exit
# Let a deployment freeze last for three weeks from now.
lockd keepalive --ttl 21d
# Pick up the new lease after a lease key rotation.
lease=$(lockd keepalive --print-lease) || exit
LOCKD_LEASE=$lease`,
	"lockd release": `
# Release the locks when the script exits. With the second trap, a signal lets the current step
# finish first.
trap 'lockd release --exit-status $?' EXIT
trap 'exit 1' HUP INT TERM`,
	"lockd locks": `
lockd locks
# Locks in the namespace jobs whose names start with deploy-.
lockd locks jobs/deploy-
lockd locks --waiting --output json`,
	"lockd leases": `
# What does host-3 hold?
lockd leases --owner host-3
lockd leases 990kv61npojr0iup3umcbm1vubugspao`,
	"lockd leases end": `
lockd leases end 990kv61npojr0iup3umcbm1vubugspao --reason "host-3 hangs"
# Add --now only if you know that the holder has stopped.
lockd leases end 990kv61npojr0iup3umcbm1vubugspao --reason "host-3 is powered off" --now
# List all leases of a host. Then end them, here without a prompt.
lockd leases end --host host-3 --dry-run
lockd leases end --host host-3 --reason "host-3 has died" --yes`,
	"lockd status": `
# Who has waited longest, and for whom?
lockd status
# Who holds this lock, and who waits for it?
lockd status reindex`,
	"lockd jobs": `
# Which jobs have failed, or have not succeeded for too long?
lockd jobs
lockd jobs --output json reports
# For cron: print nothing, and exit with 0, only if all monitored jobs are well.
lockd jobs --check`,
	"lockd jobs retire": `
# The job is no longer scheduled. Wait until the --hold of its last run is over.
lockd jobs retire -w 2h jobs/nightly`,
	"lockd history": `
# What happened last night?
lockd history jobs/nightly
lockd history --output json jobs/nightly`,
	"lockd ui": `
# As root on a node, or wherever other commands reach the cluster.
lockd ui
# Always use the same port, so that one SSH tunnel serves every start.
lockd ui --port 7777`,
	"lockd watch": `
# All locks of the namespace jobs.
lockd watch jobs
# The locks whose names start with nightly, such as that of "lockd run nightly".
lockd watch default/nightly
lockd watch --past --output json jobs/deploy-`,
	"lockd take": `
lockd take jobs/import --reason "the import hangs"
# Add --now only if you know that the holder has stopped.
lockd take jobs/import --reason "host 7 is powered off" --now`,
	"lockd clear-rank": `
lockd clear-rank production --reason "the workflow was renamed, and counts from 1"`,

	"lockd bench": `
lockd bench
lockd bench --workload pair --clients 64 --duration 30s`,
	"lockd cluster": `
lockd cluster
lockd cluster drain n3 --dry-run
lockd cluster backup lockd.zip`,
	"lockd cluster status": "lockd cluster status\nlockd cluster status --output json",
	"lockd cluster add":    "lockd cluster add n4",
	"lockd cluster remove": "lockd cluster remove n3 --dry-run\nlockd cluster remove n3",
	"lockd cluster drain":  "lockd cluster drain n3\nlockd cluster drain n3 --undo",
	"lockd cluster weight": `
# Give n4 twice the share of a node with weight 1.
lockd cluster weight n4 2`,
	"lockd cluster replicas": "lockd cluster replicas 5",
	"lockd cluster groups":   "lockd cluster groups",
	"lockd cluster groups add": `
# Add two groups, without waiting for the namespaces to move.
lockd cluster groups add 2 --wait=false`,
	"lockd cluster groups remove": "lockd cluster groups remove 4",
	"lockd cluster groups reset": `
# Power off n2 and n3 permanently first.
lockd cluster groups reset 2 --lost n2,n3 --accept-data-loss`,
	"lockd cluster leader":  "lockd cluster leader 2 n1",
	"lockd cluster moves":   "lockd cluster moves",
	"lockd cluster backup":  "lockd cluster backup lockd.zip",
	"lockd cluster changes": "lockd cluster changes\nlockd cluster changes c12",
	"lockd cluster wait":    "lockd cluster wait c12",
	"lockd cluster cancel":  "lockd cluster cancel c12",

	"lockd access": `
lockd access
lockd access token ci lock:jobs`,
	"lockd access list": "lockd access list",
	"lockd access token": `
# Save all that a client needs in the directory nightly, for LOCKD_CLIENT_DIR.
lockd access token nightly lock:jobs/nightly --save nightly
# Print only the access token.
lockd access token ci 'lock:jobs/deploy-*' read:jobs
# Let a person read everything for 30 days.
lockd access token alice read --ttl 30d`,
	"lockd access revoke": `
# Revoke an invitation, by its id from lockd access list.
lockd access revoke inv-4k2m9q0c
# Revoke an access token. ID is from the column TOKEN of lockd access list.
lockd access revoke "$ID"`,
	"lockd access rotate": `
# ID is from the column TOKEN of lockd access list. The old access token works for another day.
lockd access rotate "$ID" --grace 24h
# Replace the access token in a client's directory.
lockd access rotate "$ID" --save nightly`,
	"lockd access rotate-lease-key": "lockd access rotate-lease-key --grace 2h",
	"lockd access rotate-authority": "lockd access rotate-authority",
	"lockd access issuer":           "lockd access issuer",
	"lockd access issuer add": `
lockd access issuer add github --url https://token.actions.githubusercontent.com --audience lockd
lockd access allow 'github:repo:acme/shop:*' lock:deploy`,
	"lockd access issuer list":   "lockd access issuer list",
	"lockd access issuer remove": "lockd access issuer remove github",
	"lockd access allow": `
lockd access allow 'spiffe://prod/ns/ci/*' lock:jobs
# End anonymous access: without a rule, this removes all rules of "anyone".
lockd access allow anyone`,
	"lockd access export": "lockd access export > access.yaml",
	"lockd access whoami": "lockd access whoami",
	"lockd access can": `
lockd access can ci lock jobs/deploy-web
# A single word is a namespace, so give the lock "production" its full name.
lockd access can deploy lock default/production`,
	"lockd access invite": `
lockd access invite n2
# One invitation for three nodes.
lockd access invite 'lockd-*' --uses 3`,
	"lockd access ca":      "lockd access ca > ca.pem",
	"lockd access enable":  "lockd access enable --data-dir data/n1",
	"lockd access recover": "lockd access recover --data-dir data/n1",

	"lockd serve": `
# A single node on 127.0.0.1:8080.
lockd serve
# The first node of a secured cluster. lockd access invite prints the command for the others.
lockd serve --secure --name n1 --listen :8080 --peer-listen 10.0.0.1:7080
lockd serve --config lockd.yaml`,
	"lockd health": `
# Check the node of the Debian package, if you may read /etc/lockd/lockd.yaml.
# Otherwise this checks a node with the default settings.
lockd health
lockd health --config lockd.yaml`,
	"lockd restore": `
# Stop the old cluster first.
lockd restore --from lockd.zip --name new1 --data-dir data/new1
# A node that waits for a cluster takes the backup while it runs.
lockd restore --config lockd.yaml lockd.zip
# If most nodes are lost for good, restore from the data directory of a surviving node.
lockd restore --from-data-dir data/n1 --name new1 --data-dir data/new1`,

	"lockd init": `
# Create a cluster. The output has the command for the other machines.
lockd init
# On a machine with several private addresses, or only a public one, choose the address for the other nodes.
lockd init --address 10.0.0.1`,
	"lockd join": `
# At a terminal, paste the invitation when the command asks for it.
lockd join 10.0.0.1:7080
# In a script, pass it through a pipe.
printf '%s\n' "$INVITATION" | lockd join 10.0.0.1:7080
# If several machines have the same host name, give each node its own name.
lockd join 10.0.0.1:7080 --name n2`,

	"lockd version":               "lockd version",
	"lockd man":                   "lockd man .",
	"lockd help":                  "lockd help run\nlockd help cluster drain",
	"lockd completion":            "lockd completion bash > lockd.bash",
	"lockd completion bash":       `eval "$(lockd completion bash)"`,
	"lockd completion zsh":        "lockd completion zsh > _lockd",
	"lockd completion fish":       "lockd completion fish > lockd.fish",
	"lockd completion powershell": "lockd completion powershell > lockd.ps1",
}
