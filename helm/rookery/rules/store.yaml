# Where accounts and messages are kept: the files of a server, or Redis.
groups:
  - name: rookery-store
    rules:
      - alert: RookeryStoreDown
        expr: rookery_store_up == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: A server cannot use its store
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
          summary: Operations of the store fail
          description: '{{ $value | humanizePercentage }} of the operations of the store fail at {{ or $labels.pod $labels.instance }}.'
          runbook_url: https://runbooks.example.com/rookery/RookeryStoreFailing.md
      # Only a server with the embedded store has a message log of its own.
      - alert: RookeryMessageLogDown
        expr: rookery_message_log_up == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: A server cannot write messages to its disk
          description: 'The message log ({{ $labels.part }}) of {{ or $labels.pod $labels.instance }} cannot be written.'
          runbook_url: https://runbooks.example.com/rookery/RookeryMessageLogDown.md
      - alert: RookeryReplicasMissing
        expr: sum by (namespace, job) (increase(rookery_store_degraded_writes_total[5m])) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Too few replicas of Redis confirm writes
          description: 'Writes of {{ $labels.job }} wait for replicas of Redis that do not confirm them.'
          runbook_url: https://runbooks.example.com/rookery/RookeryReplicasMissing.md
      - alert: RookeryArchiveTrimHeldBack
        expr: increase(rookery_archive_trims_held_back_total[1h]) > 0
        labels:
          severity: critical
        annotations:
          summary: Unusually many old messages are due to be removed
          description: 'The clock of {{ or $labels.pod $labels.instance }} may be wrong, or archive.max_age_days was lowered.'
          runbook_url: https://runbooks.example.com/rookery/RookeryArchiveTrimHeldBack.md
