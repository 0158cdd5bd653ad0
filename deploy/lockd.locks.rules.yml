# Example alerts for your own locks. List the locks in --metrics-locks on every node, put their names and your limits
# into the three alerts of a copy of this file, and load it beside lockd.rules.yml.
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

      # Exists for a lock that nobody has acquired or held for 25h, and has been listed for that long. A node that
      # restarts can lose a grant before it is scraped, so a holder also counts as a run. For a job with another
      # period, copy this rule and its alert, and replace every 25h in them.
      - record: lock:lockd_lock_grants_total:none25h
        expr: |
          lock:lockd_lock_grants_total:named and last_over_time(lock:lockd_lock_grants_total:named[1d] offset 25h)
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

      - alert: LockdJobNotRun
        expr: lock:lockd_lock_grants_total:none25h{namespace="jobs", lock="nightly"}
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}The job {{ $labels.namespace }}/{{ $labels.lock }} has not run for 25h"
          description: "Nobody has held {{ $labels.namespace }}/{{ $labels.lock }} for 25h."
          runbook_url: "{{ $externalURL }}/user/runbook.html#lockdjobnotrun"

      # Choose a limit above the job's --hold, for which a crashed job keeps its lock, and below its --max-time.
      - alert: LockdJobRunsTooLong
        expr: lock:lockd_lock_hold_seconds:last{namespace="jobs", lock="nightly"} > 90 * 60
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}The job {{ $labels.namespace }}/{{ $labels.lock }} has run for too long"
          description: "{{ $labels.namespace }}/{{ $labels.lock }} has been held for {{ $value | humanizeDuration }}."
          runbook_url: "{{ $externalURL }}/user/runbook.html#lockdjobrunstoolong"
