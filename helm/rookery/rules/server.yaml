# Per-node alerts, for standalone servers and cluster nodes.
groups:
  - name: rookery-server
    rules:
      - alert: RookeryDown
        expr: up == 0 and on (namespace, job) job:rookery_deployment:info
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: A node cannot be scraped
          description: 'Prometheus cannot scrape {{ or $labels.pod $labels.instance }}.'
          runbook_url: https://runbooks.example.com/rookery/RookeryDown.md
      - alert: RookeryNotReady
        expr: rookery_ready{gate!="not_draining"} == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: A node is not ready
          description: '{{ or $labels.pod $labels.instance }} is not ready: {{ $labels.gate }}.'
          runbook_url: https://runbooks.example.com/rookery/RookeryNotReady.md
      - alert: RookeryClientsRefused
        expr: sum by (namespace, job, instance, pod, reason) (rate(rookery_connections_rejected_total{reason=~"max_connections|memory"}[5m])) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: A node is at capacity and refuses connections
          description: '{{ or $labels.pod $labels.instance }} refuses {{ $value | humanize }} connections per second: {{ $labels.reason }}.'
          runbook_url: https://runbooks.example.com/rookery/RookeryClientsRefused.md
      - alert: RookeryConnectionsHigh
        expr: sum by (namespace, job, instance, pod) (rookery_connections) / on (namespace, job, instance, pod) rookery_connection_capacity > 0.85
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A node is close to its connection limit
          description: '{{ or $labels.pod $labels.instance }} uses {{ $value | humanizePercentage }} of its connection limit.'
          runbook_url: https://runbooks.example.com/rookery/RookeryConnectionsHigh.md
      # The server refuses clients at 90 %. A limit of 0 means that it could not be detected.
      - alert: RookeryMemoryHigh
        expr: process_resident_memory_bytes / on (namespace, job, instance, pod) (rookery_memory_limit_bytes > 0) > 0.8
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A node is close to its memory limit
          description: '{{ or $labels.pod $labels.instance }} uses {{ $value | humanizePercentage }} of its memory limit.'
          runbook_url: https://runbooks.example.com/rookery/RookeryMemoryHigh.md
      - alert: RookeryOverloaded
        expr: histogram_quantile(0.99, sum by (namespace, job, instance, pod, le) (rate(rookery_runtime_scheduling_lag_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A node is overloaded
          description: 'The p99 scheduling lag on {{ or $labels.pod $labels.instance }} is {{ $value | humanizeDuration }}.'
          runbook_url: https://runbooks.example.com/rookery/RookeryOverloaded.md
      # 1 for a node whose mean scheduling lag is far above the median of the nodes, and otherwise 0.
      - record: instance:rookery_node_slow:bool
        expr: |
          sum by (namespace, job, instance, pod) (rate(rookery_runtime_scheduling_lag_seconds_sum[5m]))
            / sum by (namespace, job, instance, pod) (rate(rookery_runtime_scheduling_lag_seconds_count[5m]))
          > bool on (namespace, job) group_left () 0.05 + 4 * quantile by (namespace, job) (0.5,
            sum by (namespace, job, instance) (rate(rookery_runtime_scheduling_lag_seconds_sum[5m]))
              / sum by (namespace, job, instance) (rate(rookery_runtime_scheduling_lag_seconds_count[5m])))
      - alert: RookeryNodeSlow
        expr: instance:rookery_node_slow:bool == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: One node is much slower than the others
          description: 'The mean scheduling lag on {{ or $labels.pod $labels.instance }} is far above that of the other nodes.'
          runbook_url: https://runbooks.example.com/rookery/RookeryNodeSlow.md
      - alert: RookeryAtCapacity
        expr: |
          sum by (namespace, job) (quantile_over_time(0.5, rookery_admission_waiting_senders{reason="capacity"}[5m])) > 0
          unless on (namespace, job) (instance:rookery_node_slow:bool == 1 or rookery_store_up == 0)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Senders wait because the servers are at capacity
          description: '{{ $value | humanize }} connections to {{ $labels.job }} are not read most of the time. Add capacity to the nodes or to the store.'
          runbook_url: https://runbooks.example.com/rookery/RookeryAtCapacity.md
      - alert: RookeryPanic
        expr: increase(rookery_panics_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: A server task panicked
          description: 'A task panicked on {{ or $labels.pod $labels.instance }}. The log has the source location.'
          runbook_url: https://runbooks.example.com/rookery/RookeryPanic.md
      - alert: RookeryPasswordGuessing
        expr: |
          sum by (namespace, job) (rate(rookery_logins_total{result="auth_failed"}[5m])) > 10
          and
          sum by (namespace, job) (rate(rookery_logins_total{result="auth_failed"}[5m]))
            > 3 * sum by (namespace, job) (rate(rookery_logins_total{result="auth_failed"}[1h] offset 1h))
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Authentication failures have spiked
          description: '{{ $value | humanize }} logins per second at {{ $labels.job }} have a wrong password, over three times the earlier rate.'
          runbook_url: https://runbooks.example.com/rookery/RookeryPasswordGuessing.md
      - alert: RookeryCertificateExpires
        expr: rookery_tls_certificate_not_after_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: A certificate expires within two weeks
          description: 'The certificate of [{{ $labels.certificate }}] at {{ or $labels.pod $labels.instance }} expires in {{ $value | humanizeDuration }}.'
          runbook_url: https://runbooks.example.com/rookery/RookeryCertificateExpires.md
      - alert: RookeryCertificateExpires
        expr: rookery_tls_certificate_not_after_timestamp_seconds - time() < 2 * 86400
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: A certificate expires within two days
          description: 'The certificate of [{{ $labels.certificate }}] at {{ or $labels.pod $labels.instance }} expires in {{ $value | humanizeDuration }}. Clients cannot connect after that.'
          runbook_url: https://runbooks.example.com/rookery/RookeryCertificateExpires.md
      - alert: RookeryConfigNotLoaded
        expr: rookery_config_last_reload_successful{files="settings"} == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Configuration reload failed
          description: '{{ or $labels.pod $labels.instance }} rejected the changed configuration and keeps the previous one.'
          runbook_url: https://runbooks.example.com/rookery/RookeryConfigNotLoaded.md
      - alert: RookeryCertificateNotLoaded
        expr: rookery_config_last_reload_successful{files="certificates"} == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Certificate reload failed
          description: '{{ or $labels.pod $labels.instance }} cannot load the changed TLS files and keeps the previous certificate.'
          runbook_url: https://runbooks.example.com/rookery/RookeryCertificateNotLoaded.md
      # A component is connected to one node of a cluster. "other" is a catch-all label value, not a component.
      - alert: RookeryComponentAway
        expr: max by (namespace, job, component) (rookery_component_connected{component!="other"}) == 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A component is not connected
          description: 'The component {{ $labels.component }} is not connected to {{ $labels.job }}.'
          runbook_url: https://runbooks.example.com/rookery/RookeryComponentAway.md
      # A failed connection counts as 5xx. The minimum count keeps a few failures on an idle gateway from firing the alert.
      - alert: RookerySipProxyFailing
        expr: |
          sum by (namespace, job) (rate(rookery_sip_requests_total{direction="out",status=~"5xx|none"}[10m]))
            / sum by (namespace, job) (rate(rookery_sip_requests_total{direction="out"}[10m])) > 0.5
          and
          sum by (namespace, job) (increase(rookery_sip_requests_total{direction="out",status=~"5xx|none"}[10m])) > 5
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Most requests to SIP proxies fail
          description: '{{ $value | humanizePercentage }} of the SIP requests from {{ $labels.job }} get a 5xx response or none.'
          runbook_url: https://runbooks.example.com/rookery/RookerySipProxyFailing.md
      # The short window of the ratio keeps one failure on an idle server from firing the alert. A dropped event always fires it.
      - alert: RookeryWebhooksFailing
        expr: |
          max by (namespace, job) (
            sum by (namespace, job, kind) (rate(rookery_webhook_requests_total{kind!~"host_events|host_request",result!="ok"}[4m]))
              / sum by (namespace, job, kind) (rate(rookery_webhook_requests_total[4m])) > 0.1
          )
          or
          sum by (namespace, job) (increase(rookery_webhook_events_dropped_total{reason!="disabled"}[15m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Webhook requests fail, or events are dropped
          description: 'The webhook service of {{ $labels.job }} fails or cannot keep up.'
          runbook_url: https://runbooks.example.com/rookery/RookeryWebhooksFailing.md
      # On an idle node, one failure keeps the gauge up for two minutes. The average ignores that, and also a stray success in an outage.
      - alert: RookeryDirectoryDown
        expr: max by (namespace, job) (avg_over_time(rookery_directory_problems{problem="unavailable"}[5m])) > 0.5
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: A directory of external accounts is unavailable
          description: 'Requests from {{ $labels.job }} to a directory fail, so its users cannot log in.'
          runbook_url: https://runbooks.example.com/rookery/RookeryDirectoryDown.md
      - alert: RookeryDirectoryBusy
        expr: sum by (namespace, job) (rate(rookery_directory_requests_total{result="busy"}[4m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Requests to a directory exceed its limits
          description: '{{ $labels.job }} drops {{ $value | humanize }} directory requests per second that have waited too long.'
          runbook_url: https://runbooks.example.com/rookery/RookeryDirectoryBusy.md
      # A slow check lowers the gauge each time it completes.
      - alert: RookeryDirectoryCheckOverdue
        expr: max by (namespace, job) (max_over_time(rookery_directory_problems{problem="overdue"}[5m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The periodic check of a directory is overdue
          description: '{{ $labels.job }} has not checked all users and groups of a directory in time, so disabled users may stay logged in.'
          runbook_url: https://runbooks.example.com/rookery/RookeryDirectoryCheckOverdue.md
      - alert: RookeryDirectoryRevocationsHeld
        expr: max by (namespace, job) (rookery_directory_problems{problem="held"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A directory would log out unusually many users
          description: '{{ $labels.job }} keeps these users logged in until the directory is corrected or an operator confirms.'
          runbook_url: https://runbooks.example.com/rookery/RookeryDirectoryRevocationsHeld.md
