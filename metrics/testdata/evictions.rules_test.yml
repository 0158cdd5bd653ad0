rule_files: [../../deploy/lockd.rules.yml]
evaluation_interval: 1h

tests:
  - name: evictions before the first scrape, and in hour 30, each count for a day
    interval: 1h
    input_series:
      - series: 'up{job="lockd",instance="n1"}'
        values: "1x60"
      - series: 'lockd_group_ring_ratio{job="lockd",instance="n1",group="1"}'
        values: "1x60"
      - series: 'lockd_jobs_left_out{job="lockd",instance="n1",group="1"}'
        values: "0x60"
      - series: 'lockd_jobs_evicted_total{job="lockd",instance="n1",group="1"}'
        values: "5x29 7x30"
    promql_expr_test:
      - expr: count(ALERTS{alertname="LockdJobsUnmonitored",alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{}', value: 1}]
      - expr: count(ALERTS{alertname="LockdJobsUnmonitored",alertstate="firing"})
        eval_time: 23h
        exp_samples: [{labels: '{}', value: 1}]
      - expr: count(ALERTS{alertname="LockdJobsUnmonitored",alertstate="firing"})
        eval_time: 25h
        exp_samples: []
      - expr: count(ALERTS{alertname="LockdJobsUnmonitored",alertstate="firing"})
        eval_time: 31h
        exp_samples: [{labels: '{}', value: 1}]
      - expr: count(ALERTS{alertname="LockdJobsUnmonitored",alertstate="firing"})
        eval_time: 52h
        exp_samples: [{labels: '{}', value: 1}]
      - expr: count(ALERTS{alertname="LockdJobsUnmonitored",alertstate="firing"})
        eval_time: 55h
        exp_samples: []
