# Availability of a deployment's nodes. A deployment is one job in one namespace.
#
# `job:rookery_nodes:expected` is optional. The chart records it for its release; docs/operations/alerts/README.md shows how to
# declare it without the chart.
groups:
  - name: rookery-availability
    rules:
      # 1 if the node is in the state `serving` and passes all readiness gates, otherwise 0.
      - record: instance:rookery_serving:bool
        expr: |
          0 * min by (namespace, job, instance, pod) (rookery_ready == 0)
          or max by (namespace, job, instance, pod) (rookery_lifecycle_state{state="serving"})
      - record: job:rookery_nodes:running
        expr: count by (namespace, job) (rookery_build_info)
      # The deployments that should exist: declared, seen within a week, or seen earlier and still among the scrape targets.
      - record: job:rookery_deployment:info
        expr: |
          group by (namespace, job) (
            job:rookery_nodes:expected
            or last_over_time(job:rookery_nodes:running[7d])
            or (up and on (namespace, job) last_over_time(job:rookery_deployment:info[1d]))
          )
          unless on (namespace, job) job:rookery_nodes:expected == 0
      - record: job:rookery_nodes:serving
        expr: sum by (namespace, job) (instance:rookery_serving:bool) or 0 * job:rookery_deployment:info
      - record: job:rookery_nodes:members
        expr: max by (namespace, job) (sum by (namespace, job, instance) (rookery_raft_members))
      - record: job:rookery_nodes:desired
        expr: max by (namespace, job) (job:rookery_nodes:expected) or job:rookery_nodes:members
      # Positive after a scale-down, until the removed nodes are decommissioned.
      - record: job:rookery_nodes:surplus
        expr: job:rookery_nodes:members - job:rookery_nodes:desired

      # One alert for absent and for hung nodes: a crash loop alternates between the two, and would reset two timers.
      - alert: RookeryNoNodeServing
        expr: job:rookery_nodes:serving == 0 and on (namespace, job) job:rookery_deployment:info
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: No node is serving clients
          description: 'All nodes of {{ $labels.job }} are absent, pending, unreachable or not ready.'
          runbook_url: https://runbooks.example.com/rookery/RookeryNoNodeServing.md
      # Counts the nodes that served within 5 minutes, because one node is out at almost every moment of a rolling restart.
      - alert: RookeryNodesMissing
        expr: |
          job:rookery_nodes:desired
            - (sum by (namespace, job) (max_over_time(instance:rookery_serving:bool[5m])) > 0)
          > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Fewer nodes are serving than expected
          description: '{{ $value }} of the nodes of {{ $labels.job }} are absent, pending or not ready.'
          runbook_url: https://runbooks.example.com/rookery/RookeryNodesMissing.md
      - alert: RookeryNodeStuck
        expr: rookery_lifecycle_state{state!="serving"} == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A node is stuck starting, joining or draining
          description: '{{ or $labels.pod $labels.instance }} has been {{ $labels.state }} for more than 10 minutes.'
          runbook_url: https://runbooks.example.com/rookery/RookeryNodeStuck.md
      # A restarted container keeps its address. A pod that a rollout replaces is a new instance, and does not count.
      # The second condition ends the alert 10 minutes after the last restart; the kubelet backs off for up to 5.
      - alert: RookeryCrashLooping
        expr: |
          changes(process_start_time_seconds[30m]) > 2
          and changes(process_start_time_seconds[10m]) > 0
          and on (namespace, job) job:rookery_deployment:info
        labels:
          severity: warning
        annotations:
          summary: A node is crash looping
          description: '{{ or $labels.pod $labels.instance }} restarted at least {{ $value }} times in 30 minutes.'
          runbook_url: https://runbooks.example.com/rookery/RookeryCrashLooping.md
      # A fault outlasts its last failure by a little over two minutes. Backups have their own alert, which knows the chart's schedule.
      - alert: RookeryServiceDegraded
        expr: min by (namespace, job, service, cause) (rookery_service_degraded_timestamp_seconds{service=~"handshakes|logins|messages|rooms|uploads"} > 0)
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: A service fails for users
          description: 'The service {{ $labels.service }} of {{ $labels.job }} is degraded since {{ $value | humanizeTimestamp }}: {{ $labels.cause }}.'
          runbook_url: https://runbooks.example.com/rookery/RookeryServiceDegraded.md
      - alert: RookeryServiceDegraded
        expr: min by (namespace, job, service, cause) (rookery_service_degraded_timestamp_seconds{service=~"federation|push|webhooks|directories|components"} > 0)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A service fails for users
          description: 'The service {{ $labels.service }} of {{ $labels.job }} is degraded since {{ $value | humanizeTimestamp }}: {{ $labels.cause }}.'
          runbook_url: https://runbooks.example.com/rookery/RookeryServiceDegraded.md
      # A rolling restart fails at most one round for each node.
      - alert: RookeryProbeFailing
        expr: |
          sum by (namespace, job, step) (rate(rookery_probe_steps_total{result="failed"}[3m]))
            / sum by (namespace, job, step) (rate(rookery_probe_steps_total[3m]))
          > 0.25
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: The probe cannot use the server as a client
          description: 'The step {{ $labels.step }} of the probe of {{ $labels.job }} fails in {{ $value | humanizePercentage }} of its rounds.'
          runbook_url: https://runbooks.example.com/rookery/RookeryProbeFailing.md
      - alert: RookeryProbeMissing
        expr: time() - (max by (namespace, job) (max_over_time(rookery_probe_last_round_timestamp_seconds[6h])) > 0) > 900
        labels:
          severity: warning
        annotations:
          summary: The probe has stopped reporting
          description: 'The probe of {{ $labels.job }} has reported no round for {{ $value | humanizeDuration }}.'
          runbook_url: https://runbooks.example.com/rookery/RookeryProbeMissing.md
