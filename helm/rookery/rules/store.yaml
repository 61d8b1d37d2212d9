# Alerts for the store of accounts and messages: embedded, PostgreSQL or Redis.
#
# `job:rookery_backup_max_age:seconds` is optional. The chart records it for its release; docs/operations/alerts/README.md shows how to
# declare it without the chart.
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
      - alert: RookeryStoreMismatch
        expr: rookery_store_mismatch == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: A node refuses to serve from its store
          description: 'The store of {{ or $labels.pod $labels.instance }} was emptied, is being restored, or belongs to another cluster.'
          runbook_url: https://runbooks.example.com/rookery/RookeryStoreMismatch.md
      # Lasts 12 hours, so that a warning from the night is still there in the morning.
      - alert: RookeryStoreWentBack
        expr: time() - (max by (namespace, job) (rookery_store_generation_timestamp_seconds) > 0) < 12 * 3600
        labels:
          severity: warning
        annotations:
          summary: The store was restored, adopted or went back in time
          description: 'The store of {{ $labels.job }} changed {{ $value | humanizeDuration }} ago, and may lack recent data.'
          runbook_url: https://runbooks.example.com/rookery/RookeryStoreWentBack.md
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
      - alert: RookeryStoreConnectionsLow
        expr: max by (namespace, job) (rookery_postgres_server_connections / (rookery_postgres_server_connection_limit > 0)) > 0.8
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: PostgreSQL is running out of connections
          description: '{{ $value | humanizePercentage }} of the connections to the store of {{ $labels.job }} are taken.'
          runbook_url: https://runbooks.example.com/rookery/RookeryStoreConnectionsLow.md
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
      # The range bridges restarts, which reset the gauge. The offset gives a new deployment time for its first round.
      - alert: RookeryRetentionStalled
        expr: |
          time() - max by (namespace, job) (max_over_time(rookery_archive_trim_finished_timestamp_seconds[6h])) > 6 * 3600
          and on (namespace, job) job:rookery_nodes:serving offset 6h > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Expired messages are not being deleted
          description: 'No node of {{ $labels.job }} has finished a retention round for six hours.'
          runbook_url: https://runbooks.example.com/rookery/RookeryRetentionStalled.md

      - record: job:rookery_backup_last_success:timestamp
        expr: max by (namespace, job) (rookery_backup_last_success_timestamp_seconds)
      # Three cases: older than the declared limit; older than the default without one; no backup at all, 30 hours after it was declared.
      - alert: RookeryBackupTooOld
        expr: |
          time() - (job:rookery_backup_last_success:timestamp > 0) > on (namespace, job) (job:rookery_backup_max_age:seconds > 0)
          or (
            time() - (job:rookery_backup_last_success:timestamp > 0) > 36 * 3600
            unless on (namespace, job) job:rookery_backup_max_age:seconds
          )
          or (
            job:rookery_backup_last_success:timestamp == 0
            and on (namespace, job) job:rookery_backup_max_age:seconds > 0
            and on (namespace, job) last_over_time(job:rookery_backup_max_age:seconds[6h] offset 30h) > 0
          )
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: There is no recent backup
          description: 'The last successful backup of {{ $labels.job }} is too old, or there has been none.'
          runbook_url: https://runbooks.example.com/rookery/RookeryBackupTooOld.md
