# Evaluations are further apart than a query looks back, so each is like the first after a long stop of Prometheus.
rule_files: [../../deploy/lockd.rules.yml, ../../deploy/lockd.locks.rules.yml]
group_eval_order: [lockd, lockd-locks]
evaluation_interval: 10m

tests:
  - name: the alerts of a job outlast stops of Prometheus while lockd is down
    interval: 10m
    input_series:
      - {series: 'up{job="lockd",instance="n1"}', values: "1 0x5"}
      - series: 'lockd_lock_grants_total{job="lockd",instance="n1",namespace="jobs",lock="nightly"}'
        values: "0 stale"
      - series: 'lockd_lock_last_run_succeeded{job="lockd",instance="n1",namespace="jobs",lock="nightly"}'
        values: "0 stale"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",instance="n1",namespace="jobs",lock="nightly"}'
        values: "-90600 stale"
    alert_rule_test:
      - alertname: LockdJobNotSucceeded
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: ticket, name: jobs/nightly, job: lockd, namespace: jobs, lock: nightly}
            exp_annotations:
              summary: The job jobs/nightly has not succeeded
              description: At the last scrape, its last success was 1d 1h 10m 0s ago.
              runbook_url: /user/runbook.html#lockdjobnotsucceeded
    promql_expr_test:
      - expr: count(ALERTS{alertname="LockdJobFailed",alertstate="firing"})
        eval_time: 50m
        exp_samples: [{labels: '{}', value: 1}]
