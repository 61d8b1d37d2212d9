# Alerts for the store of accounts and messages: embedded, PostgreSQL or Redis.
groups:
  - name: rookery-store
    rules:
      - alert: RookeryStoreDown
        expr: rookery_store_up == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The store is unavailable
          description: 'The store ({{ $labels.backend }}) of {{ or $labels.pod $labels.instance }} cannot be reached or written.'
          runbook_url: https://runbooks.example.com/rookery/RookeryStoreDown.md
      - alert: RookeryStoreFailing
        expr: |
          sum by (namespace, job, instance, pod) (rate(rookery_store_operations_total{result!="ok"}[5m]))
            / sum by (namespace, job, instance, pod) (rate(rookery_store_operations_total[5m])) > 0.01
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Store error rate is high
          description: '{{ $value | humanizePercentage }} of store operations fail on {{ or $labels.pod $labels.instance }}.'
          runbook_url: https://runbooks.example.com/rookery/RookeryStoreFailing.md
      # Only a server with the embedded store has a message log of its own.
      - alert: RookeryMessageLogDown
        expr: rookery_message_log_up == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The message log is not writable
          description: 'The message log ({{ $labels.part }}) of {{ or $labels.pod $labels.instance }} cannot be written.'
          runbook_url: https://runbooks.example.com/rookery/RookeryMessageLogDown.md
      - alert: RookeryReplicasMissing
        expr: sum by (namespace, job) (increase(rookery_store_degraded_writes_total[5m])) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Too few replicas of the store acknowledge writes
          description: 'Writes of {{ $labels.job }} are not acknowledged by enough Redis replicas or PostgreSQL standbys.'
          runbook_url: https://runbooks.example.com/rookery/RookeryReplicasMissing.md
      - alert: RookeryStoreMaintenanceFailing
        expr: sum by (namespace, job) (increase(rookery_postgres_maintenance_failures_total[30m])) > 2
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: Maintenance of the PostgreSQL store keeps failing
          description: 'Expired and erased messages of {{ $labels.job }} are not removed from PostgreSQL.'
          runbook_url: https://runbooks.example.com/rookery/RookeryStoreMaintenanceFailing.md
      - alert: RookeryArchiveTrimHeldBack
        expr: increase(rookery_archive_trims_held_back_total[1h]) > 0
        labels:
          severity: critical
        annotations:
          summary: Unusually many archived messages are due for deletion
          description: 'The clock of {{ or $labels.pod $labels.instance }} may be wrong, or archive.max_age_days was lowered.'
          runbook_url: https://runbooks.example.com/rookery/RookeryArchiveTrimHeldBack.md
