# Alerts for one cluster, whose nodes Prometheus scrapes as the job "lockd".
#
# severity is "page" if clients notice the trouble now, and "ticket" if there are days left to remove it. No alert
# fires when the nodes are restarted one after the other.
#
# Prometheus itself serves the runbook, so that the links work while lockd is down: start it with --web.user-assets set
# to a copy of the directory docs. To link to another place, replace "{{ $externalURL }}/user" in this file.
groups:
  - name: lockd
    rules:
      - alert: LockdNoLeader
        # A group of which all replicas are down has no time series. Then the number of groups tells.
        expr: |
          max by (group) (lockd_group_has_leader) == 0
          or max(lockd_groups) - count(count by (group) (lockd_group_has_leader)) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ with $labels.group }}Group {{ . }}{{ else }}A group{{ end }} of lockd has no leader"
          description: "{{ with $labels.group }}No node knows a leader of group {{ . }}{{ else }}All replicas of {{ $value }} groups are down{{ end }}: all requests that need it fail."
          runbook_url: "{{ $externalURL }}/user/runbook.html#lockdnoleader"

      - alert: LockdNoMajority
        expr: sum(up{job="lockd"}) <= count(up{job="lockd"}) / 2
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Half or more of the lockd nodes are down"
          description: "The cluster needs a majority of its nodes. Nodes that respond: {{ $value }}."
          runbook_url: "{{ $externalURL }}/user/runbook.html#lockdnomajority"

      - alert: LockdAcquiresFail
        expr: |
          sum(rate(lockd_acquires_total{outcome=~"unavailable|unknown"}[3m])) / sum(rate(lockd_acquires_total[3m])) > 0.05
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "lockd acquires are failing"
          description: "{{ $value | humanizePercentage }} of all acquires fail with unavailable or outcome_unknown."
          runbook_url: "{{ $externalURL }}/user/runbook.html#lockdacquiresfail"

      - alert: LockdNodeDown
        expr: up{job="lockd"} == 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "lockd node {{ $labels.instance }} is down"
          description: "{{ $labels.instance }} does not respond. The cluster tolerates fewer failures."
          runbook_url: "{{ $externalURL }}/user/runbook.html#lockdnodedown"

      # A target that has left service discovery has no "up" at all. The other nodes report it as a peer until it is
      # removed from the cluster. The last line leaves failing targets to LockdNodeDown.
      - alert: LockdNodeMissing
        expr: |
          group by (peer) (lockd_peer_connected)
            unless on (peer) label_replace(lockd_node_info, "peer", "$1", "node", "(.*)")
          and on ()
            count(group by (peer) (lockd_peer_connected or label_replace(lockd_node_info, "peer", "$1", "node", "(.*)")))
            > count(up{job="lockd"})
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "lockd node {{ $labels.peer }} is missing from Prometheus's targets"
          description: "{{ $labels.peer }} is a member of the cluster, but nothing scrapes it. It may be gone."
          runbook_url: "{{ $externalURL }}/user/runbook.html#lockdnodemissing"

      - alert: LockdAllNodesMissing
        expr: absent(up{job="lockd"})
        for: 3m
        labels: {severity: page}
        annotations:
          summary: "Prometheus has no lockd node to scrape"
          description: "The job {{ $labels.job }} has no targets. The cluster may be gone, and no other alert can tell."
          runbook_url: "{{ $externalURL }}/user/runbook.html#lockdallnodesmissing"

      - alert: LockdElections
        expr: delta(max by (group) (lockd_group_term)[15m:1m]) > 10
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "Group {{ $labels.group }} of lockd keeps changing its leader"
          description: "There were {{ $value | humanize }} elections in group {{ $labels.group }} within 15 minutes. Each one briefly stalls the group."
          runbook_url: "{{ $externalURL }}/user/runbook.html#lockdelections"

      # Only for peers that Prometheus can reach: LockdNodeDown tells of the others.
      - alert: LockdPeerUnreachable
        expr: lockd_peer_connected == 0 and on (peer) label_replace(lockd_node_info, "peer", "$1", "node", "(.*)")
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "lockd node {{ $labels.instance }} cannot reach {{ $labels.peer }}"
          description: "Both nodes are up, but {{ $labels.instance }} has no connection to {{ $labels.peer }}."
          runbook_url: "{{ $externalURL }}/user/runbook.html#lockdpeerunreachable"

      # LockdSlowDisk sees only writes that have returned.
      - alert: LockdDiskStalled
        expr: lockd_disk_stall_seconds >= 10
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "The disk of lockd node {{ $labels.instance }} has stalled"
          description: "{{ $labels.instance }} has waited {{ $value | humanizeDuration }} for its disk."
          runbook_url: "{{ $externalURL }}/user/runbook.html#lockddiskstalled"

      - alert: LockdSlowDisk
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(lockd_fsync_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "The disk of lockd node {{ $labels.instance }} is slow"
          description: "One in a hundred writes of {{ $labels.instance }} takes {{ $value | humanizeDuration }} or longer, and changes of locks wait for it."
          runbook_url: "{{ $externalURL }}/user/runbook.html#lockdslowdisk"

      # The label namespace is empty except for --metrics-namespaces.
      - alert: LockdHoldersDie
        expr: |
          sum by (namespace) (rate(lockd_releases_total{reason="expired"}[10m])) / sum by (namespace) (rate(lockd_releases_total[10m])) > 0.1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "lockd clients let their locks expire{{ with $labels.namespace }} in the namespace {{ . }}{{ end }}"
          description: "{{ $value | humanizePercentage }} of the locks are not released by their holders, but expire. Others wait for these locks until then."
          runbook_url: "{{ $externalURL }}/user/runbook.html#lockdholdersdie"

      - alert: LockdMultilockStuck
        expr: max by (group) (lockd_oldest_intent_seconds) > 120
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "A multi-lock blocks locks in group {{ $labels.group }} of lockd"
          description: "Locks in group {{ $labels.group }} have been reserved for {{ $value | humanizeDuration }}, and nobody can take them."
          runbook_url: "{{ $externalURL }}/user/runbook.html#lockdmultilockstuck"

      # Remove this rule if programs wait on purpose until another one dies.
      - alert: LockdLongWait
        expr: max by (group) (lockd_oldest_wait_seconds) > 300
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "A client has waited long for a lock in group {{ $labels.group }} of lockd"
          description: "The oldest request in group {{ $labels.group }} has waited for {{ $value | humanizeDuration }}."
          runbook_url: "{{ $externalURL }}/user/runbook.html#lockdlongwait"

      - alert: LockdDeadlock
        expr: max(lockd_deadlocks) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "lockd clients are deadlocked"
          description: "There are {{ $value }} cycles of leases that wait for each other's locks. None can continue, unless one lease serves several jobs."
          runbook_url: "{{ $externalURL }}/user/runbook.html#lockddeadlock"

      # The node that has served the last backup may be down or gone, so its earlier values count too.
      - alert: LockdNoBackup
        expr: max(max_over_time(lockd_last_backup_timestamp_seconds[2d])) < time() - 2 * 86400
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "lockd has no recent backup"
          description: "{{ if $value }}The last complete backup was made at {{ $value | humanizeTimestamp }}.{{ else }}There has never been a complete backup.{{ end }}"
          runbook_url: "{{ $externalURL }}/user/runbook.html#lockdnobackup"

      - alert: LockdCertificateExpires
        expr: lockd_tls_certificate_expires_seconds - time() < 14 * 86400
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "A certificate of lockd node {{ $labels.instance }} expires soon"
          description: "The certificate of {{ $labels.instance }} for {{ $labels.use }} is valid for {{ $value | humanizeDuration }}."
          runbook_url: "{{ $externalURL }}/user/runbook.html#lockdcertificateexpires"

      - alert: LockdTokenExpires
        expr: min(lockd_access_token_expires_seconds) - time() < 14 * 86400
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "A lockd access token expires soon"
          description: "A caller's last token expires in {{ $value | humanizeDuration }}. lockd access list shows which."
          runbook_url: "{{ $externalURL }}/user/runbook.html#lockdtokenexpires"

      - alert: LockdDiskFull
        expr: lockd_store_free_bytes < 2 * 1024 * 1024 * 1024
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The disk of lockd node {{ $labels.instance }} is almost full"
          description: "{{ $value | humanize1024 }}B are left on {{ $labels.instance }}. The node exits when the disk is full."
          runbook_url: "{{ $externalURL }}/user/runbook.html#lockddiskfull"

      # A node at its limit has room for a moment whenever locks are released, which must not reset the alert.
      - alert: LockdMemoryBudgetFull
        expr: max_over_time(lockd_node_budget_full[2m]) == 1
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "The memory budget of lockd node {{ $labels.instance }} is used up"
          description: "{{ $labels.instance }} has reached --max-node-bytes. Its larger groups refuse new locks and leases."
          runbook_url: "{{ $externalURL }}/user/runbook.html#lockdmemorybudgetfull"
