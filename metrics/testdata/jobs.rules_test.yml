# The alerts of monitored jobs. The tests begin at the Unix time 0, so earlier successes are negative. Most count the
# evaluations at which an alert fires, which shows any gap: 20 means from minute 1 to the end.
rule_files: [../../deploy/lockd.rules.yml]
evaluation_interval: 1m

tests:
  - name: only monitored jobs in trouble fire
    interval: 1m
    input_series:
      - series: 'up{job="lockd",instance="n1"}'
        values: "1x20"
      - series: 'lockd_group_ring_ratio{job="lockd",instance="n1",group="1"}'
        values: "1x5"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",instance="n1",namespace="jobs",lock="good"}'
        values: "-60x5"
      - series: 'lockd_lock_last_run_succeeded{job="lockd",instance="n1",namespace="jobs",lock="good"}'
        values: "1x5"
      - series: 'lockd_lock_overdue_after_seconds{job="lockd",instance="n1",namespace="jobs",lock="good"}'
        values: "3600x5"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",instance="n1",namespace="jobs",lock="late"}'
        values: "-7200x5"
      - series: 'lockd_lock_last_run_succeeded{job="lockd",instance="n1",namespace="jobs",lock="late"}'
        values: "1x5"
      - series: 'lockd_lock_overdue_after_seconds{job="lockd",instance="n1",namespace="jobs",lock="late"}'
        values: "3600x5"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",instance="n1",namespace="jobs",lock="failed"}'
        values: "-60x5"
      - series: 'lockd_lock_last_run_succeeded{job="lockd",instance="n1",namespace="jobs",lock="failed"}'
        values: "0x5"
      - series: 'lockd_lock_overdue_after_seconds{job="lockd",instance="n1",namespace="jobs",lock="failed"}'
        values: "3600x5"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",instance="n1",namespace="jobs",lock="bad"}'
        values: "1000x5"
      - series: 'lockd_lock_last_run_succeeded{job="lockd",instance="n1",namespace="jobs",lock="bad"}'
        values: "1x5"
      - series: 'lockd_lock_overdue_after_seconds{job="lockd",instance="n1",namespace="jobs",lock="bad"}'
        values: "0x5"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",instance="n1",namespace="jobs",lock="named"}'
        values: "-7200x5"
      - series: 'lockd_lock_last_run_succeeded{job="lockd",instance="n1",namespace="jobs",lock="named"}'
        values: "0x5"
    alert_rule_test:
      - alertname: LockdJobOverdue
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: ticket, job: lockd, namespace: jobs, lock: late}
            exp_annotations:
              summary: The job jobs/late is overdue
              description: Its last success was 2h 5m 0s ago.
              runbook_url: /user/runbook.html#lockdjoboverdue
          - exp_labels: {severity: ticket, job: lockd, namespace: jobs, lock: bad}
            exp_annotations:
              summary: The job jobs/bad is overdue
              description: Its overdue_after is not a time such as 26h or 8d.
              runbook_url: /user/runbook.html#lockdjoboverdue
      - alertname: LockdJobRunFailed
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: ticket, job: lockd, namespace: jobs, lock: failed}
            exp_annotations:
              summary: The job jobs/failed has failed
              description: Its last run exited with an error or lost its lock. lockd history jobs/failed shows which.
              runbook_url: /user/runbook.html#lockdjobrunfailed

  - name: a job that has never succeeded is overdue, however long its limit
    interval: 1m
    input_series:
      - series: 'up{job="lockd",instance="n1"}'
        values: "1x20"
      - series: 'lockd_group_ring_ratio{job="lockd",instance="n1",group="1"}'
        values: "1x20"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",instance="n1",namespace="jobs",lock="a"}'
        values: "0x20"
      - series: 'lockd_lock_overdue_after_seconds{job="lockd",instance="n1",namespace="jobs",lock="a"}'
        values: "86400x20"
    promql_expr_test:
      - expr: sum by (alertname) (count_over_time(ALERTS{alertname=~"LockdJob.*",alertstate="firing"}[2d]))
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="LockdJobOverdue"}', value: 20}

  - name: a success in minute 5 clears both alerts
    interval: 1m
    input_series:
      - series: 'up{job="lockd",instance="n1"}'
        values: "1x20"
      - series: 'lockd_group_ring_ratio{job="lockd",instance="n1",group="1"}'
        values: "1x20"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",instance="n1",namespace="jobs",lock="a"}'
        values: "-7200x4 290x15"
      - series: 'lockd_lock_last_run_succeeded{job="lockd",instance="n1",namespace="jobs",lock="a"}'
        values: "0x4 1x15"
      - series: 'lockd_lock_overdue_after_seconds{job="lockd",instance="n1",namespace="jobs",lock="a"}'
        values: "3600x20"
    promql_expr_test:
      - expr: sum by (alertname) (count_over_time(ALERTS{alertname=~"LockdJob.*",alertstate="firing"}[2d]))
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="LockdJobOverdue"}', value: 4}
          - {labels: '{alertname="LockdJobRunFailed"}', value: 4}

  - name: an election, while two leaders report another group
    interval: 1m
    input_series:
      - series: 'up{job="lockd",instance="n1"}'
        values: "1x20"
      - series: 'lockd_group_ring_ratio{job="lockd",instance="n1",group="1"}'
        values: "0.5x2 stale"
      - series: 'lockd_group_ring_ratio{job="lockd",instance="n2",group="1"}'
        values: "_x12 0.5x8"
      - series: 'lockd_group_ring_ratio{job="lockd",instance="n2",group="2"}'
        values: "0.5x20"
      - series: 'lockd_group_ring_ratio{job="lockd",instance="n3",group="2"}'
        values: "0.5x5 stale"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",instance="n1",namespace="jobs",lock="a"}'
        values: "-7200x2 stale"
      - series: 'lockd_lock_last_run_succeeded{job="lockd",instance="n1",namespace="jobs",lock="a"}'
        values: "0x2 stale"
      - series: 'lockd_lock_overdue_after_seconds{job="lockd",instance="n1",namespace="jobs",lock="a"}'
        values: "3600x2 stale"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",instance="n2",namespace="jobs",lock="a"}'
        values: "_x12 -7200x8"
      - series: 'lockd_lock_last_run_succeeded{job="lockd",instance="n2",namespace="jobs",lock="a"}'
        values: "_x12 0x8"
      - series: 'lockd_lock_overdue_after_seconds{job="lockd",instance="n2",namespace="jobs",lock="a"}'
        values: "_x12 3600x8"
    promql_expr_test:
      - expr: sum by (alertname) (count_over_time(ALERTS{alertname=~"LockdJob.*",alertstate="firing"}[2d]))
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="LockdJobOverdue"}', value: 20}
          - {labels: '{alertname="LockdJobRunFailed"}', value: 20}

  - name: a move of a single hash, while both groups have leaders
    interval: 1m
    input_series:
      - series: 'up{job="lockd",instance="n1"}'
        values: "1x20"
      - series: 'lockd_group_ring_ratio{job="lockd",instance="n1",group="1"}'
        values: "0.5x2 0.4999999999999998x17"
      - series: 'lockd_group_ring_ratio{job="lockd",instance="n2",group="2"}'
        values: "0.5x11 0.5000000000000002x8"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",instance="n1",namespace="jobs",lock="a"}'
        values: "-7200x2 stale"
      - series: 'lockd_lock_last_run_succeeded{job="lockd",instance="n1",namespace="jobs",lock="a"}'
        values: "0x2 stale"
      - series: 'lockd_lock_overdue_after_seconds{job="lockd",instance="n1",namespace="jobs",lock="a"}'
        values: "3600x2 stale"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",instance="n2",namespace="jobs",lock="a"}'
        values: "_x12 -7200x8"
      - series: 'lockd_lock_last_run_succeeded{job="lockd",instance="n2",namespace="jobs",lock="a"}'
        values: "_x12 0x8"
      - series: 'lockd_lock_overdue_after_seconds{job="lockd",instance="n2",namespace="jobs",lock="a"}'
        values: "_x12 3600x8"
    promql_expr_test:
      - expr: sum by (alertname) (count_over_time(ALERTS{alertname=~"LockdJob.*",alertstate="firing"}[2d]))
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="LockdJobOverdue"}', value: 20}
          - {labels: '{alertname="LockdJobRunFailed"}', value: 20}

  - name: a restart, after which the node is up before it leads
    interval: 1m
    input_series:
      - series: 'up{job="lockd",instance="n1"}'
        values: "1x2 0x2 1x14"
      - series: 'lockd_group_ring_ratio{job="lockd",instance="n1",group="1"}'
        values: "1x2 stale _x8 1x8"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",instance="n1",namespace="jobs",lock="a"}'
        values: "-7200x2 stale _x8 -7200x8"
      - series: 'lockd_lock_last_run_succeeded{job="lockd",instance="n1",namespace="jobs",lock="a"}'
        values: "0x2 stale _x8 0x8"
      - series: 'lockd_lock_overdue_after_seconds{job="lockd",instance="n1",namespace="jobs",lock="a"}'
        values: "3600x2 stale _x8 3600x8"
    promql_expr_test:
      - expr: sum by (alertname) (count_over_time(ALERTS{alertname=~"LockdJob.*",alertstate="firing"}[2d]))
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="LockdJobOverdue"}', value: 20}
          - {labels: '{alertname="LockdJobRunFailed"}', value: 20}

  - name: a job whose limit passes in minute 11 is not overdue until it is scraped again, in minute 15
    interval: 1m
    input_series:
      - series: 'up{job="lockd",instance="n1"}'
        values: "1x2 0x11 1x5"
      - series: 'lockd_group_ring_ratio{job="lockd",instance="n1",group="1"}'
        values: "1x2 stale _x11 1x5"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",instance="n1",namespace="jobs",lock="a"}'
        values: "-3000x2 stale _x11 -3000x5"
      - series: 'lockd_lock_last_run_succeeded{job="lockd",instance="n1",namespace="jobs",lock="a"}'
        values: "0x2 stale _x11 0x5"
      - series: 'lockd_lock_overdue_after_seconds{job="lockd",instance="n1",namespace="jobs",lock="a"}'
        values: "3600x2 stale _x11 3600x5"
    promql_expr_test:
      - expr: sum by (alertname) (count_over_time(ALERTS{alertname=~"LockdJob.*",alertstate="firing"}[2d]))
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="LockdJobOverdue"}', value: 5}
          - {labels: '{alertname="LockdJobRunFailed"}', value: 20}

  - name: a job keeps succeeding while the scrapes fail
    interval: 1m
    input_series:
      - series: 'up{job="lockd",instance="n1"}'
        values: "1x2 0x11 1x5"
      - series: 'lockd_group_ring_ratio{job="lockd",instance="n1",group="1"}'
        values: "1x2 stale _x11 1x5"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",instance="n1",namespace="jobs",lock="a"}'
        values: "1+60x2 stale _x11 890+60x5"
      - series: 'lockd_lock_overdue_after_seconds{job="lockd",instance="n1",namespace="jobs",lock="a"}'
        values: "120x2 stale _x11 120x5"
    promql_expr_test:
      - expr: sum by (lock) (count_over_time(ALERTS{alertname=~"LockdJob.*",alertstate="firing"}[2d]))
        eval_time: 20m

  - name: a success more than an hour in the future fires
    interval: 1m
    input_series:
      - series: 'up{job="lockd",instance="n1"}'
        values: "1x20"
      - series: 'lockd_group_ring_ratio{job="lockd",instance="n1",group="1"}'
        values: "1x20"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",instance="n1",namespace="jobs",lock="far"}'
        values: "2592000x20"
      - series: 'lockd_lock_overdue_after_seconds{job="lockd",instance="n1",namespace="jobs",lock="far"}'
        values: "3600x20"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",instance="n1",namespace="jobs",lock="near"}'
        values: "3500+60x20"
      - series: 'lockd_lock_overdue_after_seconds{job="lockd",instance="n1",namespace="jobs",lock="near"}'
        values: "3600x20"
    promql_expr_test:
      - expr: sum by (lock) (count_over_time(ALERTS{alertname=~"LockdJob.*",alertstate="firing"}[2d]))
        eval_time: 20m
        exp_samples:
          - {labels: '{lock="far"}', value: 20}
    alert_rule_test:
      - alertname: LockdJobOverdue
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: ticket, job: lockd, namespace: jobs, lock: far}
            exp_annotations:
              summary: The job jobs/far is overdue
              description: Its last success is dated in the future. Check the clocks of the nodes and of Prometheus.
              runbook_url: /user/runbook.html#lockdjoboverdue

  - name: first runs are overdue from minute 3, through an outage, and one succeeds in minute 15
    interval: 1m
    input_series:
      - series: 'up{job="lockd",instance="n1"}'
        values: "1x5 0x3 1x10"
      - series: 'lockd_group_ring_ratio{job="lockd",instance="n1",group="1"}'
        values: "1x5 stale _x3 1x10"
      - series: 'lockd_lock_first_run_overdue{job="lockd",instance="n1",namespace="jobs",lock="hangs"}'
        values: "0x2 1x2 stale _x3 1x10"
      - series: 'lockd_lock_first_run_overdue{job="lockd",instance="n1",namespace="jobs",lock="in-time"}'
        values: "0x5 stale _x3 0x10"
      - series: 'lockd_lock_first_run_overdue{job="lockd",instance="n1",namespace="jobs",lock="ends"}'
        values: "0x2 1x2 stale _x3 1x4 stale"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",instance="n1",namespace="jobs",lock="ends"}'
        values: "_x15 890x5"
      - series: 'lockd_lock_overdue_after_seconds{job="lockd",instance="n1",namespace="jobs",lock="ends"}'
        values: "_x15 3600x5"
    promql_expr_test:
      - expr: sum by (lock) (count_over_time(ALERTS{alertname=~"LockdJob.*",alertstate="firing"}[2d]))
        eval_time: 20m
        exp_samples:
          - {labels: '{lock="hangs"}', value: 17}
          - {labels: '{lock="ends"}', value: 11}
    alert_rule_test:
      - alertname: LockdJobOverdue
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: ticket, job: lockd, namespace: jobs, lock: hangs}
            exp_annotations:
              summary: The job jobs/hangs is overdue
              description: Its first run has not ended within its overdue_after, or that is not a time.
              runbook_url: /user/runbook.html#lockdjoboverdue

  - name: a job is retired in minute 5, and an outage does not bring it back
    interval: 1m
    input_series:
      - series: 'up{job="lockd",instance="n1"}'
        values: "1x5 0x14"
      - series: 'lockd_group_ring_ratio{job="lockd",instance="n1",group="1"}'
        values: "1x5 stale"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",instance="n1",namespace="jobs",lock="a"}'
        values: "-7200x4 stale"
      - series: 'lockd_lock_last_run_succeeded{job="lockd",instance="n1",namespace="jobs",lock="a"}'
        values: "0x4 stale"
      - series: 'lockd_lock_overdue_after_seconds{job="lockd",instance="n1",namespace="jobs",lock="a"}'
        values: "3600x4 stale"
    promql_expr_test:
      - expr: sum by (alertname) (count_over_time(ALERTS{alertname=~"LockdJob.*",alertstate="firing"}[2d]))
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="LockdJobOverdue"}', value: 4}
          - {labels: '{alertname="LockdJobRunFailed"}', value: 4}

  - name: a retired job is still a named lock
    interval: 1m
    input_series:
      - series: 'up{job="lockd",instance="n1"}'
        values: "1x20"
      - series: 'lockd_group_ring_ratio{job="lockd",instance="n1",group="1"}'
        values: "1x20"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",instance="n1",namespace="jobs",lock="a"}'
        values: "-7200x20"
      - series: 'lockd_lock_last_run_succeeded{job="lockd",instance="n1",namespace="jobs",lock="a"}'
        values: "0x20"
      - series: 'lockd_lock_overdue_after_seconds{job="lockd",instance="n1",namespace="jobs",lock="a"}'
        values: "3600x4 stale"
    promql_expr_test:
      - expr: sum by (alertname) (count_over_time(ALERTS{alertname=~"LockdJob.*",alertstate="firing"}[2d]))
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="LockdJobOverdue"}', value: 4}
          - {labels: '{alertname="LockdJobRunFailed"}', value: 4}

  - name: a retirement counts once another group has a leader again, in minute 10
    interval: 1m
    input_series:
      - series: 'up{job="lockd",instance="n1"}'
        values: "1x20"
      - series: 'lockd_group_ring_ratio{job="lockd",instance="n1",group="1"}'
        values: "0.5x20"
      - series: 'lockd_group_ring_ratio{job="lockd",instance="n2",group="2"}'
        values: "_x10 0.5x10"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",instance="n1",namespace="jobs",lock="a"}'
        values: "-7200x4 stale"
      - series: 'lockd_lock_last_run_succeeded{job="lockd",instance="n1",namespace="jobs",lock="a"}'
        values: "0x4 stale"
      - series: 'lockd_lock_overdue_after_seconds{job="lockd",instance="n1",namespace="jobs",lock="a"}'
        values: "3600x4 stale"
    promql_expr_test:
      - expr: sum by (alertname) (count_over_time(ALERTS{alertname=~"LockdJob.*",alertstate="firing"}[2d]))
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="LockdJobOverdue"}', value: 9}
          - {labels: '{alertname="LockdJobRunFailed"}', value: 9}

  - name: two groups leave jobs out until minute 15, through an election
    interval: 1m
    input_series:
      - series: 'up{job="lockd",instance="n1"}'
        values: "1x20"
      - series: 'lockd_group_ring_ratio{job="lockd",instance="n1",group="1"}'
        values: "0.5x20"
      - series: 'lockd_jobs_left_out{job="lockd",instance="n1",group="1"}'
        values: "3x4 0x15"
      - series: 'lockd_jobs_evicted_total{job="lockd",instance="n1",group="1"}'
        values: "0x20"
      - series: 'lockd_group_ring_ratio{job="lockd",instance="n2",group="2"}'
        values: "0.5x2 stale _x8 0.5x8"
      - series: 'lockd_jobs_left_out{job="lockd",instance="n2",group="2"}'
        values: "7x2 stale _x8 7x2 0x5"
      - series: 'lockd_jobs_evicted_total{job="lockd",instance="n2",group="2"}'
        values: "0x2 stale _x8 0x8"
    promql_expr_test:
      - expr: sum by (alertname) (count_over_time(ALERTS{alertname=~"LockdJob.*",alertstate="firing"}[2d]))
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="LockdJobsUnmonitored"}', value: 14}
