# "make docs" generates this file from deploy/helm/lockd.
#
# Apply this once for each Prometheus, however many lockd clusters that scrapes: a second copy would record the same
# time series. docs/kubernetes.md names the label that Prometheus may select it by.
#
# An AlertmanagerConfig gets only the alerts of its own namespace. So alerts take that label from their job, which
# the PodMonitor names NAMESPACE/lockd. LockdHoldersDie and the alerts of single jobs keep lockd's namespace.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: lockd
  labels:
    app.kubernetes.io/name: lockd
spec:
  # "make docs" generates these rules from deploy/lockd.rules.yml.
  #
  # Alerts for the nodes that Prometheus scrapes as the job "lockd" or "PREFIX/lockd". If there are several clusters, give
  # each its own prefix, or its targets the label cluster. Every rule keeps job and cluster apart.
  #
  # severity is "page" if clients notice the trouble now, and "ticket" if there are days left to remove it. No alert
  # fires when the nodes are restarted one after the other.
  #
  # Trouble that gets worse often takes its own metric away: a node exits when its disk is full, and a group without a
  # leader reports no waits. An alert must not clear then. Each condition is therefore a recording rule of the form
  # "condition or (its own last result, while nobody can report otherwise)", and the alert below it only adds a delay and
  # a text. Change thresholds in the recording rule. The rules depend on their order, so keep them in one group.
  #
  # Prometheus itself serves the runbook, so that the links work while lockd is down: start it with --web.user-assets set
  # to a copy of the directory docs. To link to another place, replace "{{ $externalURL }}/user" in this file.
  groups:
    - name: lockd
      rules:
        # The number of targets of each cluster. A cluster that has lost them all has 0 for a day, and is then forgotten
        # with all its alerts. Targets that have only been given the label cluster or a prefix are not lost. The nodes of
        # other jobs count while they respond.
        - record: cluster:up:targets
          expr: |
            count by (job, cluster) (up{job=~"(.+/)?lockd"})
            or 0 * group by (job, cluster) (last_over_time(up{job=~"(.+/)?lockd"}[1d]))
              unless on (job, cluster) (last_over_time(up{job=~"(.+/)?lockd", cluster=""}[1d])
                and on (job, instance) last_over_time(up{job=~"(.+/)?lockd", cluster!=""}[1d]))
              unless on (job, cluster) (last_over_time(up{job="lockd"}[1d])
                and on (namespace, instance) last_over_time(up{job=~".+/lockd"}[1d]))
            or 0 * label_replace(absent_over_time(up{job=~"(.+/)?lockd"}[1d]), "job", "lockd", "", "")
            or count by (job, cluster) (lockd_node_info)

        # The number of members, as the nodes have last reported it.
        - record: cluster:lockd_node_info:members
          expr: |
            count by (job, cluster) (group by (job, cluster, peer) (
              lockd_peer_connected or label_replace(lockd_node_info, "peer", "$1", "node", "(.*)")))
            or cluster:lockd_node_info:members and cluster:up:targets

        # Nodes that report nothing: failing targets, and former targets while there are more members than targets.
        - record: instance:up:silent
          expr: |
            up{job=~"(.+/)?lockd"} == 0
            or (last_over_time(up{job=~"(.+/)?lockd"}[5m]) or instance:up:silent)
              unless on (job, cluster, instance) up{job=~"(.+/)?lockd"}
              and on (job, cluster) cluster:lockd_node_info:members > cluster:up:targets

        # Groups for which no leader reports. The last lines forget a group or a cluster that was removed.
        - record: group:lockd_group_leading:silent
          expr: |
            (group by (job, cluster, group) (last_over_time(lockd_group_leading[5m])) or group:lockd_group_leading:silent)
            unless on (job, cluster, group) lockd_group_leading == 1
            unless on (job, cluster) count by (job, cluster) (group by (job, cluster, group) (lockd_group_leading == 1))
              >= max by (job, cluster) (lockd_groups)
            and on (job, cluster) cluster:up:targets

        # A group of which all replicas are down has no time series. It shows only in the number of groups.
        - record: group:lockd_group_has_leader:none
          expr: |
            max by (job, cluster, group) (lockd_group_has_leader) == 0
            or max by (job, cluster) (lockd_groups)
              - count by (job, cluster) (group by (job, cluster, group) (lockd_group_has_leader)) > 0
            or group:lockd_group_has_leader:none and group:lockd_group_leading:silent
              unless on (job, cluster, group) lockd_group_has_leader
            or group:lockd_group_has_leader:none{group=""} and cluster:up:targets
              unless on (job, cluster) lockd_group_has_leader
        - alert: LockdNoLeader
          expr: group:lockd_group_has_leader:none
          for: 1m
          labels:
            severity: page
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}{{ with $labels.group }}Group {{ . }}{{ else }}A group{{ end }} of lockd has no leader"
            description: "{{ with $labels.group }}No node knows a leader of group {{ . }}{{ else }}All replicas of {{ $value }} groups are down{{ end }}: all requests that need it fail."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockdnoleader"

        - record: cluster:up:minority
          expr: |
            sum by (job, cluster) (up{job=~"(.+/)?lockd"}) <= cluster:up:targets / 2
            or (sum by (job, cluster) (up{job=~"(.+/)?lockd"}) or cluster:up:targets)
              <= cluster:lockd_node_info:members / 2
              and cluster:up:minority
        - alert: LockdNoMajority
          expr: cluster:up:minority
          for: 1m
          labels:
            severity: page
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}Half or more of the lockd nodes are down or cannot be scraped"
            description: "Nodes that Prometheus can scrape: {{ $value }}. Either the others are down, and no lock works, or the scrapes are refused, as with an expired or revoked access token."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockdnomajority"

        # Exists while requests may fail without being counted.
        - record: cluster:up:outage
          expr: |
            group by (job, cluster) (group:lockd_group_has_leader:none or cluster:up:minority or cluster:up:targets == 0)

        # The next two rules leave out what is a caller's own fault, so that no stranger can raise or hide a page.
        #
        # A restart fails a few acquires, so failures must be common, or be all that a quiet cluster has done. A full
        # table is different: it refuses the same callers every time, however many others are served. One refusal is
        # enough while a table stays full.
        - record: cluster:lockd_acquire_results_total:failing
          expr: |
            sum by (job, cluster) (
                increase(lockd_acquire_results_total{result=~"full|overloaded|unavailable|unknown"}[3m]))
              > 0.05 * sum by (job, cluster) (
                increase(lockd_acquire_results_total{result!~"cancelled|rejected|denied|throttled"}[3m]))
            or sum by (job, cluster) (
                increase(lockd_acquire_results_total{result=~"full|overloaded|unavailable|unknown"}[15m])) > 0
              unless sum by (job, cluster) (increase(lockd_acquire_results_total{result=~"granted|held"}[15m])) > 0
            or sum by (job, cluster) (increase(lockd_acquire_results_total{result="full"}[3m])) > 0
            or sum by (job, cluster) (increase(lockd_acquire_results_total{result="full"}[1h])) > 0
              and max by (job, cluster) (lockd_table_usage_ratio) > 0.95
            or cluster:lockd_acquire_results_total:failing and cluster:up:outage
        - alert: LockdAcquiresFail
          expr: cluster:lockd_acquire_results_total:failing
          for: 5m
          labels:
            severity: page
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}lockd acquires are failing"
            description: "About {{ $value | printf \"%.0f\" }} recent acquires have failed, because lockd was full, overloaded or unavailable."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockdacquiresfail"

        # Holders that have lost their locks stop renewing, so the rule looks further back if locks have expired.
        - record: cluster:lockd_renewal_results_total:failing
          expr: |
            sum by (job, cluster) (rate(lockd_renewal_results_total{result=~"full|overloaded|unavailable|unknown"}[3m]))
              / sum by (job, cluster) (
                rate(lockd_renewal_results_total{result!~"not_found|rejected|denied|throttled"}[3m]))
              > 0.05
            or sum by (job, cluster) (
                rate(lockd_renewal_results_total{result=~"full|overloaded|unavailable|unknown"}[10m]))
              / sum by (job, cluster) (
                rate(lockd_renewal_results_total{result!~"not_found|rejected|denied|throttled"}[10m]))
              > 0.05
              and sum by (job, cluster) (rate(lockd_releases_total{reason="expired"}[10m])) > 0
            or cluster:lockd_renewal_results_total:failing and cluster:up:outage
        - alert: LockdRenewalsFail
          expr: cluster:lockd_renewal_results_total:failing
          for: 5m
          labels:
            severity: page
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}lockd renewals are failing"
            description: "{{ $value | humanizePercentage }} of all renewals fail. Holders that cannot renew stop their jobs."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockdrenewalsfail"

        # The counters cannot tell a stranger from a fleet whose token has expired, so this is a ticket. The third
        # condition finds a fleet that is denied beside a much busier one.
        - record: result:lockd_acquire_results_total:refused
          expr: |
            sum by (job, cluster, result) (increase(lockd_acquire_results_total{result=~"rejected|denied|throttled"}[5m]))
              > on (job, cluster) group_left () 0.05 * sum by (job, cluster) (increase(lockd_acquire_results_total[5m]))
            or sum by (job, cluster, result) (
                increase(lockd_renewal_results_total{result=~"rejected|denied|throttled"}[5m]))
              > on (job, cluster) group_left () 0.05 * sum by (job, cluster) (increase(lockd_renewal_results_total[5m]))
            or sum by (job, cluster, result) (increase(lockd_acquire_results_total{result="denied"}[5m]))
              + sum by (job, cluster, result) (increase(lockd_renewal_results_total{result="denied"}[5m])) > 20
            or result:lockd_acquire_results_total:refused and on (job, cluster) cluster:up:outage
        - alert: LockdCallersRefused
          expr: result:lockd_acquire_results_total:refused
          for: 3m
          labels:
            severity: ticket
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}lockd refuses its callers' requests"
            description: "About {{ $value | printf \"%.0f\" }} acquires or renewals were {{ $labels.result }} within 5 minutes."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockdcallersrefused"

        - record: instance:up:down
          expr: |
            up{job=~"(.+/)?lockd"} == 0
            or instance:up:down and on (job, cluster, instance) instance:up:silent
        - alert: LockdNodeDown
          expr: instance:up:down
          for: 5m
          labels:
            severity: ticket
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}lockd node {{ $labels.instance }} is down or cannot be scraped"
            description: "Either {{ $labels.instance }} is down, and the cluster tolerates fewer failures, or the scrapes are refused, as with an expired or revoked access token."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockdnodedown"

        # A target that has left service discovery has no "up" at all. The other nodes report it as a peer until it is
        # removed from the cluster. The comparison leaves failing targets to LockdNodeDown.
        - record: peer:lockd_node_info:missing
          expr: |
            group by (job, cluster, peer) (lockd_peer_connected)
              unless on (job, cluster, peer) label_replace(lockd_node_info, "peer", "$1", "node", "(.*)")
              and on (job, cluster) cluster:lockd_node_info:members
                > count by (job, cluster) (up{job=~"(.+/)?lockd"})
            or peer:lockd_node_info:missing and on (job, cluster) cluster:up:targets
              unless on (job, cluster) lockd_node_info
        - alert: LockdNodeMissing
          expr: peer:lockd_node_info:missing
          for: 5m
          labels:
            severity: ticket
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}lockd node {{ $labels.peer }} is missing from Prometheus's targets"
            description: "{{ $labels.peer }} is a member of the cluster, but nothing scrapes it. It may be gone."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockdnodemissing"

        - alert: LockdAllNodesMissing
          expr: cluster:up:targets == 0
          for: 3m
          labels:
            severity: page
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}Prometheus has no lockd node to scrape"
            description: "The job {{ $labels.job }} has no targets{{ with $labels.cluster }} in {{ . }}{{ end }}. The cluster may be gone, and no other alert can tell."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockdallnodesmissing"

        # Each node reports every zone, but only for the groups that it leads. With fewer than three zones, no placement
        # can help. Every restart of a node makes the other zones critical for a moment, so only an alert that already
        # fires is kept: while a leader is missing, and for 5 minutes in which a new one may not have been scraped.
        - record: zone:lockd_zone_critical:avoidable
          expr: |
            (max by (job, cluster, zone) (lockd_zone_critical) == 1
              or zone:lockd_zone_critical:avoidable
                and on (job, cluster, zone) ALERTS{alertname="LockdZoneAtRisk", alertstate="firing"}
                and (max by (job, cluster, zone) (max_over_time(lockd_zone_critical[5m])) == 1
                  or zone:lockd_zone_critical:avoidable and on (job, cluster) group:lockd_group_leading:silent))
            unless on (job, cluster) count by (job, cluster) (group by (job, cluster, zone) (lockd_zone_critical)) < 3
        # The delay leaves time for the repair after --replace-after.
        - alert: LockdZoneAtRisk
          expr: zone:lockd_zone_critical:avoidable
          for: 30m
          labels:
            severity: ticket
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}lockd would not survive the loss of zone {{ $labels.zone }}"
            description: "Without the nodes in {{ $labels.zone }}, a group has no majority, and requests for its locks fail."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockdzoneatrisk"

        # Only a leader reports its voters.
        - record: group:lockd_group_voters:single
          expr: |
            max by (job, cluster, group) (lockd_group_voters == 1 and lockd_group_possible_voters >= 3)
            or group:lockd_group_voters:single and group:lockd_group_leading:silent
        - alert: LockdSingleVoter
          expr: group:lockd_group_voters:single
          for: 5m
          labels:
            severity: ticket
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}Group {{ $labels.group }} of lockd has only one voter"
            description: "The locks of group {{ $labels.group }} depend on one disk, although the cluster allows three."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockdsinglevoter"

        - record: group:lockd_group_term:unstable
          expr: |
            delta(max by (job, cluster, group) (lockd_group_term)[15m:1m]) > 10
            or group:lockd_group_term:unstable and group:lockd_group_leading:silent
        - alert: LockdElections
          expr: group:lockd_group_term:unstable
          for: 5m
          labels:
            severity: ticket
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}Group {{ $labels.group }} of lockd keeps changing its leader"
            description: "There were {{ $value | humanize }} elections in group {{ $labels.group }} within 15 minutes. Each one briefly stalls the group."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockdelections"

        # Only for peers that Prometheus can reach: LockdNodeDown reports the others. Every crash looks like this until
        # the next scrape of the crashed node, so only an alert that already fires is kept.
        - record: instance_peer:lockd_peer_connected:broken
          expr: |
            lockd_peer_connected == 0
              and on (job, cluster, peer) label_replace(lockd_node_info, "peer", "$1", "node", "(.*)")
            or instance_peer:lockd_peer_connected:broken
              and on (job, cluster, instance, peer) ALERTS{alertname="LockdPeerUnreachable", alertstate="firing"}
              and (lockd_peer_connected == 0
                or instance_peer:lockd_peer_connected:broken and on (job, cluster, instance) instance:up:silent)
        - alert: LockdPeerUnreachable
          expr: instance_peer:lockd_peer_connected:broken
          for: 5m
          labels:
            severity: ticket
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}lockd node {{ $labels.instance }} cannot reach {{ $labels.peer }}"
            description: "{{ $labels.instance }} lost its connection to {{ $labels.peer }} while both nodes were up."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockdpeerunreachable"

        - record: instance:lockd_disk_stall_seconds:long
          expr: |
            lockd_disk_stall_seconds >= 10
            or instance:lockd_disk_stall_seconds:long and on (job, cluster, instance) instance:up:silent
        - alert: LockdDiskStalled
          expr: instance:lockd_disk_stall_seconds:long
          for: 1m
          labels:
            severity: ticket
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}The disk of lockd node {{ $labels.instance }} has stalled"
            description: "{{ $labels.instance }} has waited {{ $value | humanizeDuration }} for its disk."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockddiskstalled"

        - record: instance:lockd_data_lost:lost
          expr: |
            lockd_data_lost == 1
            or instance:lockd_data_lost:lost and on (job, cluster, instance) instance:up:silent
        # A page, although clients notice nothing yet: a busy node exits within minutes, and a backup must come first.
        - alert: LockdDataLost
          expr: instance:lockd_data_lost:lost
          for: 1m
          labels:
            severity: page
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}lockd node {{ $labels.instance }} has lost its data directory"
            description: "{{ $labels.instance }} still runs, but its files are gone. Take a backup, and do not restart it."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockddatalost"

        # A node reports no offset while it knows no majority whose clocks agree.
        - record: instance:lockd_clock_offset_seconds:wrong
          expr: |
            abs(lockd_clock_offset_seconds) >= 60
            or instance:lockd_clock_offset_seconds:wrong
              and on (job, cluster, instance) (instance:up:silent or lockd_node_info)
              unless on (job, cluster, instance) lockd_clock_offset_seconds
        - alert: LockdClockWrong
          expr: instance:lockd_clock_offset_seconds:wrong
          for: 5m
          labels:
            severity: ticket
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}The clock of lockd node {{ $labels.instance }} is wrong"
            description: "{{ $labels.instance }} is {{ $value | humanizeDuration }} from the majority of the nodes."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockdclockwrong"

        # The median write of the last hour, on nodes that write rarely.
        - record: instance:lockd_fsync_duration_seconds:quiet_median1h
          expr: |
            histogram_quantile(0.5, sum by (job, cluster, instance, le) (rate(lockd_fsync_duration_seconds_bucket[1h])))
            and on (job, cluster, instance) increase(lockd_fsync_duration_seconds_bucket{le="+Inf"}[1h]) < 1000

        # The histogram has only writes that have returned. LockdDiskStalled reports the others. Rare writes leave the
        # short range before the alert fires, so the second condition looks for two slow hours in a row.
        - record: instance:lockd_fsync_duration_seconds:slow
          expr: |
            histogram_quantile(0.99, sum by (job, cluster, instance, le) (rate(lockd_fsync_duration_seconds_bucket[5m])))
              > 0.1
            or instance:lockd_fsync_duration_seconds:quiet_median1h > 0.1
              and instance:lockd_fsync_duration_seconds:quiet_median1h offset 1h > 0.1
            or instance:lockd_fsync_duration_seconds:slow
              and on (job, cluster, instance) (instance:up:silent or lockd_disk_stall_seconds >= 1)
        - alert: LockdSlowDisk
          expr: instance:lockd_fsync_duration_seconds:slow
          for: 10m
          labels:
            severity: ticket
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}The disk of lockd node {{ $labels.instance }} is slow"
            description: "One in a hundred writes of {{ $labels.instance }} takes {{ $value | humanizeDuration }} or longer, and changes of locks wait for it."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockdslowdisk"

        # Exists for 15 minutes after an expiry. The label namespace is empty except for --metrics-namespaces.
        - record: namespace:lockd_releases_total:expired
          expr: sum by (job, cluster, namespace) (increase(lockd_releases_total{reason="expired"}[15m])) > 0

        # One crash leaves the first range before the alert fires, however many locks it costs. So does each run of a rare
        # job, for which the other conditions wait until its third crash: more than 6 steps of 5 minutes. They find 10%
        # of the locks of three quiet hours, and all locks of three days.
        - record: namespace:lockd_releases_total:expiring
          expr: |
            sum by (job, cluster, namespace) (rate(lockd_releases_total{reason="expired"}[10m]))
              / sum by (job, cluster, namespace) (rate(lockd_releases_total[10m])) > 0.1
            or sum by (job, cluster, namespace) (rate(lockd_releases_total{reason="expired"}[3h]))
              / sum by (job, cluster, namespace) (rate(lockd_releases_total[3h])) > 0.1
              and count_over_time(namespace:lockd_releases_total:expired[180m:5m]) > 6
              unless sum by (job, cluster, namespace) (increase(lockd_releases_total{reason="released"}[3h])) > 1000
            or group by (job, cluster, namespace) (count_over_time(namespace:lockd_releases_total:expired[3d:5m]) > 6)
              unless sum by (job, cluster, namespace) (increase(lockd_releases_total{reason="released"}[3d])) > 0
              and on (job, cluster) cluster:up:targets
            or namespace:lockd_releases_total:expiring and on (job, cluster) cluster:up:outage
        - alert: LockdHoldersDie
          expr: namespace:lockd_releases_total:expiring
          for: 15m
          labels: {severity: ticket}
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}lockd clients let their locks expire{{ with $labels.namespace }} in the namespace {{ . }}{{ end }}"
            description: "{{ $value | humanizePercentage }} of the locks are not released by their holders, but expire. Others wait for these locks until then."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockdholdersdie"

        # The holds that have ended within 10 minutes. After a power cut, locks can expire before the first scrape of
        # their node, which shows as no increase. So a node that has started within that time counts with its total.
        - record: reason:lockd_releases_total:increase10m
          expr: |
            sum by (job, cluster, reason) (
              lockd_releases_total and on (job, cluster, instance) process_start_time_seconds > time() - 600
              or increase(lockd_releases_total[10m]))

        # The one event that LockdHoldersDie ignores, if it has cost several locks and most of those that have ended.
        - record: cluster:lockd_releases_total:expired_together
          expr: |
            sum by (job, cluster) (reason:lockd_releases_total:increase10m{reason="expired"}) >= 3
              > sum by (job, cluster) (reason:lockd_releases_total:increase10m) / 2
            or cluster:lockd_releases_total:expired_together and cluster:up:outage
        - alert: LockdLocksExpiredTogether
          expr: cluster:lockd_releases_total:expired_together
          for: 2m
          labels:
            severity: ticket
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}Several locks of lockd have expired together"
            description: "About {{ $value | printf \"%.0f\" }} locks have expired within 10 minutes. Their holders' work may be unfinished."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockdlocksexpiredtogether"

        - record: group:lockd_oldest_intent_seconds:long
          expr: |
            max by (job, cluster, group) (lockd_oldest_intent_seconds) > 120
            or group:lockd_oldest_intent_seconds:long and group:lockd_group_leading:silent
        - alert: LockdMultilockStuck
          expr: group:lockd_oldest_intent_seconds:long
          for: 1m
          labels:
            severity: page
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}A multi-lock blocks locks in group {{ $labels.group }} of lockd"
            description: "Locks in group {{ $labels.group }} have been reserved for {{ $value | humanizeDuration }}, and nobody can take them."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockdmultilockstuck"

        # A node that lacks the first gauge cannot tell standbys from other waiters.
        - record: group:lockd_oldest_job_wait_seconds:long
          expr: |
            max by (job, cluster, group) (lockd_oldest_job_wait_seconds or lockd_oldest_wait_seconds) > 300
            or group:lockd_oldest_job_wait_seconds:long and group:lockd_group_leading:silent
        - alert: LockdLongWait
          expr: group:lockd_oldest_job_wait_seconds:long
          for: 1m
          labels:
            severity: ticket
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}A client has waited long for a lock in group {{ $labels.group }} of lockd"
            description: "The oldest request in group {{ $labels.group }} has waited for {{ $value | humanizeDuration }}."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockdlongwait"

        # Only the leader of group 0 searches for deadlocks, and it needs the other leaders. All other nodes report 0.
        - record: cluster:lockd_deadlocks:found
          expr: |
            max by (job, cluster) (lockd_deadlocks) > 0
            or cluster:lockd_deadlocks:found
              and on (job, cluster) (cluster:up:outage or group:lockd_group_leading:silent{group="0"})
        - alert: LockdDeadlock
          expr: cluster:lockd_deadlocks:found
          for: 1m
          labels:
            severity: ticket
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}lockd clients are deadlocked"
            description: "There are {{ $value }} cycles of leases that wait for each other's locks. None can continue, unless one lease serves several jobs."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockddeadlock"

        # The node that has served the last backup may be down or gone, so its earlier values count too.
        - record: cluster:lockd_last_backup_timestamp_seconds:old
          expr: |
            (max by (job, cluster) (max_over_time(lockd_last_backup_timestamp_seconds[2d])) < time() - 2 * 86400
              or cluster:lockd_last_backup_timestamp_seconds:old
                unless max by (job, cluster) (
                  max_over_time(lockd_last_backup_timestamp_seconds[2d])) >= time() - 2 * 86400)
            and cluster:up:targets
        - alert: LockdNoBackup
          expr: cluster:lockd_last_backup_timestamp_seconds:old
          for: 1h
          labels:
            severity: ticket
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}lockd has no recent backup"
            description: "{{ if $value }}The last complete backup was made at {{ $value | humanizeTimestamp }}.{{ else }}There has never been a complete backup.{{ end }}"
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockdnobackup"

        # Prometheus cannot scrape a node whose certificate has expired.
        - record: instance_use:lockd_tls_certificate_expires_seconds:soon
          expr: |
            lockd_tls_certificate_expires_seconds < time() + 14 * 86400
            or instance_use:lockd_tls_certificate_expires_seconds:soon
              and on (job, cluster, instance) instance:up:silent
        - alert: LockdCertificateExpires
          expr: instance_use:lockd_tls_certificate_expires_seconds:soon - time()
          for: 1h
          labels:
            severity: ticket
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}A certificate of lockd node {{ $labels.instance }} expires soon"
            description: "The certificate of {{ $labels.instance }} for {{ $labels.use }} {{ if gt $value 0.0 }}is valid for {{ $value | humanizeDuration }}{{ else }}has expired{{ end }}."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockdcertificateexpires"

        # The gauge omits a token as soon as it has expired, and nothing shows whether its caller gets a new one later. An
        # alert that fires until the expiry, give or take a minute between the clocks, therefore stays for another day.
        - record: cluster:lockd_access_token_expires_seconds:soon
          expr: |
            min by (job, cluster) (lockd_access_token_expires_seconds) < time() + 14 * 86400
            or cluster:lockd_access_token_expires_seconds:soon and cluster:up:targets
              unless on (job, cluster) lockd_access_token_expires_seconds
            or time() - 86400 < cluster:lockd_access_token_expires_seconds:soon < time() + 60 and cluster:up:targets
              and on (job, cluster) ALERTS{alertname="LockdTokenExpires", alertstate="firing"}
        - alert: LockdTokenExpires
          expr: cluster:lockd_access_token_expires_seconds:soon - time()
          for: 1h
          labels:
            severity: ticket
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}A lockd access token expires soon"
            description: "A caller's last token {{ if gt $value 0.0 }}expires in {{ $value | humanizeDuration }}{{ else }}has expired{{ end }}. lockd access list shows which."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockdtokenexpires"

        # A node with an invalid file does not start again.
        - record: instance:lockd_access_file_invalid:invalid
          expr: |
            lockd_access_file_invalid == 1
            or instance:lockd_access_file_invalid:invalid and on (job, cluster, instance) instance:up:silent
        - alert: LockdAccessFileInvalid
          expr: instance:lockd_access_file_invalid:invalid
          for: 5m
          labels:
            severity: ticket
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}lockd node {{ $labels.instance }} cannot use its access file"
            description: "{{ $labels.instance }} follows an earlier version of the file, and would not start again. Its log has the error."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockdaccessfileinvalid"

        # The delay outlasts the rolling restart that gives the nodes their first file.
        - record: cluster:lockd_access_file_digest:versions
          expr: |
            count by (job, cluster) (count_values by (job, cluster) ("digest", lockd_access_file_digest)) > 1
            or cluster:lockd_access_file_digest:versions and on (job, cluster) instance:up:silent
        - alert: LockdAccessFilesDiffer
          expr: cluster:lockd_access_file_digest:versions
          for: 30m
          labels:
            severity: ticket
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}The lockd nodes have different access files"
            description: "The nodes follow {{ $value }} versions of the access rules, so some admit callers whom others refuse."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockdaccessfilesdiffer"

        # The gauge is NaN while the disk fails or stalls, and every comparison with NaN is false.
        - record: instance:lockd_store_free_bytes:low
          expr: |
            lockd_store_free_bytes < 2 * 1024 * 1024 * 1024
            or instance:lockd_store_free_bytes:low
              and on (job, cluster, instance) (up{job=~"(.+/)?lockd"} or instance:up:silent)
              unless lockd_store_free_bytes >= 0
        - alert: LockdDiskFull
          expr: instance:lockd_store_free_bytes:low
          for: 5m
          labels:
            severity: ticket
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}The disk of lockd node {{ $labels.instance }} is almost full"
            description: "{{ $value | humanize1024 }}B are left on {{ $labels.instance }}. The node exits when the disk is full."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockddiskfull"

        # Each replica reports the tables of its group. A node's own tables have no group.
        - record: table:lockd_table_usage_ratio:high
          expr: |
            max by (job, cluster, table, group) (lockd_table_usage_ratio{group!=""}) >= 0.8
            or max by (job, cluster, table, instance) (lockd_table_usage_ratio{group=""}) >= 0.8
            or table:lockd_table_usage_ratio:high and on (job, cluster, group) group:lockd_group_leading:silent
            or table:lockd_table_usage_ratio:high and on (job, cluster, instance) instance:up:silent
        - alert: LockdTableNearlyFull
          expr: table:lockd_table_usage_ratio:high
          for: 5m
          labels:
            severity: ticket
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}{{ with $labels.group }}Group {{ . }}{{ else }}Node {{ $labels.instance }}{{ end }} of lockd is nearly full"
            description: "It uses {{ $value | humanizePercentage }} of its limit for {{ $labels.table }}. At the limit it refuses new work."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockdtablenearlyfull"

        # A node at its limit has room for a moment whenever locks are released, which must not reset the alert.
        - record: instance:lockd_node_budget_full:recent
          expr: |
            max_over_time(lockd_node_budget_full[2m]) == 1
            or instance:lockd_node_budget_full:recent and on (job, cluster, instance) instance:up:silent
        - alert: LockdMemoryBudgetFull
          expr: instance:lockd_node_budget_full:recent
          for: 5m
          labels:
            severity: page
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}The memory budget of lockd node {{ $labels.instance }} is used up"
            description: "{{ $labels.instance }} has reached --max-node-bytes. Its larger groups refuse new locks and leases."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockdmemorybudgetfull"

        # Monitored jobs: those that have run with the metadata overdue_after. A job's series vanish when it is retired,
        # but also during an election, a move or an outage. These rules therefore keep their last results, unless the
        # reporting leaders cover exactly the whole ring. Each checks that itself: a scrape can arrive between two rules.
        - record: lock:lockd_lock_overdue_after_seconds:monitored
          expr: |
            max by (job, cluster, namespace, lock) (lockd_lock_overdue_after_seconds)
            or lock:lockd_lock_overdue_after_seconds:monitored and on (job, cluster) cluster:up:targets
              unless on (job, cluster) sum by (job, cluster) (max by (job, cluster, group) (lockd_group_ring_ratio)) == 1
        - record: lock:lockd_lock_last_success_timestamp_seconds:monitored
          expr: |
            max by (job, cluster, namespace, lock) (
              lockd_lock_last_success_timestamp_seconds and lockd_lock_overdue_after_seconds)
            or lock:lockd_lock_last_success_timestamp_seconds:monitored and on (job, cluster) cluster:up:targets
              unless on (job, cluster) sum by (job, cluster) (max by (job, cluster, group) (lockd_group_ring_ratio)) == 1
        - record: lock:lockd_lock_last_run_succeeded:monitored
          expr: |
            min by (job, cluster, namespace, lock) (lockd_lock_last_run_succeeded and lockd_lock_overdue_after_seconds)
            or lock:lockd_lock_last_run_succeeded:monitored and on (job, cluster) cluster:up:targets
              unless on (job, cluster) sum by (job, cluster) (max by (job, cluster, group) (lockd_group_ring_ratio)) == 1
        - record: lock:lockd_lock_first_run_overdue:last
          expr: |
            max by (job, cluster, namespace, lock) (lockd_lock_first_run_overdue)
            or lock:lockd_lock_first_run_overdue:last and on (job, cluster) cluster:up:targets
              unless on (job, cluster) sum by (job, cluster) (max by (job, cluster, group) (lockd_group_ring_ratio)) == 1

        # Exists for an overdue job. The value is the time since the last success, or 0 if the job's limit is not a valid
        # time. A success more than an hour ahead is from a wrong clock, and would hide a job that has stopped. A job that
        # no leader reports may be succeeding, so it can stay overdue, but not become so.
        - record: lock:lockd_lock_last_success_timestamp_seconds:overdue
          expr: |
            (lock:lockd_lock_overdue_after_seconds:monitored == 0
              or time() - (lock:lockd_lock_last_success_timestamp_seconds:monitored == 0)
              or time() - lock:lockd_lock_last_success_timestamp_seconds:monitored < -3600
              or time() - lock:lockd_lock_last_success_timestamp_seconds:monitored
                > lock:lockd_lock_overdue_after_seconds:monitored)
            and (lock:lockd_lock_last_success_timestamp_seconds:overdue
              or max by (job, cluster, namespace, lock) (lockd_lock_last_success_timestamp_seconds)
                == lock:lockd_lock_last_success_timestamp_seconds:monitored)
        # The value is -1 for a first run.
        - alert: LockdJobOverdue
          expr: lock:lockd_lock_last_success_timestamp_seconds:overdue or -(lock:lockd_lock_first_run_overdue:last == 1)
          for: 1m
          labels:
            severity: ticket
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}The job {{ $labels.namespace }}/{{ $labels.lock }} is overdue"
            description: "{{ if not $value }}Its overdue_after is not a time such as 26h or 8d.{{ else if eq $value -1.0 }}Its first run has not ended within its overdue_after, or that is not a time.{{ else if lt $value 0.0 }}Its last success is dated in the future. Check the clocks of the nodes and of Prometheus.{{ else if gt $value 1e9 }}No success is recorded for it.{{ else }}Its last success was {{ $value | humanizeDuration }} ago.{{ end }}"
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockdjoboverdue"

        - alert: LockdJobRunFailed
          expr: lock:lockd_lock_last_run_succeeded:monitored == 0
          for: 1m
          labels:
            severity: ticket
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}The job {{ $labels.namespace }}/{{ $labels.lock }} has failed"
            description: "Its last run exited with an error or lost its lock. lockd history {{ $labels.namespace }}/{{ $labels.lock }} shows which."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockdjobrunfailed"

        - record: group:lockd_jobs_left_out:last
          expr: |
            max by (job, cluster, group) (lockd_jobs_left_out)
            or group:lockd_jobs_left_out:last and on (job, cluster) cluster:up:targets
              unless on (job, cluster) sum by (job, cluster) (max by (job, cluster, group) (lockd_group_ring_ratio)) == 1
        - record: group:lockd_jobs_evicted_total:last
          expr: |
            max by (job, cluster, group) (lockd_jobs_evicted_total)
            or group:lockd_jobs_evicted_total:last and on (job, cluster) cluster:up:targets
              unless on (job, cluster) sum by (job, cluster) (max by (job, cluster, group) (lockd_group_ring_ratio)) == 1
        # Nothing shows whether an evicted job has come back, so an eviction counts for a day. A group that Prometheus
        # did not know a day ago counts with its total, because it may have evicted jobs before its first scrape.
        - record: group:lockd_jobs_evicted_total:increase1d
          expr: |
            group:lockd_jobs_evicted_total:last - min_over_time(group:lockd_jobs_evicted_total:last[1d])
              and last_over_time(group:lockd_jobs_evicted_total:last[1d] offset 1d)
            or group:lockd_jobs_evicted_total:last
        - alert: LockdJobsUnmonitored
          expr: sum by (job, cluster) (group:lockd_jobs_left_out:last + group:lockd_jobs_evicted_total:increase1d) > 0
          for: 1m
          labels:
            severity: ticket
            namespace: '{{ or $labels.namespace (reReplaceAll "^(.+)/lockd$|.*" "$1" $labels.job) }}'
          annotations:
            summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}lockd has too many monitored jobs"
            description: "{{ $value }} jobs are left out of the metrics or were evicted from the history. No alert fires for them."
            runbook_url: "{{ $externalURL }}/user/runbook.html#lockdjobsunmonitored"
