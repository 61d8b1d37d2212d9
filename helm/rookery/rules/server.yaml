# Each server by itself, whether it is alone or a node of a cluster.
groups:
  - name: rookery-server
    rules:
      - alert: RookeryDown
        expr: up == 0 and on (namespace, job) job:rookery_deployment:info
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: A server does not answer
          description: 'Prometheus gets no metrics from {{ or $labels.pod $labels.instance }}.'
          runbook_url: https://runbooks.example.com/rookery/RookeryDown.md
      - alert: RookeryNotReady
        expr: rookery_ready{gate!="not_draining"} == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: A server is not ready for clients
          description: '{{ or $labels.pod $labels.instance }} is not ready: {{ $labels.gate }}.'
          runbook_url: https://runbooks.example.com/rookery/RookeryNotReady.md
      - alert: RookeryClientsRefused
        expr: sum by (namespace, job, instance, pod, reason) (rate(rookery_connections_rejected_total{reason=~"max_connections|memory"}[5m])) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: A server is full and refuses clients
          description: '{{ or $labels.pod $labels.instance }} refuses {{ $value | humanize }} connections per second: {{ $labels.reason }}.'
          runbook_url: https://runbooks.example.com/rookery/RookeryClientsRefused.md
      - alert: RookeryConnectionsHigh
        expr: sum by (namespace, job, instance, pod) (rookery_connections) / on (namespace, job, instance, pod) rookery_connection_capacity > 0.85
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A server has almost as many connections as it may
          description: '{{ or $labels.pod $labels.instance }} uses {{ $value | humanizePercentage }} of its connections.'
          runbook_url: https://runbooks.example.com/rookery/RookeryConnectionsHigh.md
      # The server refuses clients from 90 % on. A limit of 0 is one that it could not find out.
      - alert: RookeryMemoryHigh
        expr: process_resident_memory_bytes / on (namespace, job, instance, pod) (rookery_memory_limit_bytes > 0) > 0.8
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A server has little memory left
          description: '{{ or $labels.pod $labels.instance }} uses {{ $value | humanizePercentage }} of its memory.'
          runbook_url: https://runbooks.example.com/rookery/RookeryMemoryHigh.md
      - alert: RookeryOverloaded
        expr: histogram_quantile(0.99, sum by (namespace, job, instance, pod, le) (rate(rookery_runtime_scheduling_lag_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A server does not keep up with its work
          description: 'Work at {{ or $labels.pod $labels.instance }} begins up to {{ $value | humanizeDuration }} late.'
          runbook_url: https://runbooks.example.com/rookery/RookeryOverloaded.md
      - alert: RookeryPanic
        expr: increase(rookery_panics_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: A part of a server failed by a bug
          description: 'The log of {{ or $labels.pod $labels.instance }} says which part failed.'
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
          summary: Many logins have a wrong password
          description: '{{ $value | humanize }} logins per second at {{ $labels.job }} have a wrong password, three times as many as before.'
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
          summary: A changed configuration is not in use
          description: '{{ or $labels.pod $labels.instance }} found a changed configuration that it cannot use, and keeps the old one.'
          runbook_url: https://runbooks.example.com/rookery/RookeryConfigNotLoaded.md
      - alert: RookeryCertificateNotLoaded
        expr: rookery_config_last_reload_successful{files="certificates"} == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A changed certificate is not in use
          description: '{{ or $labels.pod $labels.instance }} found changed files that it cannot use, and keeps the old certificate.'
          runbook_url: https://runbooks.example.com/rookery/RookeryCertificateNotLoaded.md
      # A component is connected to one node of a cluster. "other" is no component.
      - alert: RookeryComponentAway
        expr: max by (namespace, job, component) (rookery_component_connected{component!="other"}) == 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A component is not connected
          description: 'The component {{ $labels.component }} is not connected to {{ $labels.job }}.'
          runbook_url: https://runbooks.example.com/rookery/RookeryComponentAway.md
