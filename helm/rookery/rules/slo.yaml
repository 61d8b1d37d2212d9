# Service level objectives (SLOs) for login success, delivery latency and message loss:
# 99.9 % of logins succeed, 99 % of messages are delivered within 250 ms, no message is lost.
groups:
  - name: rookery-slo
    rules:
      # Wrong passwords and logins refused by a limit do not count as server errors.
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

      # Ratio of failed logins. The longer windows reuse the recorded rates above, which is cheap.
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

      # Ratio of messages that took longer than 250 ms.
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

      # Undelivered messages that expire after archive.max_offline_days are deleted on purpose.
      - record: instance:rookery_messages_lost:increase15m
        expr: sum by (namespace, job, instance, pod) (increase(rookery_messages_lost_total{reason!="expired"}[15m]))
      # Accepted messages that are not settled, in flight or counted as lost.
      - record: instance:rookery_messages_unaccounted:sum
        expr: |
          sum by (namespace, job, instance, pod) (rookery_messages_accepted_total)
            - sum by (namespace, job, instance, pod) (rookery_messages_settled_total)
            - sum by (namespace, job, instance, pod) (rookery_messages_lost_total)
            - sum by (namespace, job, instance, pod) (rookery_messages_in_flight)

  # The factors are burn rates of the 30-day error budget.
  # Fewer than 10 events in an hour do not alert.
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
          summary: Login error rate is high
          description: '{{ $value | humanizePercentage }} of the logins at {{ $labels.job }} fail with a server error.'
          runbook_url: https://runbooks.example.com/rookery/RookeryLoginsFailing.md
      - alert: RookeryLoginsFailing
        expr: |
          (job:rookery_logins_failed:ratio3d > 0.001 and job:rookery_logins_failed:ratio6h > 0.001)
          and avg_over_time(job:rookery_logins_failed:rate5m[1h]) * 3600 > 10
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: Login error rate has exceeded the SLO for days
          description: '{{ $value | humanizePercentage }} of the logins at {{ $labels.job }} failed with a server error over the last three days.'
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
          summary: Message delivery latency is high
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
          summary: Message delivery latency has exceeded the SLO for days
          description: '{{ $value | humanizePercentage }} of the messages at {{ $labels.job }} took longer than 250 ms over the last three days.'
          runbook_url: https://runbooks.example.com/rookery/RookeryMessagesSlow.md
      # Uses the former name of rookery_cluster_undecodable_messages_total, which older nodes also expose during an upgrade.
      - alert: RookeryMessagesLost
        expr: |
          instance:rookery_messages_lost:increase15m > 0
          or sum by (namespace, job, instance, pod) (increase(rookery_cluster_unreadable_letters_total[15m])) > 0
        labels:
          severity: critical
        annotations:
          summary: Accepted messages were lost
          description: '{{ or $labels.pod $labels.instance }} lost {{ $value | humanize }} messages in 15 minutes.'
          runbook_url: https://runbooks.example.com/rookery/RookeryMessagesLost.md
      # The four metrics are not sampled atomically, so allow for a few seconds of traffic.
      - alert: RookeryMessagesUnaccounted
        expr: |
          abs(instance:rookery_messages_unaccounted:sum)
            > 10 + 5 * sum by (namespace, job, instance, pod) (rate(rookery_messages_accepted_total[5m]))
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Message counters do not add up
          description: '{{ or $labels.pod $labels.instance }} cannot account for {{ $value | humanize }} messages.'
          runbook_url: https://runbooks.example.com/rookery/RookeryMessagesUnaccounted.md
