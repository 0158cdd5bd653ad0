# promtool test rules lockd.locks.rules_test.yml
#
# Each test has several clusters with the same lock, which are named after what happens to them.
rule_files: [lockd.rules.yml, lockd.locks.rules.yml]
group_eval_order: [lockd-locks, lockd] # the order in which the examples learn of an outage late
evaluation_interval: 2m

tests:
  - name: nobody leads
    interval: 2m
    input_series:
      # The lock is free at one scrape.
      - series: 'lockd_lock_holders{job="lockd",cluster="handover",instance="n1",namespace="services",lock="leader"}'
        values: "1 1 0 1x17"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="handover",instance="n1",namespace="services",lock="leader"}'
        values: "0x20"
      # The group has no leader for a while, and then another one.
      - series: 'lockd_lock_holders{job="lockd",cluster="election",instance="n1",namespace="services",lock="leader"}'
        values: "1 1 stale"
      - series: 'lockd_lock_holders{job="lockd",cluster="election",instance="n2",namespace="services",lock="leader"}'
        values: "_x5 1x15"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="election",instance="n2",namespace="services",lock="leader"}'
        values: "0x20"
      # After a move, the former leader reports a free lock for two scrapes.
      - series: 'lockd_lock_holders{job="lockd",cluster="move",instance="n1",namespace="services",lock="leader"}'
        values: "1 1 0 0 stale"
      - series: 'lockd_lock_holders{job="lockd",cluster="move",instance="n2",namespace="services",lock="leader"}'
        values: "_x2 1x18"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="move",instance="n2",namespace="services",lock="leader"}'
        values: "0x20"
      # The lock stays free through an election, until minute 30. This cluster has no label.
      - series: 'lockd_lock_holders{job="lockd",instance="n1",namespace="services",lock="leader"}'
        values: "1 0 0 0 stale"
      - series: 'lockd_lock_holders{job="lockd",instance="n2",namespace="services",lock="leader"}'
        values: "_x6 0x8 1x5"
      - series: 'lockd_lock_grants_total{job="lockd",instance="n2",namespace="services",lock="leader"}'
        values: "0x20"
      - {series: 'up{job="lockd",cluster="free-then-down",instance="n1"}', values: "1x3 0x16"}
      - series: 'lockd_lock_holders{job="lockd",cluster="free-then-down",instance="n1",namespace="services",lock="leader"}'
        values: "1 0 0 0 stale"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="free-then-down",instance="n1",namespace="services",lock="leader"}'
        values: "0x3 stale"
      - {series: 'up{job="lockd",cluster="held-then-down",instance="n1"}', values: "1x3 0x16"}
      - series: 'lockd_lock_holders{job="lockd",cluster="held-then-down",instance="n1",namespace="services",lock="leader"}'
        values: "1x3 stale"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="held-then-down",instance="n1",namespace="services",lock="leader"}'
        values: "0x3 stale"
      - {series: 'up{job="lockd",cluster="no-longer-named",instance="n1"}', values: "1x20"}
      - series: 'lockd_lock_holders{job="lockd",cluster="no-longer-named",instance="n1",namespace="services",lock="leader"}'
        values: "1 0 0 0 stale"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="no-longer-named",instance="n1",namespace="services",lock="leader"}'
        values: "0x3 stale"
    promql_expr_test:
      - expr: count by (cluster) (count_over_time(ALERTS{alertname="LockdNobodyLeads",alertstate="firing"}[40m]))
        eval_time: 40m
        exp_samples:
          - {labels: '{}', value: 1}
          - {labels: '{cluster="free-then-down"}', value: 1}
          - {labels: '{cluster="no-longer-named"}', value: 1}
      - expr: count by (cluster) (ALERTS{alertname="LockdNobodyLeads",alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{}', value: 1}
          - {labels: '{cluster="free-then-down"}', value: 1}
          - {labels: '{cluster="no-longer-named"}', value: 1}
      - expr: count by (cluster) (ALERTS{alertname="LockdNobodyLeads",alertstate="firing"})
        eval_time: 28m
        exp_samples:
          - {labels: '{}', value: 1}
          - {labels: '{cluster="free-then-down"}', value: 1}
      - expr: count by (cluster) (ALERTS{alertname="LockdNobodyLeads",alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - {labels: '{cluster="free-then-down"}', value: 1}

  - name: a job runs for too long
    interval: 2m
    input_series:
      - series: 'lockd_lock_hold_seconds{job="lockd",cluster="in-time",instance="n1",namespace="jobs",lock="nightly"}'
        values: "2100+120x5 0x14"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="in-time",instance="n1",namespace="jobs",lock="nightly"}'
        values: "1x20"
      # The job hangs through an election, and is stopped in minute 30.
      - series: 'lockd_lock_hold_seconds{job="lockd",cluster="hangs",instance="n1",namespace="jobs",lock="nightly"}'
        values: "2600+120x3 stale"
      - series: 'lockd_lock_hold_seconds{job="lockd",cluster="hangs",instance="n2",namespace="jobs",lock="nightly"}'
        values: "_x6 3320+120x8 0x5"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="hangs",instance="n2",namespace="jobs",lock="nightly"}'
        values: "0x20"
      # Two leaders report the same hold.
      - series: 'lockd_lock_hold_seconds{job="lockd",cluster="move",instance="n1",namespace="jobs",lock="nightly"}'
        values: "1400+120x3 stale"
      - series: 'lockd_lock_hold_seconds{job="lockd",cluster="move",instance="n2",namespace="jobs",lock="nightly"}'
        values: "1400+120x10 0x9"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="move",instance="n2",namespace="jobs",lock="nightly"}'
        values: "0x20"
      - {series: 'up{job="lockd",cluster="hangs-then-down",instance="n1"}', values: "1x3 0x16"}
      - series: 'lockd_lock_hold_seconds{job="lockd",cluster="hangs-then-down",instance="n1",namespace="jobs",lock="nightly"}'
        values: "2600+120x3 stale"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="hangs-then-down",instance="n1",namespace="jobs",lock="nightly"}'
        values: "1x3 stale"
    promql_expr_test:
      - expr: count by (cluster) (count_over_time(ALERTS{alertname="LockdJobRunsTooLong",alertstate="firing"}[40m]))
        eval_time: 40m
        exp_samples:
          - {labels: '{cluster="hangs"}', value: 1}
          - {labels: '{cluster="hangs-then-down"}', value: 1}
      - expr: count by (cluster) (ALERTS{alertname="LockdJobRunsTooLong",alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{cluster="hangs"}', value: 1}
          - {labels: '{cluster="hangs-then-down"}', value: 1}
      - expr: count by (cluster) (ALERTS{alertname="LockdJobRunsTooLong",alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - {labels: '{cluster="hangs-then-down"}', value: 1}

  - name: a job has not run for a day # 30 samples are an hour
    interval: 2m
    input_series:
      # The job runs in hours 1 and 25, too briefly for a scrape to see its holder.
      - series: 'lockd_lock_grants_total{job="lockd",cluster="daily",instance="n1",namespace="jobs",lock="nightly"}'
        values: "0x29 1x719 2x90"
      # The second run counts on another node, and the first node restarts.
      - series: 'lockd_lock_grants_total{job="lockd",cluster="election",instance="n1",namespace="jobs",lock="nightly"}'
        values: "0x29 1x99 stale 0x709"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="election",instance="n2",namespace="jobs",lock="nightly"}'
        values: "0x749 1x90"
      # The node restarts just before the second run, so that its counter seems not to change.
      - series: 'lockd_lock_grants_total{job="lockd",cluster="restart",instance="n1",namespace="jobs",lock="nightly"}'
        values: "0x29 1x810"
      - series: 'lockd_lock_holders{job="lockd",cluster="restart",instance="n1",namespace="jobs",lock="nightly"}'
        values: "0x749 1 0x89"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="named-in-hour-4",instance="n1",namespace="jobs",lock="nightly"}'
        values: "_x120 0x720"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="never-runs",instance="n1",namespace="jobs",lock="nightly"}'
        values: "0x840"
      # The second run is missed, a node restarts, and the job is run by hand in hour 27.
      - series: 'lockd_lock_grants_total{job="lockd",cluster="missed",instance="n1",namespace="jobs",lock="nightly"}'
        values: "0x29 1x99 stale 0x678 1x30"
      - {series: 'up{job="lockd",cluster="down-since-hour-2",instance="n1"}', values: "1x59 0x780"}
      - series: 'lockd_lock_grants_total{job="lockd",cluster="down-since-hour-2",instance="n1",namespace="jobs",lock="nightly"}'
        values: "0x29 1x29 stale"
      - {series: 'up{job="lockd",cluster="missed-then-down",instance="n1"}', values: "1x799 0x40"}
      - series: 'lockd_lock_grants_total{job="lockd",cluster="missed-then-down",instance="n1",namespace="jobs",lock="nightly"}'
        values: "0x799 stale"
    promql_expr_test:
      - expr: count by (cluster) (count_over_time(ALERTS{alertname="LockdJobNotRun",alertstate="firing"}[25h]))
        eval_time: 25h
      - expr: count by (cluster) (count_over_time(ALERTS{alertname="LockdJobNotRun",alertstate="firing"}[28h]))
        eval_time: 28h
        exp_samples:
          - {labels: '{cluster="never-runs"}', value: 1}
          - {labels: '{cluster="missed"}', value: 1}
          - {labels: '{cluster="missed-then-down"}', value: 1}
      - expr: count by (cluster) (ALERTS{alertname="LockdJobNotRun",alertstate="firing"})
        eval_time: 28h
        exp_samples:
          - {labels: '{cluster="never-runs"}', value: 1}
          - {labels: '{cluster="missed-then-down"}', value: 1}

  # The tests begin at the Unix time 0, so earlier successes are negative. They count the evaluations at which an alert
  # fires, which shows any gap.
  - name: a job has not succeeded
    interval: 2m
    input_series:
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",cluster="in-time",instance="n1",namespace="jobs",lock="nightly"}'
        values: "-89000x4 600x15"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="in-time",instance="n1",namespace="jobs",lock="nightly"}'
        values: "0x20"
      # It is overdue from minute 2, through an election, until it succeeds in minute 36.
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",cluster="election",instance="n1",namespace="jobs",lock="nightly"}'
        values: "-89940x7 stale"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",cluster="election",instance="n2",namespace="jobs",lock="nightly"}'
        values: "_x13 -89940x4 2100x2"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="election",instance="n2",namespace="jobs",lock="nightly"}'
        values: "0x20"
      - {series: 'up{job="lockd",cluster="late-then-down",instance="n1"}', values: "1x7 0x12"}
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",cluster="late-then-down",instance="n1",namespace="jobs",lock="nightly"}'
        values: "-89940x7 stale"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="late-then-down",instance="n1",namespace="jobs",lock="nightly"}'
        values: "0x7 stale"
      # Its limit passes in minute 20, when no node is scraped. It may have succeeded since.
      - {series: 'up{job="lockd",cluster="down-then-late",instance="n1"}', values: "1x2 0x17"}
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",cluster="down-then-late",instance="n1",namespace="jobs",lock="nightly"}'
        values: "-88860x2 stale"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="down-then-late",instance="n1",namespace="jobs",lock="nightly"}'
        values: "0x2 stale"
      # The clock of the last success was ahead by a month, or by less than an hour.
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",cluster="far-ahead",instance="n1",namespace="jobs",lock="nightly"}'
        values: "2592000x20"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="far-ahead",instance="n1",namespace="jobs",lock="nightly"}'
        values: "0x20"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",cluster="just-ahead",instance="n1",namespace="jobs",lock="nightly"}'
        values: "3500+120x20"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="just-ahead",instance="n1",namespace="jobs",lock="nightly"}'
        values: "0x20"
      - {series: 'up{job="lockd",cluster="good-then-down",instance="n1"}', values: "1x2 0x17"}
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",cluster="good-then-down",instance="n1",namespace="jobs",lock="nightly"}'
        values: "-60x2 stale"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="good-then-down",instance="n1",namespace="jobs",lock="nightly"}'
        values: "0x2 stale"
      - {series: 'up{job="lockd",cluster="no-longer-named",instance="n1"}', values: "1x20"}
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",cluster="no-longer-named",instance="n1",namespace="jobs",lock="nightly"}'
        values: "-89940x2 stale"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="no-longer-named",instance="n1",namespace="jobs",lock="nightly"}'
        values: "0x2 stale"
    promql_expr_test:
      - expr: sum by (cluster) (count_over_time(ALERTS{alertname="LockdJobNotSucceeded",alertstate="firing"}[1h]))
        eval_time: 40m
        exp_samples:
          - {labels: '{cluster="election"}', value: 12}
          - {labels: '{cluster="late-then-down"}', value: 15}
          - {labels: '{cluster="far-ahead"}', value: 16}

  - name: the last success of a forgotten job is remembered
    interval: 2m
    input_series:
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",cluster="forgotten",instance="n1",namespace="jobs",lock="nightly"}'
        values: "0 100 0x8"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="forgotten",instance="n1",namespace="jobs",lock="nightly"}'
        values: "0x10"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",cluster="never-run",instance="n1",namespace="jobs",lock="nightly"}'
        values: "0x10"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="never-run",instance="n1",namespace="jobs",lock="nightly"}'
        values: "0x10"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",cluster="not-named",instance="n1",namespace="jobs",lock="nightly"}'
        values: "100x10"
    promql_expr_test:
      - expr: sum by (cluster) (lock:lockd_lock_last_success_timestamp_seconds:last)
        eval_time: 20m
        exp_samples:
          - {labels: '{cluster="forgotten"}', value: 100}
          - {labels: '{cluster="never-run"}', value: 0}

  - name: the name of a job is misspelled
    interval: 2m
    input_series:
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",cluster="production",instance="n1",namespace="jobs",lock="nighlty"}'
        values: "0+120x760"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="production",instance="n1",namespace="jobs",lock="nighlty"}'
        values: "0x760"
    alert_rule_test:
      - alertname: LockdJobNotSucceeded
        eval_time: 25h14m
        exp_alerts:
          - exp_labels: {severity: ticket, name: jobs/nightly}
            exp_annotations:
              summary: lockd does not report a job that an alert names
              description: Compare the name in this alert's rule with --metrics-locks.
              runbook_url: /user/runbook.html#lockdjobnotsucceeded

  - name: a job fails
    interval: 2m
    input_series:
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",cluster="never-run",instance="n1",namespace="jobs",lock="nightly"}'
        values: "0x20"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",cluster="succeeds",instance="n1",namespace="jobs",lock="nightly"}'
        values: "1x20"
      - series: 'lockd_lock_last_run_succeeded{job="lockd",cluster="succeeds",instance="n1",namespace="jobs",lock="nightly"}'
        values: "1x20"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="never-run",instance="n1",namespace="jobs",lock="nightly"}'
        values: "0x20"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="succeeds",instance="n1",namespace="jobs",lock="nightly"}'
        values: "0x20"
      # It fails in minute 4, and succeeds in minute 30, after an election.
      - series: 'lockd_lock_last_run_succeeded{job="lockd",cluster="election",instance="n1",namespace="jobs",lock="nightly"}'
        values: "1 1 0 0 stale"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",cluster="election",instance="n1",namespace="jobs",lock="nightly"}'
        values: "1x3 stale"
      - series: 'lockd_lock_last_run_succeeded{job="lockd",cluster="election",instance="n2",namespace="jobs",lock="nightly"}'
        values: "_x9 0x5 1x5"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",cluster="election",instance="n2",namespace="jobs",lock="nightly"}'
        values: "_x9 1x11"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="election",instance="n2",namespace="jobs",lock="nightly"}'
        values: "0x20"
      - {series: 'up{job="lockd",cluster="failed-then-down",instance="n1"}', values: "1x3 0x16"}
      - series: 'lockd_lock_last_run_succeeded{job="lockd",cluster="failed-then-down",instance="n1",namespace="jobs",lock="nightly"}'
        values: "1 1 0 0 stale"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",cluster="failed-then-down",instance="n1",namespace="jobs",lock="nightly"}'
        values: "1x3 stale"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="failed-then-down",instance="n1",namespace="jobs",lock="nightly"}'
        values: "0x3 stale"
      # The history is lost in minute 8, which does not make up for the failure.
      - series: 'lockd_lock_last_run_succeeded{job="lockd",cluster="reset",instance="n1",namespace="jobs",lock="nightly"}'
        values: "1 1 0 0 stale"
      - series: 'lockd_lock_last_success_timestamp_seconds{job="lockd",cluster="reset",instance="n1",namespace="jobs",lock="nightly"}'
        values: "1x3 0x4 stale"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="reset",instance="n1",namespace="jobs",lock="nightly"}'
        values: "0x20"
    promql_expr_test:
      - expr: sum by (cluster) (count_over_time(ALERTS{alertname="LockdJobFailed",alertstate="firing"}[1h]))
        eval_time: 40m
        exp_samples:
          - {labels: '{cluster="election"}', value: 12}
          - {labels: '{cluster="failed-then-down"}', value: 18}
          - {labels: '{cluster="reset"}', value: 18}

  - name: leaders crash
    interval: 2m
    input_series:
      - series: 'lockd_lock_grants_total{job="lockd",cluster="fast",instance="n1",namespace="services",lock="leader"}'
        values: "0+35x8 280x11"
      # Two candidates each restart every five minutes.
      - series: 'lockd_lock_grants_total{job="lockd",cluster="backed-off",instance="n1",namespace="services",lock="leader"}'
        values: "0 1 2 3 4 4 5 6 7 8 8 9 10 11 12 12 13 14 15 16 16"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="deployment",instance="n1",namespace="services",lock="leader"}'
        values: "0 0 2 4 5x16"
      - {series: 'up{job="lockd",cluster="fast-then-down",instance="n1"}', values: "1x8 0x11"}
      - series: 'lockd_lock_grants_total{job="lockd",cluster="fast-then-down",instance="n1",namespace="services",lock="leader"}'
        values: "0+35x8 stale"
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="LockdLeaderCrashLoop",alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{cluster="fast"}', value: 1}
          - {labels: '{cluster="fast-then-down"}', value: 1}
      - expr: count by (cluster) (ALERTS{alertname="LockdLeaderCrashLoop",alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - {labels: '{cluster="backed-off"}', value: 1}
          - {labels: '{cluster="fast-then-down"}', value: 1}
      - expr: count_over_time(ALERTS{cluster="deployment",alertstate="firing"}[1h])
        eval_time: 40m

  # No scrape falls on the edge of a range.
  - name: two candidates each restart every five minutes
    interval: 1m1ms
    input_series:
      - series: 'lockd_lock_grants_total{job="lockd",cluster="in-turn",instance="n1",namespace="services",lock="leader"}'
        values: "0 0 0 1 1 2 2 2 3 3 4 4 4 5 5 6 6 6 7 7 8 8 8 9 9 10 10 10 11 11 12 12 12 13 13 14 14 14 15 15 16 16"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="together",instance="n1",namespace="services",lock="leader"}'
        values: "0x4 2x4 4x4 6x4 8x4 10x4 12x4 14x4 16x4"
      - series: 'lockd_lock_grants_total{job="lockd",cluster="six-replicas",instance="n1",namespace="services",lock="leader"}'
        values: "0+1x6 6x35"
    promql_expr_test:
      - expr: count by (cluster) (max_over_time(ALERTS{alertname="LockdLeaderCrashLoop",alertstate="firing"}[1h]))
        eval_time: 40m
        exp_samples:
          - {labels: '{cluster="in-turn"}', value: 1}
          - {labels: '{cluster="together"}', value: 1}
