# promtool test rules lockd.rules_test.yml
#
# Each alert has a series that lets it fire and one that does not, or is silent first and fires later.
# metrics/promtool_test.go checks that no alert clears when its trouble gets worse.
rule_files: [lockd.rules.yml]
evaluation_interval: 1m

tests:
  - name: a group without a leader, and one that a single node does not know
    interval: 15s
    input_series:
      - &target {series: 'up{job="lockd",instance="n1"}', values: "1x700"} # keeps LockdAllNodesMissing silent
      - {series: 'lockd_group_has_leader{job="lockd",group="1",instance="n1"}', values: "1x20"}
      - {series: 'lockd_group_has_leader{job="lockd",group="1",instance="n2"}', values: "0x20"}
      - {series: 'lockd_group_has_leader{job="lockd",group="2",instance="n1"}', values: "0x20"}
      - {series: 'lockd_group_has_leader{job="lockd",group="2",instance="n2"}', values: "0x20"}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 45s
      - expr: ALERTS{alertstate="firing"}
        eval_time: 1m
        exp_samples:
          - {labels: 'ALERTS{alertname="LockdNoLeader",alertstate="firing",group="2",severity="page",job="lockd"}', value: 1}

  - name: the scrapes fail, which may be the fault of Prometheus's access token
    interval: 1m
    input_series:
      - {series: 'up{job="lockd",instance="n1"}', values: "1 0x10"}
    alert_rule_test:
      - alertname: LockdNoMajority
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: lockd, severity: page}
            exp_annotations:
              summary: Half or more of the lockd nodes are down or cannot be scraped
              description: >-
                Nodes that Prometheus can scrape: 0. Either the others are down, and no lock works, or the scrapes are
                refused, as with an expired or revoked access token.
              runbook_url: /user/runbook.html#lockdnomajority
      - alertname: LockdNodeDown
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: lockd, instance: n1, severity: ticket}
            exp_annotations:
              summary: lockd node n1 is down or cannot be scraped
              description: >-
                Either n1 is down, and the cluster tolerates fewer failures, or the scrapes are refused, as with an
                expired or revoked access token.
              runbook_url: /user/runbook.html#lockdnodedown

  - name: first the replicas of all groups are up, then none of group 2
    interval: 15s
    input_series:
      - *target
      - {series: 'lockd_groups{job="lockd",instance="n1"}', values: "2x20"}
      - {series: 'lockd_group_has_leader{job="lockd",group="1",instance="n1"}', values: "1x20"}
      - {series: 'lockd_group_has_leader{job="lockd",group="2",instance="n2"}', values: "1x8 stale"}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 2m
      - expr: ALERTS{alertstate="firing"}
        eval_time: 4m
        exp_samples:
          - {labels: 'ALERTS{alertname="LockdNoLeader",alertstate="firing",severity="page",job="lockd"}', value: 1}

  - name: one node of three is down, then two are
    interval: 15s
    input_series:
      - {series: 'up{job="lockd",instance="n1"}', values: "1x80"}
      - {series: 'up{job="lockd",instance="n2"}', values: "1x40 0x40"}
      - {series: 'up{job="lockd",instance="n3"}', values: "0x80"}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - {labels: 'ALERTS{alertname="LockdNodeDown",alertstate="firing",instance="n3",job="lockd",severity="ticket"}', value: 1}
      - expr: ALERTS{alertstate="firing",severity="page"}
        eval_time: 12m
        exp_samples:
          - {labels: 'ALERTS{alertname="LockdNoMajority",alertstate="firing",severity="page",job="lockd"}', value: 1}

  - name: one pod vanishes from service discovery, and later the other one
    external_url: http://prometheus.example
    interval: 1m
    input_series:
      - {series: 'up{job="lockd",instance="n1"}', values: "1x15 stale"}
      - {series: 'lockd_node_info{job="lockd",instance="n1",node="n1"}', values: "1x15 stale"}
      - {series: 'up{job="lockd",instance="n2"}', values: "1x5 stale"}
      - {series: 'lockd_node_info{job="lockd",instance="n2",node="n2"}', values: "1x5 stale"}
      - {series: 'lockd_peer_connected{job="lockd",instance="n1",peer="n2"}', values: "1x5 0x9 stale"}
    alert_rule_test:
      - alertname: LockdNodeMissing
        eval_time: 12m
        exp_alerts:
          - exp_labels: {job: lockd, peer: n2, severity: ticket}
            exp_annotations:
              summary: lockd node n2 is missing from Prometheus's targets
              description: n2 is a member of the cluster, but nothing scrapes it. It may be gone.
              runbook_url: http://prometheus.example/user/runbook.html#lockdnodemissing
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 12m
        exp_samples:
          - {labels: 'ALERTS{alertname="LockdNodeMissing",alertstate="firing",peer="n2",severity="ticket",job="lockd"}', value: 1}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="LockdAllNodesMissing",alertstate="firing",job="lockd",severity="page"}', value: 1}
          - {labels: 'ALERTS{alertname="LockdNodeMissing",alertstate="firing",peer="n2",severity="ticket",job="lockd"}', value: 1}

  - name: one of two clusters vanishes
    interval: 1m
    input_series:
      - {series: 'up{job="lockd",cluster="production",instance="n1"}', values: "1x5 stale"}
      - {series: 'up{job="lockd",cluster="staging",instance="n1"}', values: "1x10"}
    alert_rule_test:
      - alertname: LockdAllNodesMissing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: lockd, cluster: production, severity: page}
            exp_annotations:
              summary: "production: Prometheus has no lockd node to scrape"
              description: The job lockd has no targets in production. The cluster may be gone, and no other alert can tell.
              runbook_url: /user/runbook.html#lockdallnodesmissing

  - name: the cluster without the label vanishes, beside one that has it
    interval: 1m
    input_series:
      - {series: 'up{job="lockd",instance="a:8080"}', values: "1x5 stale"}
      - {series: 'up{job="lockd",cluster="staging",instance="b:8080"}', values: "1x10"}
    promql_expr_test:
      - expr: ALERTS
        eval_time: 10m
        exp_samples:
          - {labels: 'ALERTS{alertname="LockdAllNodesMissing",alertstate="firing",job="lockd",severity="page"}', value: 1}

  - name: there has never been a target
    promql_expr_test:
      - expr: ALERTS
        eval_time: 3m
        exp_samples:
          - {labels: 'ALERTS{alertname="LockdAllNodesMissing",alertstate="firing",job="lockd",severity="page"}', value: 1}

  - name: a node is removed from the cluster, and its pod is deleted
    interval: 1m
    input_series:
      - {series: 'up{job="lockd",instance="n1"}', values: "1x20"}
      - {series: 'lockd_node_info{job="lockd",instance="n1",node="n1"}', values: "1x20"}
      - {series: 'up{job="lockd",instance="n2"}', values: "1x5 stale"}
      - {series: 'lockd_node_info{job="lockd",instance="n2",node="n2"}', values: "1x5 stale"}
      - {series: 'lockd_peer_connected{job="lockd",instance="n1",peer="n2"}', values: "1x5 stale"}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[20m])
        eval_time: 20m

  - name: a node exits with a full disk, and is removed from the cluster and the targets
    interval: 1m
    input_series:
      - {series: 'up{job="lockd",instance="n1"}', values: "1x30"}
      - {series: 'lockd_node_info{job="lockd",instance="n1",node="n1"}', values: "1x30"}
      - {series: 'up{job="lockd",instance="n2"}', values: "1x30"}
      - {series: 'lockd_node_info{job="lockd",instance="n2",node="n2"}', values: "1x30"}
      - {series: 'up{job="lockd",instance="n3"}', values: "1x2 0x17 stale"}
      - {series: 'lockd_store_free_bytes{job="lockd",instance="n3"}', values: "1e9x2 stale"}
      - {series: 'lockd_peer_connected{job="lockd",instance="n1",peer="n3"}', values: "1x2 0x17 stale"}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="LockdDiskFull"}', value: 1}
          - {labels: '{alertname="LockdNodeDown"}', value: 1}
      - expr: ALERTS
        eval_time: 21m

  - name: a group with a long wait is removed
    interval: 1m
    input_series:
      - *target
      - {series: 'lockd_groups{job="lockd"}', values: "2x5 1x5"}
      - {series: 'lockd_group_leading{job="lockd",group="0"}', values: "1x10"}
      - {series: 'lockd_group_leading{job="lockd",group="1"}', values: "1x5 stale"}
      - {series: 'lockd_oldest_wait_seconds{job="lockd",group="1"}', values: "400x5 stale"}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="LockdLongWait"}', value: 1}
      - expr: ALERTS
        eval_time: 6m

  - name: a node crashes, and its peer reports that before Prometheus notices
    interval: 1m
    input_series:
      - *target
      - {series: 'lockd_peer_connected{job="lockd",instance="n1",peer="n2"}', values: "1 0x20"}
      - {series: 'lockd_node_info{job="lockd",instance="n2",node="n2"}', values: "1 1 stale"}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="LockdPeerUnreachable",alertstate="firing"}[20m])
        eval_time: 20m

  - name: each pod in turn is replaced, and is no target for four minutes
    interval: 1m
    input_series:
      - {series: 'up{job="lockd",instance="n1"}', values: "1x1 stale _x3 1x14"}
      - {series: 'lockd_node_info{job="lockd",instance="n1",node="n1"}', values: "1x1 stale _x3 1x14"}
      - {series: 'up{job="lockd",instance="n2"}', values: "1x5 stale _x3 1x10"}
      - {series: 'lockd_node_info{job="lockd",instance="n2",node="n2"}', values: "1x5 stale _x3 1x10"}
      - {series: 'up{job="lockd",instance="n3"}', values: "1x9 stale _x3 1x6"}
      - {series: 'lockd_node_info{job="lockd",instance="n3",node="n3"}', values: "1x9 stale _x3 1x6"}
      - {series: 'lockd_peer_connected{job="lockd",instance="n1",peer="n2"}', values: "1x1 stale _x3 0x3 1x10"}
      - {series: 'lockd_peer_connected{job="lockd",instance="n2",peer="n3"}', values: "1x5 stale _x3 0x3 1x6"}
      - {series: 'lockd_peer_connected{job="lockd",instance="n3",peer="n1"}', values: "1x1 0x3 1x3 stale _x3 1x6"}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[20m])
        eval_time: 20m

  - name: acquires fail for two minutes, and later for longer
    interval: 15s
    input_series:
      - *target
      - {series: 'lockd_acquire_results_total{job="lockd",result="granted"}', values: "0+100x200"}
      - {series: 'lockd_acquire_results_total{job="lockd",result="held"}', values: "0+100x200"}
      - {series: 'lockd_acquire_results_total{job="lockd",result="unavailable"}', values: "0x40 0+50x8 400x52 400+50x100"}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[25m])
        eval_time: 25m
      - expr: ALERTS{alertstate="firing"}
        eval_time: 35m
        exp_samples:
          - {labels: 'ALERTS{alertname="LockdAcquiresFail",alertstate="firing",severity="page",job="lockd"}', value: 1}

  - name: a full group refuses one acquire a minute, while others grant thousands
    interval: 1m
    input_series:
      - *target
      - {series: 'lockd_acquire_results_total{job="lockd",result="granted"}', values: "0+5000x10"}
      - {series: 'lockd_acquire_results_total{job="lockd",result="full"}', values: "0+1x10"}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 7m
        exp_samples:
          - {labels: 'ALERTS{alertname="LockdAcquiresFail",alertstate="firing",severity="page",job="lockd"}', value: 1}

  - name: a full group refuses a single acquire, and has room again after 20 minutes
    interval: 1m
    input_series:
      - *target
      - {series: 'lockd_acquire_results_total{job="lockd",result="granted"}', values: "0+5000x22"}
      - {series: 'lockd_acquire_results_total{job="lockd",result="full"}', values: "0x9 1x12"}
      - {series: 'lockd_table_usage_ratio{job="lockd",table="locks",group="1",instance="n1"}', values: "1x20 0.5x2"}
    promql_expr_test:
      - expr: ALERTS{severity="page"}
        eval_time: 9m
      - expr: ALERTS{severity="page"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="LockdAcquiresFail",alertstate="firing",severity="page",job="lockd"}', value: 1}
      - expr: ALERTS
        eval_time: 21m

  - name: a table is full for a moment
    interval: 1m
    input_series:
      - *target
      - {series: 'lockd_acquire_results_total{job="lockd",result="granted"}', values: "0+5000x15"}
      - {series: 'lockd_acquire_results_total{job="lockd",result="full"}', values: "0 0 9x13"}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[15m])
        eval_time: 15m

  - name: the only acquire of a quiet cluster fails, and a later one is granted
    interval: 1m
    input_series:
      - *target
      - {series: 'lockd_acquire_results_total{job="lockd",result="granted"}', values: "0x9 1x3"}
      - {series: 'lockd_acquire_results_total{job="lockd",result="unavailable"}', values: "0 0 1x11"}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 8m
        exp_samples:
          - {labels: 'ALERTS{alertname="LockdAcquiresFail",alertstate="firing",severity="page",job="lockd"}', value: 1}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 11m

  - name: a stranger's flood of 401s does not hide an overload
    interval: 1m
    input_series:
      - *target
      - {series: 'lockd_acquire_results_total{job="lockd",result="granted"}', values: "0+100x10"}
      - {series: 'lockd_acquire_results_total{job="lockd",result="overloaded"}', values: "0+50x10"}
      - {series: 'lockd_acquire_results_total{job="lockd",result="denied"}', values: "0+100000x10"}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 7m
        exp_samples:
          - {labels: 'ALERTS{alertname="LockdAcquiresFail",alertstate="firing",severity="page",job="lockd"}', value: 1}
          - {labels: 'ALERTS{alertname="LockdCallersRefused",alertstate="firing",result="denied",severity="ticket",job="lockd"}', value: 1}

  - name: a stranger's 401s and a broken script's 400s are all that a cluster gets
    interval: 1m
    input_series:
      - *target
      - {series: 'lockd_acquire_results_total{job="lockd",result="denied"}', values: "0+100x10"}
      - {series: 'lockd_acquire_results_total{job="lockd",result="rejected"}', values: "0+100x10"}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - {labels: 'ALERTS{alertname="LockdCallersRefused",alertstate="firing",result="denied",severity="ticket",job="lockd"}', value: 1}
          - {labels: 'ALERTS{alertname="LockdCallersRefused",alertstate="firing",result="rejected",severity="ticket",job="lockd"}', value: 1}

  - name: a busy cluster refuses a few callers now and then
    interval: 1m
    input_series:
      - *target
      - {series: 'lockd_acquire_results_total{job="lockd",result="granted"}', values: "0+5000x10"}
      - {series: 'lockd_acquire_results_total{job="lockd",result="denied"}', values: "0+1x10"}
      - {series: 'lockd_acquire_results_total{job="lockd",result="throttled"}', values: "0+50x10"}
      - {series: 'lockd_renewal_results_total{job="lockd",result="renewed"}', values: "0+500x10"}
      - {series: 'lockd_renewal_results_total{job="lockd",result="not_found"}', values: "0+500x10"}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[10m])
        eval_time: 10m

  - name: a fleet cannot renew with its token, beside a much busier one
    interval: 1m
    input_series:
      - *target
      - {series: 'lockd_acquire_results_total{job="lockd",result="denied"}', values: "0x10"}
      - {series: 'lockd_renewal_results_total{job="lockd",result="renewed"}', values: "0+50000x10"}
      - {series: 'lockd_renewal_results_total{job="lockd",result="denied"}', values: "0+10x10"}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - {labels: 'ALERTS{alertname="LockdCallersRefused",alertstate="firing",result="denied",severity="ticket",job="lockd"}', value: 1}

  - name: three hosts start their nightly job with an expired token
    interval: 1m
    input_series:
      - *target
      - {series: 'lockd_acquire_results_total{job="lockd",result="denied"}', values: "0 0 3x8"}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
        exp_samples:
          - {labels: 'ALERTS{alertname="LockdCallersRefused",alertstate="firing",result="denied",severity="ticket",job="lockd"}', value: 1}

  - name: renewals fail for a minute, and no lock is lost
    interval: 1m
    input_series:
      - *target
      - {series: 'lockd_renewal_results_total{job="lockd",result="renewed"}', values: "0+100x15"}
      - {series: 'lockd_renewal_results_total{job="lockd",result="unavailable"}', values: "0 0 200x13"}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[15m])
        eval_time: 15m

  - name: renewals fail for a minute, after which their holders have given up
    interval: 1m
    input_series:
      - *target
      - {series: 'lockd_renewal_results_total{job="lockd",result="renewed"}', values: "0 100x9"}
      - {series: 'lockd_renewal_results_total{job="lockd",result="unavailable"}', values: "0 0 200x8"}
      - {series: 'lockd_releases_total{job="lockd",reason="expired"}', values: "0 0 20x8"}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 9m
        exp_samples:
          - {labels: 'ALERTS{alertname="LockdRenewalsFail",alertstate="firing",severity="page",job="lockd"}', value: 1}
          - labels: 'ALERTS{alertname="LockdLocksExpiredTogether",alertstate="firing",severity="ticket",job="lockd"}'
            value: 1

  - name: nodes are restarted one after the other, and a group changes its leader each minute
    interval: 15s
    input_series:
      - *target
      - {series: 'lockd_group_term{job="lockd",group="1",instance="n1"}', values: "5x40 6x4 7x4 8x4 9x4 10x100"}
      - {series: 'lockd_group_term{job="lockd",group="2",instance="n1"}', values: "5+0.25x160"}
    promql_expr_test:
      - expr: count by (alertname, group) (count_over_time(ALERTS{alertstate="firing"}[40m]))
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="LockdElections",group="2"}', value: 1}

  - name: n1 cannot reach n2, which is up, and n3, which is down
    interval: 15s
    input_series:
      - {series: 'up{job="lockd",instance="a:8080"}', values: "1x40"}
      - {series: 'up{job="lockd",instance="b:8080"}', values: "1x40"}
      - {series: 'up{job="lockd",instance="c:8080"}', values: "0x40"}
      - {series: 'lockd_node_info{job="lockd",instance="a:8080",node="n1"}', values: "1x40"}
      - {series: 'lockd_node_info{job="lockd",instance="b:8080",node="n2"}', values: "1x40"}
      - {series: 'lockd_peer_connected{job="lockd",instance="a:8080",peer="n2"}', values: "0x40"}
      - {series: 'lockd_peer_connected{job="lockd",instance="a:8080",peer="n3"}', values: "0x40"}
      - {series: 'lockd_peer_connected{job="lockd",instance="b:8080",peer="n1"}', values: "1x40"}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - {labels: 'ALERTS{alertname="LockdPeerUnreachable",alertstate="firing",instance="a:8080",peer="n2",severity="ticket",job="lockd"}', value: 1}
          - {labels: 'ALERTS{alertname="LockdNodeDown",alertstate="firing",instance="c:8080",job="lockd",severity="ticket"}', value: 1}

  - name: a disk whose writes take 200 ms, and one with 5 ms
    interval: 15s
    input_series:
      - *target
      - {series: 'lockd_fsync_duration_seconds_bucket{job="lockd",instance="n1",le="0.0064"}', values: "0+100x100"}
      - {series: 'lockd_fsync_duration_seconds_bucket{job="lockd",instance="n1",le="0.2048"}', values: "0+100x100"}
      - {series: 'lockd_fsync_duration_seconds_bucket{job="lockd",instance="n1",le="+Inf"}', values: "0+100x100"}
      - {series: 'lockd_fsync_duration_seconds_bucket{job="lockd",instance="n2",le="0.0064"}', values: "0+90x100"}
      - {series: 'lockd_fsync_duration_seconds_bucket{job="lockd",instance="n2",le="0.2048"}', values: "0+100x100"}
      - {series: 'lockd_fsync_duration_seconds_bucket{job="lockd",instance="n2",le="+Inf"}', values: "0+100x100"}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="LockdSlowDisk",alertstate="firing",instance="n2",severity="ticket",job="lockd"}', value: 1}

  - name: a disk that stalls for half a minute, and one that hangs
    interval: 15s
    input_series:
      - {series: 'lockd_disk_stall_seconds{job="lockd",instance="n1"}', values: "0 15 30 0x20"}
      - {series: 'lockd_disk_stall_seconds{job="lockd",instance="n2"}', values: "0+15x20"}
    promql_expr_test:
      - expr: count by (alertname, instance) (count_over_time(ALERTS{alertstate="firing"}[2m]))
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="LockdDiskStalled",instance="n2"}', value: 1}

  - name: one voter is reported only if it lasts, and three are possible
    interval: 1m
    input_series:
      - {series: 'lockd_group_voters{job="lockd",instance="n1",group="1"}', values: "1x10"}
      - {series: 'lockd_group_possible_voters{job="lockd",instance="n1",group="1"}', values: "3x10"}
      - {series: 'lockd_group_voters{job="lockd",instance="n1",group="2"}', values: "1x3 3x6"}
      - {series: 'lockd_group_possible_voters{job="lockd",instance="n1",group="2"}', values: "3x10"}
      - {series: 'lockd_group_voters{job="lockd",cluster="two",instance="n1",group="1"}', values: "1x10"}
      - {series: 'lockd_group_possible_voters{job="lockd",cluster="two",instance="n1",group="1"}', values: "1x10"}
    promql_expr_test:
      - expr: group by (cluster, group) (count_over_time(ALERTS{alertname="LockdSingleVoter",alertstate="firing"}[10m]))
        eval_time: 10m
        exp_samples:
          - {labels: '{group="1"}', value: 1}

  - name: clocks are wrong in both directions, and a data directory is lost
    interval: 1m
    input_series:
      - {series: 'lockd_clock_offset_seconds{job="lockd",instance="n1"}', values: "59x10"}
      - {series: 'lockd_clock_offset_seconds{job="lockd",instance="n2"}', values: "60x10"}
      - {series: 'lockd_clock_offset_seconds{job="lockd",instance="n3"}', values: "-60x10"}
      - {series: 'lockd_data_lost{job="lockd",instance="n1"}', values: "0x5 1x5"}
      - {series: 'lockd_data_lost{job="lockd",instance="n2"}', values: "0x10"}
    promql_expr_test:
      - expr: group by (alertname, instance) (ALERTS{alertstate="firing",instance!=""})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="LockdClockWrong",instance="n2"}', value: 1}
          - {labels: '{alertname="LockdClockWrong",instance="n3"}', value: 1}
          - {labels: '{alertname="LockdDataLost",instance="n1"}', value: 1}

  - name: a fifth of the holders in one namespace die, and a single one elsewhere
    interval: 15s
    input_series:
      - *target
      - {series: 'lockd_releases_total{job="lockd",reason="released"}', values: "0x200"}
      - {series: 'lockd_releases_total{job="lockd",reason="expired"}', values: "0x40 1x160"}
      - {series: 'lockd_releases_total{job="lockd",reason="released",namespace="jobs"}', values: "0+4x200"}
      - {series: 'lockd_releases_total{job="lockd",reason="expired",namespace="jobs"}', values: "0+1x200"}
    promql_expr_test:
      - expr: count by (alertname, namespace) (count_over_time(ALERTS{alertstate="firing"}[50m]))
        eval_time: 50m
        exp_samples:
          - {labels: '{alertname="LockdHoldersDie",namespace="jobs"}', value: 1}

  - name: intents of a multi-lock that waits, and of one that is stuck
    interval: 15s
    input_series:
      - *target
      - {series: 'lockd_oldest_intent_seconds{job="lockd",group="1"}', values: "0+15x4 0+15x4 0+15x4 0x20"}
      - {series: 'lockd_oldest_intent_seconds{job="lockd",group="2"}', values: "0+15x40"}
    promql_expr_test:
      - expr: count by (alertname, group) (count_over_time(ALERTS{alertstate="firing"}[8m]))
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="LockdMultilockStuck",group="2"}', value: 1}

  - name: a wait of four minutes, and one of eight
    interval: 15s
    input_series:
      - *target
      - {series: 'lockd_oldest_wait_seconds{job="lockd",group="1"}', values: "0+15x16 0x20"}
      - {series: 'lockd_oldest_wait_seconds{job="lockd",group="2"}', values: "0+15x32"}
    promql_expr_test:
      - expr: count by (alertname, group) (count_over_time(ALERTS{alertstate="firing"}[8m]))
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="LockdLongWait",group="2"}', value: 1}

  - name: a standby in group 1, and a standby beside a stuck lock in group 2
    interval: 1m
    input_series:
      - *target
      - {series: 'lockd_oldest_wait_seconds{job="lockd",group="1"}', values: "9000+60x8"}
      - {series: 'lockd_oldest_job_wait_seconds{job="lockd",group="1"}', values: "0x8"}
      - {series: 'lockd_oldest_wait_seconds{job="lockd",group="2"}', values: "9000+60x8"}
      - {series: 'lockd_oldest_job_wait_seconds{job="lockd",group="2"}', values: "0+60x8"}
    promql_expr_test:
      - expr: ALERTS
        eval_time: 5m
      - expr: count by (alertname, group) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="LockdLongWait",group="2"}', value: 1}

  - name: a deadlock, as the node sees it that leads group 0
    interval: 15s
    input_series:
      - *target
      - {series: 'lockd_deadlocks{job="lockd",instance="n1"}', values: "0x20 1x20"}
      - {series: 'lockd_deadlocks{job="lockd",instance="n2"}', values: "0x40"}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
      - expr: ALERTS{alertstate="firing"}
        eval_time: 7m
        exp_samples:
          - {labels: 'ALERTS{alertname="LockdDeadlock",alertstate="firing",severity="ticket",job="lockd"}', value: 1}

  # The clock of these tests begins at 0, so the backups were made 47 and 47.5 hours before that.
  - name: the node with the last backup goes away, and nobody makes another one
    interval: 1m
    input_series:
      - *target
      - {series: 'lockd_last_backup_timestamp_seconds{job="lockd",instance="n1"}', values: "-171000x130"}
      - {series: 'lockd_last_backup_timestamp_seconds{job="lockd",instance="n2"}', values: "-169200x10"}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 110m
      - expr: ALERTS{alertstate="firing"}
        eval_time: 130m
        exp_samples:
          - {labels: 'ALERTS{alertname="LockdNoBackup",alertstate="firing",severity="ticket",job="lockd"}', value: 1}

  - name: certificates and tokens that are valid for 13 and 15 days
    interval: 1m
    input_series:
      - *target
      - {series: 'lockd_tls_certificate_expires_seconds{job="lockd",instance="n1",use="rest"}', values: "1123200x180"}
      - {series: 'lockd_tls_certificate_expires_seconds{job="lockd",instance="n1",use="peer"}', values: "1296000x180"}
      - {series: 'lockd_access_token_expires_seconds{job="lockd",instance="n1"}', values: "1296000x90 1123200x90"}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 80m
        exp_samples:
          - {labels: 'ALERTS{alertname="LockdCertificateExpires",alertstate="firing",instance="n1",severity="ticket",use="rest",job="lockd"}', value: 1}
      - expr: ALERTS{alertstate="firing",alertname="LockdTokenExpires"}
        eval_time: 170m
        exp_samples:
          - {labels: 'ALERTS{alertname="LockdTokenExpires",alertstate="firing",severity="ticket",job="lockd"}', value: 1}

  - name: a token that was made for half an hour expires
    interval: 1m
    input_series:
      - *target
      - {series: 'lockd_access_token_expires_seconds{job="lockd"}', values: "1800x29 1e7x60"}
    promql_expr_test:
      - expr: ALERTS
        eval_time: 31m

  - name: a token expires after its alert has fired
    interval: 1m
    input_series:
      - *target
      - {series: 'lockd_access_token_expires_seconds{job="lockd"}', values: "4200x69 1e7x60"}
    alert_rule_test:
      - alertname: LockdTokenExpires
        eval_time: 90m
        exp_alerts:
          - exp_labels: {job: lockd, severity: ticket}
            exp_annotations:
              summary: A lockd access token expires soon
              description: A caller's last token has expired. lockd access list shows which.
              runbook_url: /user/runbook.html#lockdtokenexpires

  - name: access files that are invalid for good, and for two minutes
    interval: 1m
    input_series:
      - *target
      - {series: 'lockd_access_file_invalid{job="lockd",instance="n1"}', values: "0 1x10"}
      - {series: 'lockd_access_file_invalid{job="lockd",instance="n2"}', values: "0 1 1 0x8"}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
      - expr: ALERTS{alertstate="firing"}
        eval_time: 7m
        exp_samples:
          - {labels: 'ALERTS{alertname="LockdAccessFileInvalid",alertstate="firing",instance="n1",severity="ticket",job="lockd"}', value: 1}

  - name: a first access file that spreads in ten minutes, and a change that reaches only one node
    interval: 1m
    input_series:
      - *target
      - {series: 'lockd_access_file_digest{job="lockd",instance="n1"}', values: "281474976710654x44 281474976710655x40"}
      - {series: 'lockd_access_file_digest{job="lockd",instance="n2"}', values: "0x9 281474976710654x75"}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 40m
      - expr: ALERTS{alertstate="firing"}
        eval_time: 70m
      - expr: ALERTS{alertstate="firing"}
        eval_time: 80m
        exp_samples:
          - {labels: 'ALERTS{alertname="LockdAccessFilesDiffer",alertstate="firing",severity="ticket",job="lockd"}', value: 1}

  - name: disks with 1 GB and 10 GB left
    interval: 15s
    input_series:
      - *target
      - {series: 'lockd_store_free_bytes{job="lockd",instance="n1"}', values: "1e9x40"}
      - {series: 'lockd_store_free_bytes{job="lockd",instance="n2"}', values: "1e10x40"}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - {labels: 'ALERTS{alertname="LockdDiskFull",alertstate="firing",instance="n1",severity="ticket",job="lockd"}', value: 1}

  - name: memory budgets that are full with a gap, full for a minute, and never full
    interval: 15s
    input_series:
      - *target
      - {series: 'lockd_node_budget_full{job="lockd",instance="n1"}', values: "1x12 0x2 1x24"}
      - {series: 'lockd_node_budget_full{job="lockd",instance="n2"}', values: "1x4 0x35"}
      - {series: 'lockd_node_budget_full{job="lockd",instance="n3"}', values: "0x40"}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 4m
      - expr: ALERTS{alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - {labels: 'ALERTS{alertname="LockdMemoryBudgetFull",alertstate="firing",instance="n1",severity="page",job="lockd"}', value: 1}

  - name: tables of groups and nodes at 79 and 85 percent, and a node that goes down with a nearly full one
    interval: 1m
    input_series:
      - *target
      - {series: 'up{job="lockd",instance="n2"}', values: "1x2 0x4"}
      - {series: 'up{job="lockd",instance="n3"}', values: "1x7"}
      - {series: 'lockd_table_usage_ratio{job="lockd",table="keys",group="1",instance="n1"}', values: "0.85x7"}
      - {series: 'lockd_table_usage_ratio{job="lockd",table="keys",group="1",instance="n3"}', values: "0.85x7"}
      - {series: 'lockd_table_usage_ratio{job="lockd",table="locks",group="1",instance="n1"}', values: "0.79x7"}
      - {series: 'lockd_table_usage_ratio{job="lockd",table="memory",instance="n1"}', values: "0.79x7"}
      - {series: 'lockd_table_usage_ratio{job="lockd",table="memory",instance="n2"}', values: "0.85x2 stale"}
    promql_expr_test:
      - expr: ALERTS{alertname="LockdTableNearlyFull",alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - {labels: 'ALERTS{alertname="LockdTableNearlyFull",alertstate="firing",group="1",severity="ticket",table="keys",job="lockd"}', value: 1}
          - {labels: 'ALERTS{alertname="LockdTableNearlyFull",alertstate="firing",instance="n2",severity="ticket",table="memory",job="lockd"}', value: 1}

  - name: the job of one installation gets a prefix, and another installation vanishes
    interval: 1m
    input_series:
      - {series: 'up{job="lockd",cluster="a",namespace="a",instance="lockd-0"}', values: "1x2 stale"}
      - {series: 'up{job="a/lockd",namespace="a",instance="lockd-0"}', values: "_x3 1x10"}
      - {series: 'up{job="lockd",cluster="b",namespace="b",instance="lockd-0"}', values: "1x2 stale"}
      - {series: 'up{job="c/lockd",namespace="c",instance="lockd-0"}', values: "1x2 stale"}
    promql_expr_test:
      - expr: count by (alertname, job, cluster) (count_over_time(ALERTS[12m]))
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="LockdAllNodesMissing",job="lockd",cluster="b"}', value: 2} # pending and firing
          - {labels: '{alertname="LockdAllNodesMissing",job="c/lockd"}', value: 2}

  - name: locks expire together
    interval: 1m
    input_series:
      - *target
      - {series: 'lockd_releases_total{job="lockd",cluster="one",instance="n1",reason="expired"}', values: "0x14 1x15"}
      - {series: 'lockd_releases_total{job="lockd",cluster="two",instance="n1",reason="expired"}', values: "0x14 2x15"}
      - {series: 'lockd_releases_total{job="lockd",cluster="three",instance="n1",reason="expired"}', values: "0x14 3x15"}
      - {series: 'lockd_releases_total{job="lockd",cluster="busy",instance="n1",reason="expired"}', values: "0x14 9x15"}
      - {series: 'lockd_releases_total{job="lockd",cluster="busy",instance="n1",reason="released"}', values: "0+2x30"}
      # The node has lost power too, and the locks expire before its first scrape.
      - {series: 'lockd_releases_total{job="lockd",cluster="power-cut",instance="n1",reason="expired"}', values: "5 stale _x13 5x15"}
      - {series: 'process_start_time_seconds{job="lockd",cluster="power-cut",instance="n1"}', values: "-9000 stale _x13 850x15"}
      # Only Prometheus was away.
      - {series: 'lockd_releases_total{job="lockd",cluster="old-expiries",instance="n1",reason="expired"}', values: "5 stale _x13 5x15"}
      - {series: 'process_start_time_seconds{job="lockd",cluster="old-expiries",instance="n1"}', values: "-9000 stale _x13 -9000x15"}
    promql_expr_test:
      - expr: count by (cluster) (count_over_time(ALERTS{alertname="LockdLocksExpiredTogether",alertstate="firing"}[30m]))
        eval_time: 30m
        exp_samples:
          - {labels: '{cluster="three"}', value: 1}
          - {labels: '{cluster="power-cut"}', value: 1}
      - expr: ALERTS
        eval_time: 30m

  - name: a zone must not fail
    interval: 1m
    input_series:
      - *target
      # Only the leader of the crowded group knows.
      - {series: 'lockd_zone_critical{job="lockd",cluster="crowded",instance="n1",zone="a"}', values: "0x70"}
      - {series: 'lockd_zone_critical{job="lockd",cluster="crowded",instance="n2",zone="a"}', values: "1x70"}
      - {series: 'lockd_zone_critical{job="lockd",cluster="crowded",instance="n1",zone="b"}', values: "0x70"}
      - {series: 'lockd_zone_critical{job="lockd",cluster="crowded",instance="n1",zone="c"}', values: "0x70"}
      - {series: 'lockd_zone_critical{job="lockd",cluster="spread",instance="n1",zone="a"}', values: "0x70"}
      - {series: 'lockd_zone_critical{job="lockd",cluster="spread",instance="n1",zone="b"}', values: "0x70"}
      - {series: 'lockd_zone_critical{job="lockd",cluster="spread",instance="n1",zone="c"}', values: "0x70"}
      # Three series, but two zones.
      - {series: 'lockd_zone_critical{job="lockd",cluster="two",instance="n1",zone="a"}', values: "1x70"}
      - {series: 'lockd_zone_critical{job="lockd",cluster="two",instance="n2",zone="a"}', values: "1x70"}
      - {series: 'lockd_zone_critical{job="lockd",cluster="two",instance="n1",zone="b"}', values: "0x70"}
      - {series: 'lockd_zone_critical{job="lockd",cluster="repaired",instance="n1",zone="a"}', values: "1x20 0x49"}
      - {series: 'lockd_zone_critical{job="lockd",cluster="repaired",instance="n1",zone="b"}', values: "0x70"}
      - {series: 'lockd_zone_critical{job="lockd",cluster="repaired",instance="n1",zone="c"}', values: "0x70"}
      - {series: 'lockd_zone_critical{job="lockd",cluster="restarts",instance="n1",zone="a"}', values: "1x15 0 1x15 0 1x15 0x20"}
      - {series: 'lockd_zone_critical{job="lockd",cluster="restarts",instance="n1",zone="b"}', values: "0x70"}
      - {series: 'lockd_zone_critical{job="lockd",cluster="restarts",instance="n1",zone="c"}', values: "0x70"}
      # After a restart, the group is led by a node that Prometheus does not scrape.
      - {series: 'up{job="lockd",cluster="unscraped",instance="n1"}', values: "1x70"}
      - {series: 'lockd_group_leading{job="lockd",cluster="unscraped",instance="n1",group="1"}', values: "1 0x69"}
      - {series: 'lockd_zone_critical{job="lockd",cluster="unscraped",instance="n1",zone="a"}', values: "1 0x69"}
      - {series: 'lockd_zone_critical{job="lockd",cluster="unscraped",instance="n1",zone="b"}', values: "0x70"}
      - {series: 'lockd_zone_critical{job="lockd",cluster="unscraped",instance="n1",zone="c"}', values: "0x70"}
    promql_expr_test:
      - expr: ALERTS{alertname="LockdZoneAtRisk",alertstate="firing"}
        eval_time: 29m
      - expr: count by (cluster, zone) (count_over_time(ALERTS{alertname="LockdZoneAtRisk",alertstate="firing"}[2h]))
        eval_time: 70m
        exp_samples:
          - {labels: '{cluster="crowded",zone="a"}', value: 1}

  - name: the alert for a zone outlasts changes of the leader, and clears after a repair or with the third zone
    interval: 1m
    input_series:
      - *target
      - {series: 'lockd_zone_critical{job="lockd",cluster="transfer",instance="n1",zone="a"}', values: "1x35 0x34"}
      - {series: 'lockd_zone_critical{job="lockd",cluster="transfer",instance="n2",zone="a"}', values: "0x37 1x17 0x14"}
      - {series: 'lockd_zone_critical{job="lockd",cluster="transfer",instance="n1",zone="b"}', values: "0x70"}
      - {series: 'lockd_zone_critical{job="lockd",cluster="transfer",instance="n1",zone="c"}', values: "0x70"}
      - {series: 'up{job="lockd",cluster="leaderless",instance="n1"}', values: "1x70"}
      - {series: 'lockd_group_leading{job="lockd",cluster="leaderless",instance="n1",group="1"}', values: "1x35 0x14 1x19"}
      - {series: 'lockd_zone_critical{job="lockd",cluster="leaderless",instance="n1",zone="a"}', values: "1x35 0x14 1x4 0x14"}
      - {series: 'lockd_zone_critical{job="lockd",cluster="leaderless",instance="n1",zone="b"}', values: "0x70"}
      - {series: 'lockd_zone_critical{job="lockd",cluster="leaderless",instance="n1",zone="c"}', values: "0x70"}
      - {series: 'lockd_zone_critical{job="lockd",cluster="shrunk",instance="n1",zone="a"}', values: "1x70"}
      - {series: 'lockd_zone_critical{job="lockd",cluster="shrunk",instance="n1",zone="b"}', values: "0x70"}
      - {series: 'lockd_zone_critical{job="lockd",cluster="shrunk",instance="n1",zone="c"}', values: "0x55 stale"}
    promql_expr_test:
      - expr: sum by (cluster) (count_over_time(ALERTS{alertname="LockdZoneAtRisk",alertstate="firing"}[1h]))
        eval_time: 55m
        exp_samples:
          - {labels: '{cluster="transfer"}', value: 26}
          - {labels: '{cluster="leaderless"}', value: 26}
          - {labels: '{cluster="shrunk"}', value: 26}
      - expr: ALERTS{alertname="LockdZoneAtRisk"}
        eval_time: 62m
