# Example alerts for your own locks. List the locks in --metrics-locks on every node, put their names and your limits
# into the alerts of a copy of this file, and load it beside lockd.rules.yml.
#
# A job with --every, or with the metadata overdue_after, needs none of this: lockd.rules.yml reports it if it fails or
# is overdue.
groups:
  - name: lockd-locks
    rules:
      # These rules serve all locks and need no change. A lock has no gauges while its group has no leader, so they keep
      # the last values. Otherwise each election would restart an alert, and an outage would clear it.
      - record: lock:lockd_lock_grants_total:named
        expr: |
          group by (job, cluster, namespace, lock) (last_over_time(lockd_lock_grants_total[5m]))
          or lock:lockd_lock_grants_total:named and on (job, cluster) cluster:up:outage
      - record: lock:lockd_lock_holders:last
        expr: |
          max by (job, cluster, namespace, lock) (lockd_lock_holders)
          or lock:lockd_lock_holders:last and lock:lockd_lock_grants_total:named
      - record: lock:lockd_lock_hold_seconds:last
        expr: |
          max by (job, cluster, namespace, lock) (lockd_lock_hold_seconds)
          or lock:lockd_lock_hold_seconds:last and lock:lockd_lock_grants_total:named

      # The next three rules look back a day for their own results, so that they also outlast a stop of Prometheus. That
      # would be costly for all monitored jobs, so they take only named locks. A job that lockd's history has forgotten
      # looks like one that has never run, so what Prometheus remembers comes first.
      - record: lock:lockd_lock_last_success_timestamp_seconds:last
        expr: |
          max by (job, cluster, namespace, lock) (lockd_lock_last_success_timestamp_seconds) != 0
            and lock:lockd_lock_grants_total:named
          or last_over_time(lock:lockd_lock_last_success_timestamp_seconds:last[1d])
            and lock:lockd_lock_grants_total:named
          or last_over_time(lock:lockd_lock_last_success_timestamp_seconds:last[1d])
            and on (job, cluster) cluster:up:outage
          or max by (job, cluster, namespace, lock) (lockd_lock_last_success_timestamp_seconds)
            and lock:lockd_lock_grants_total:named
      # The time since the last success. It stands still while no leader reports the job, which may be succeeding. It is
      # infinite for a success more than an hour ahead, which is from a wrong clock.
      - record: lock:lockd_lock_last_success_timestamp_seconds:age
        expr: |
          (time() - lock:lockd_lock_last_success_timestamp_seconds:last >= -3600
            or lock:lockd_lock_last_success_timestamp_seconds:last + Inf)
            and on (job, cluster, namespace, lock) lockd_lock_last_success_timestamp_seconds
          or last_over_time(lock:lockd_lock_last_success_timestamp_seconds:age[1d])
            and lock:lockd_lock_last_success_timestamp_seconds:last
      # 1 for a job that has never run, and so has not failed.
      - record: lock:lockd_lock_last_run_succeeded:last
        expr: |
          (min by (job, cluster, namespace, lock) (lockd_lock_last_run_succeeded)
            or last_over_time(lock:lockd_lock_last_run_succeeded:last[1d])
            or group by (job, cluster, namespace, lock) (lockd_lock_last_success_timestamp_seconds))
          and lock:lockd_lock_last_success_timestamp_seconds:last

      # Exists for a lock that keeps changing hands. Two candidates that each restart every five minutes are enough, even
      # if they do so together: the first range then has at least four grants, and the second at least one.
      - record: lock:lockd_lock_grants_total:frequent
        expr: |
          sum by (job, cluster, namespace, lock) (increase(lockd_lock_grants_total[15m])) > 3.5
            and sum by (job, cluster, namespace, lock) (increase(lockd_lock_grants_total[7m])) > 0
          or lock:lockd_lock_grants_total:frequent and on (job, cluster) cluster:up:outage

      # Exists for a lock that nobody has acquired or held for 25h, and has been listed for that long. A node that
      # restarts can lose a grant before it is scraped, so a holder also counts as a run. It cannot begin to exist
      # while no node reports the lock. For a job with another period, copy this rule and its alert, and replace every
      # 25h in them.
      - record: lock:lockd_lock_grants_total:none25h
        expr: |
          lock:lockd_lock_grants_total:named and last_over_time(lock:lockd_lock_grants_total:named[1d] offset 25h)
          and on (job, cluster, namespace, lock) (lockd_lock_grants_total or lock:lockd_lock_grants_total:none25h)
          unless sum by (job, cluster, namespace, lock) (increase(lockd_lock_grants_total[25h])) > 0
          unless max by (job, cluster, namespace, lock) (max_over_time(lockd_lock_holders[25h])) > 0

      - alert: LockdNobodyLeads
        expr: lock:lockd_lock_holders:last{namespace="services", lock="leader"} == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}Nobody holds {{ $labels.namespace }}/{{ $labels.lock }}"
          description: "No candidate has acquired {{ $labels.namespace }}/{{ $labels.lock }}, so its service has no leader."
          runbook_url: "{{ $externalURL }}/user/runbook.html#lockdnobodyleads"

      # A deployment hands the lock over a few times, which leaves the second range above before the alert fires.
      - alert: LockdLeaderCrashLoop
        expr: lock:lockd_lock_grants_total:frequent{namespace="services", lock="leader"}
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}No leader keeps {{ $labels.namespace }}/{{ $labels.lock }}"
          description: "{{ $labels.namespace }}/{{ $labels.lock }} was granted about {{ $value | printf \"%.0f\" }} times within 15 minutes. Its leaders may crash after they start."
          runbook_url: "{{ $externalURL }}/user/runbook.html#lockdleadercrashloop"

      # The limit is in seconds: a little more than the job's period. A name that no cluster reports counts as a job
      # that has never succeeded, so a misspelling fires too. If several clusters have the job, copy the alert for
      # each, and add the cluster's label to the name. Prometheus restores an alert after its own restart only if the
      # delay is at least 10 minutes.
      - alert: LockdJobNotSucceeded
        expr: |
          (lock:lockd_lock_last_success_timestamp_seconds:age{namespace="jobs", lock="nightly"}
            or on () vector(time())) > 25 * 3600
        for: 10m
        # An unreported lock has no labels, so only this one keeps the copies of the alert apart.
        labels: {severity: ticket, name: jobs/nightly}
        annotations:
          summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}{{ with $labels.lock }}The job {{ $labels.namespace }}/{{ . }} has not succeeded{{ else }}lockd does not report a job that an alert names{{ end }}"
          description: "{{ if not $labels.lock }}Compare the name in this alert's rule with --metrics-locks.{{ else if gt $value 1e18 }}Its last success is dated in the future. Check the clocks of the nodes and of Prometheus.{{ else if gt $value 1e9 }}No success is recorded for it.{{ else }}At the last scrape, its last success was {{ $value | humanizeDuration }} ago.{{ end }}"
          runbook_url: "{{ $externalURL }}/user/runbook.html#lockdjobnotsucceeded"

      - alert: LockdJobFailed
        expr: lock:lockd_lock_last_run_succeeded:last{namespace="jobs", lock="nightly"} == 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}The job {{ $labels.namespace }}/{{ $labels.lock }} has failed"
          description: "Its last run exited with an error or lost its lock. lockd history {{ $labels.namespace }}/{{ $labels.lock }} shows which."
          runbook_url: "{{ $externalURL }}/user/runbook.html#lockdjobfailed"

      # Only for callers that report no exit status, in place of the two alerts above. It counts a failure as a run,
      # and never fires if the period exceeds Prometheus's retention, or if the name is misspelled.
      - alert: LockdJobNotRun
        expr: lock:lockd_lock_grants_total:none25h{namespace="jobs", lock="nightly"}
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}The job {{ $labels.namespace }}/{{ $labels.lock }} has not run for 25h"
          description: "Nobody has held {{ $labels.namespace }}/{{ $labels.lock }} for 25h."
          runbook_url: "{{ $externalURL }}/user/runbook.html#lockdjobnotrun"

      # Choose a limit above the job's usual time and a few minutes below its --max-time. A job whose host has died
      # keeps its lock for its --hold, and so can fire this alert too.
      - alert: LockdJobRunsTooLong
        expr: lock:lockd_lock_hold_seconds:last{namespace="jobs", lock="nightly"} > 45 * 60
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}The job {{ $labels.namespace }}/{{ $labels.lock }} has run for too long"
          description: "{{ $labels.namespace }}/{{ $labels.lock }} has been held for {{ $value | humanizeDuration }}."
          runbook_url: "{{ $externalURL }}/user/runbook.html#lockdjobrunstoolong"
