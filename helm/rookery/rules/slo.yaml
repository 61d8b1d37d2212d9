# What users notice: whether they can log in, whether messages arrive in time, and whether any is lost.
# 99.9 % of logins succeed, 99 % of messages are delivered within 250 ms, no message is lost.
groups:
  - name: rookery-slo
    rules:
      # Wrong passwords and logins that a limit refuses are no failures of the server.
      - record: job:rookery_logins:rate5m
        expr: sum by (namespace, job) (rate(rookery_logins_total{result!~"auth_failed|policy"}[5m]))
      - record: job:rookery_logins_failed:rate5m
        expr: sum by (namespace, job) (rate(rookery_logins_total{result=~"timeout|store_error|internal"}[5m]))
      - record: job:rookery_messages:rate5m
        expr: sum by (namespace, job) (rate(rookery_message_delivery_duration_seconds_count{path="local"}[5m]))
      - record: job:rookery_messages_slow:rate5m
        expr: |
          job:rookery_messages:rate5m
            - sum by (namespace, job) (rate(rookery_message_delivery_duration_seconds_bucket{path="local",le="0.25"}[5m]))

      # The part of logins that failed. The longer windows read the rates above, which costs little.
      - record: job:rookery_logins_failed:ratio5m
        expr: job:rookery_logins_failed:rate5m / job:rookery_logins:rate5m
      - record: job:rookery_logins_failed:ratio30m
        expr: sum_over_time(job:rookery_logins_failed:rate5m[30m]) / sum_over_time(job:rookery_logins:rate5m[30m])
      - record: job:rookery_logins_failed:ratio1h
        expr: sum_over_time(job:rookery_logins_failed:rate5m[1h]) / sum_over_time(job:rookery_logins:rate5m[1h])
      - record: job:rookery_logins_failed:ratio6h
        expr: sum_over_time(job:rookery_logins_failed:rate5m[6h]) / sum_over_time(job:rookery_logins:rate5m[6h])
      - record: job:rookery_logins_failed:ratio3d
        expr: sum_over_time(job:rookery_logins_failed:rate5m[3d]) / sum_over_time(job:rookery_logins:rate5m[3d])

      # The part of messages that took longer than 250 ms.
      - record: job:rookery_messages_slow:ratio5m
        expr: job:rookery_messages_slow:rate5m / job:rookery_messages:rate5m
      - record: job:rookery_messages_slow:ratio30m
        expr: sum_over_time(job:rookery_messages_slow:rate5m[30m]) / sum_over_time(job:rookery_messages:rate5m[30m])
      - record: job:rookery_messages_slow:ratio1h
        expr: sum_over_time(job:rookery_messages_slow:rate5m[1h]) / sum_over_time(job:rookery_messages:rate5m[1h])
      - record: job:rookery_messages_slow:ratio6h
        expr: sum_over_time(job:rookery_messages_slow:rate5m[6h]) / sum_over_time(job:rookery_messages:rate5m[6h])
      - record: job:rookery_messages_slow:ratio3d
        expr: sum_over_time(job:rookery_messages_slow:rate5m[3d]) / sum_over_time(job:rookery_messages:rate5m[3d])

      # Messages that nobody came for within archive.max_owed_days are removed on purpose.
      - record: instance:rookery_messages_lost:increase15m
        expr: sum by (namespace, job, instance, pod) (increase(rookery_messages_lost_total{reason!="expired"}[15m]))
      # Messages that came in and neither left, nor wait, nor were counted as lost.
      - record: instance:rookery_messages_unaccounted:sum
        expr: |
          sum by (namespace, job, instance, pod) (rookery_messages_accepted_total)
            - sum by (namespace, job, instance, pod) (rookery_messages_settled_total)
            - sum by (namespace, job, instance, pod) (rookery_messages_lost_total)
            - sum by (namespace, job, instance, pod) (rookery_messages_in_flight)

  # The factors say how many times faster than allowed the errors of 30 days are used up.
  # Fewer than 10 cases in an hour wake nobody.
  - name: rookery-slo-alerts
    rules:
      - alert: RookeryLoginsFailing
        expr: |
          (
            (job:rookery_logins_failed:ratio1h > 14.4 * 0.001 and job:rookery_logins_failed:ratio5m > 14.4 * 0.001)
            or
            (job:rookery_logins_failed:ratio6h > 6 * 0.001 and job:rookery_logins_failed:ratio30m > 6 * 0.001)
          )
          and avg_over_time(job:rookery_logins_failed:rate5m[1h]) * 3600 > 10
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Logins fail
          description: '{{ $value | humanizePercentage }} of the logins at {{ $labels.job }} fail by a fault of the server.'
          runbook_url: https://runbooks.example.com/rookery/RookeryLoginsFailing.md
      - alert: RookeryLoginsFailing
        expr: |
          (job:rookery_logins_failed:ratio3d > 0.001 and job:rookery_logins_failed:ratio6h > 0.001)
          and avg_over_time(job:rookery_logins_failed:rate5m[1h]) * 3600 > 10
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: Some logins fail, for days
          description: '{{ $value | humanizePercentage }} of the logins at {{ $labels.job }} in three days failed by a fault of the server.'
          runbook_url: https://runbooks.example.com/rookery/RookeryLoginsFailing.md
      - alert: RookeryMessagesSlow
        expr: |
          (
            (job:rookery_messages_slow:ratio1h > 14.4 * 0.01 and job:rookery_messages_slow:ratio5m > 14.4 * 0.01)
            or
            (job:rookery_messages_slow:ratio6h > 6 * 0.01 and job:rookery_messages_slow:ratio30m > 6 * 0.01)
          )
          and avg_over_time(job:rookery_messages_slow:rate5m[1h]) * 3600 > 10
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Messages arrive late
          description: '{{ $value | humanizePercentage }} of the messages at {{ $labels.job }} take longer than 250 ms.'
          runbook_url: https://runbooks.example.com/rookery/RookeryMessagesSlow.md
      - alert: RookeryMessagesSlow
        expr: |
          (job:rookery_messages_slow:ratio3d > 0.01 and job:rookery_messages_slow:ratio6h > 0.01)
          and avg_over_time(job:rookery_messages_slow:rate5m[1h]) * 3600 > 10
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: Some messages arrive late, for days
          description: '{{ $value | humanizePercentage }} of the messages at {{ $labels.job }} in three days took longer than 250 ms.'
          runbook_url: https://runbooks.example.com/rookery/RookeryMessagesSlow.md
      - alert: RookeryMessagesLost
        expr: |
          instance:rookery_messages_lost:increase15m > 0
          or sum by (namespace, job, instance, pod) (increase(rookery_cluster_unreadable_letters_total[15m])) > 0
        labels:
          severity: critical
        annotations:
          summary: Messages are lost
          description: '{{ or $labels.pod $labels.instance }} lost {{ $value | humanize }} messages in 15 minutes.'
          runbook_url: https://runbooks.example.com/rookery/RookeryMessagesLost.md
      # The four counts are not taken at the same moment: the messages of a few seconds may be missing.
      - alert: RookeryMessagesUnaccounted
        expr: |
          abs(instance:rookery_messages_unaccounted:sum)
            > 10 + 5 * sum by (namespace, job, instance, pod) (rate(rookery_messages_accepted_total[5m]))
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The counts of messages do not match
          description: '{{ or $labels.pod $labels.instance }} does not know what became of {{ $value | humanize }} messages.'
          runbook_url: https://runbooks.example.com/rookery/RookeryMessagesUnaccounted.md
