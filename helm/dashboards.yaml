# Source of the Grafana dashboards. `helm/dashboards.py` generates the JSON files from it.
#
# dashboard:
#   title: its name in Grafana
#   folded: whether all rows but the first are folded
#   rows:
#     name of the row:
#       - title: the panel's title
#         question: the panel's description
#         unit: a Grafana unit
#         kind: stat for a single number; omit for a graph
#         whole_job: true to ignore the instances selected in Grafana
#         thresholds: when the value is bad; omitted if it is neither good nor bad
#           warning, critical: a comparison with <, <=, > or >=
#           alert: the alert that has the same limits and severities; tests/monitoring compares them
#         queries: {legend: expression}
#
# The job and instances selected in Grafana are added to each metric as label matchers.

overview:
  title: 'Rookery: overview'
  rows:
    State:
      - title: Alerts
        question: Which alerts are firing?
        unit: short
        kind: stat
        thresholds: {warning: '> 0'}
        queries:
          '{{alertname}}': count by (alertname) (ALERTS{alertname=~"Rookery.*",alertstate="firing"})
      - title: Servers
        question: How many nodes are serving and ready?
        unit: short
        kind: stat
        whole_job: true
        thresholds: {critical: '<= 0', alert: RookeryNoNodeServing}
        queries:
          servers: &serving count(rookery_lifecycle_state{state="serving"} == 1 unless on (instance, pod) rookery_ready == 0) or vector(0)
      - title: Users online
        question: How many accounts have a session?
        unit: short
        kind: stat
        queries:
          users: sum(rookery_users_online) or vector(0)
      - title: Connection usage
        question: What fraction of its connection limit does the busiest node use?
        unit: percentunit
        kind: stat
        thresholds: {warning: '> 0.85', alert: RookeryConnectionsHigh}
        queries:
          connections: max(sum by (instance, pod) (rookery_connections) / on (instance, pod) rookery_connection_capacity)
      - title: Messages lost
        question: How many messages were lost in the selected time range? Must be 0.
        unit: short
        kind: stat
        thresholds: {critical: '> 0', alert: RookeryMessagesLost}
        queries:
          messages: sum(increase(rookery_messages_lost_total{reason!="expired"}[$__range]))
      - title: Messages unaccounted
        question: How many accepted messages are not settled, in flight or counted as lost, on the worst node? Should stay near 0.
        unit: short
        kind: stat
        thresholds: {warning: '> 10', alert: RookeryMessagesUnaccounted}
        queries:
          # As in the alert, allow for 5 seconds of traffic.
          messages: clamp_min(max(abs(instance:rookery_messages_unaccounted:sum) - on (instance, pod) 5 * sum by (instance, pod) (rate(rookery_messages_accepted_total[$__rate_interval]))), 0)
      - title: Serving nodes
        question: How many nodes are running, serving and expected?
        unit: short
        whole_job: true
        thresholds: {critical: '<= 0', alert: RookeryNoNodeServing}
        queries:
          serving: *serving
          running: count(rookery_build_info) or vector(0)
          expected: job:rookery_nodes:desired
      - title: Missing nodes
        question: How many of the expected nodes are not serving? One is normal during a rolling restart.
        unit: short
        thresholds: {warning: '> 0', alert: RookeryNodesMissing}
        queries:
          missing: clamp_min(job:rookery_nodes:desired - job:rookery_nodes:serving, 0)
      - title: Restarts
        question: How often did each node restart within 30 minutes?
        unit: short
        thresholds: {warning: '> 2', alert: RookeryCrashLooping}
        queries:
          '{{pod}} {{instance}}': changes(process_start_time_seconds[30m])
    Users' view:
      - title: Degraded services
        question: Which services fail for users, why, and on how many nodes?
        unit: short
        thresholds: {warning: '> 0', critical: '> 0', alert: RookeryServiceDegraded}
        queries:
          '{{service}}: {{cause}}': sum by (service, cause) (rookery_service_degraded) > 0
      - title: Probe
        question: Does each step of `rookery check probe` work? 1 means yes.
        unit: short
        whole_job: true
        queries:
          '{{step}}': min by (step) (rookery_probe_success)
      - title: Probe failures
        question: What fraction of each step's attempts has failed in three minutes?
        unit: percentunit
        whole_job: true
        thresholds: {critical: '> 0.25', alert: RookeryProbeFailing}
        queries:
          '{{step}}': sum by (step) (increase(rookery_probe_steps_total{result="failed"}[3m])) / sum by (step) (increase(rookery_probe_steps_total[3m]))
      - title: Age of the probe's last round
        question: How long ago did the probe last report?
        unit: s
        whole_job: true
        thresholds: {warning: '> 900', alert: RookeryProbeMissing}
        queries:
          age: time() - max(rookery_probe_last_round_timestamp_seconds > 0)
      - title: Probe time (p90)
        question: How long does each step of the probe take?
        unit: s
        whole_job: true
        queries:
          '{{step}}': histogram_quantile(0.9, sum by (step, le) (rate(rookery_probe_duration_seconds_bucket[$__rate_interval])))
    Logins:
      - title: Login success
        question: What fraction of logins completes without a server error? The SLO is 99.9 %.
        unit: percentunit
        thresholds: {warning: '< 0.999', critical: '< 0.9856', alert: RookeryLoginsFailing}
        queries:
          5 minutes: 1 - job:rookery_logins_failed:ratio5m
          6 hours: 1 - job:rookery_logins_failed:ratio6h
      - title: Logins by result
        question: What is the login rate, by result?
        unit: ops
        queries:
          '{{result}}': sum by (result) (rate(rookery_logins_total[$__rate_interval]))
      - title: Login time (p99)
        question: How long do logins take?
        unit: s
        queries:
          '{{profile}}': histogram_quantile(0.99, sum by (profile, le) (rate(rookery_login_duration_seconds_bucket[$__rate_interval])))
    Messages:
      - title: Messages within 250 ms
        question: What fraction of messages is delivered within 250 ms? The SLO is 99 %.
        unit: percentunit
        thresholds: {warning: '< 0.99', critical: '< 0.856', alert: RookeryMessagesSlow}
        queries:
          5 minutes: 1 - job:rookery_messages_slow:ratio5m
          6 hours: 1 - job:rookery_messages_slow:ratio6h
      - title: Delivery time (p99)
        question: How long does it take to deliver a message to a client or to the store?
        unit: s
        queries:
          '{{path}}': histogram_quantile(0.99, sum by (path, le) (rate(rookery_message_delivery_duration_seconds_bucket[$__rate_interval])))
      - title: Messages by outcome
        question: How many messages are settled per second, by outcome?
        unit: ops
        queries:
          '{{outcome}}': sum by (outcome) (rate(rookery_messages_settled_total[$__rate_interval]))
      - title: Stanzas by outcome
        question: How many stanzas are routed per second, by kind and outcome?
        unit: ops
        queries:
          '{{kind}} {{outcome}}': sum by (kind, outcome) (rate(rookery_route_total[$__rate_interval]))
      - title: Stanzas
        question: How many stanzas are received and sent per second?
        unit: ops
        queries:
          '{{direction}} {{kind}}': sum by (direction, kind) (rate(rookery_stanzas_total[$__rate_interval]))
      - title: Stanza errors
        question: Which stanza errors does the server return most often?
        unit: ops
        queries:
          '{{condition}}': topk(10, sum by (condition) (rate(rookery_stanza_errors_total[$__rate_interval])))
      - title: Stream errors
        question: Which stream errors occur most often?
        unit: ops
        queries:
          '{{direction}} {{condition}}': topk(10, sum by (direction, condition) (rate(rookery_stream_errors_total[$__rate_interval])))
    Clients:
      - title: Sessions
        question: How many sessions are active, inactive or detached?
        unit: short
        queries:
          '{{state}}': sum by (state) (rookery_sessions)
      - title: TLS versions
        question: Which TLS versions do sessions use?
        unit: short
        queries:
          '{{tls_version}}': sum by (tls_version) (rookery_sessions_by_security)
      - title: SASL mechanisms
        question: Which SASL mechanisms did the sessions authenticate with?
        unit: short
        queries:
          '{{mechanism}}': sum by (mechanism) (rookery_sessions_by_security)
      - title: Resumed streams
        question: How many stream resumptions are attempted per second, by result?
        unit: ops
        queries:
          '{{result}}': sum by (result) (rate(rookery_sm_resumptions_total[$__rate_interval]))
      - title: Blocked stanzas
        question: How many stanzas do block lists stop?
        unit: ops
        queries:
          '{{direction}}': sum by (direction) (rate(rookery_blocked_stanzas_total[$__rate_interval]))
      - title: Inactive clients
        question: How are stanzas for inactive clients (XEP-0352) handled?
        unit: ops
        queries:
          '{{fate}}': sum by (fate) (rate(rookery_inactive_stanzas_total[$__rate_interval]))
      - title: Registration
        question: How many in-band registration requests arrive, by action and result?
        unit: ops
        queries:
          '{{action}} {{result}}': sum by (action, result) (rate(rookery_registration_requests_total[$__rate_interval]))
      - title: Spam
        question: What do the defences against spam refuse?
        unit: ops
        queries:
          from strangers: sum(rate(rookery_strangers_messages_refused_total[$__rate_interval]))
          from our accounts: sum(rate(rookery_first_contacts_refused_total[$__rate_interval]))
          in rooms: sum(rate(rookery_muc_spam_refusals_total[$__rate_interval]))
          dropped reports: sum(rate(rookery_abuse_reports_dropped_total[$__rate_interval]))
      - title: Searches
        question: How many user directory searches run per second?
        unit: ops
        queries:
          searches: sum(rate(rookery_user_searches_total[$__rate_interval]))
    Hosts:
      - title: Messages by host
        question: How many messages do each host's clients send per second?
        unit: ops
        queries:
          '{{host}}': sum by (host) (rate(rookery_host_messages_total[$__rate_interval]))
      - title: Logins by host
        question: What is each host's login rate, by result?
        unit: ops
        queries:
          '{{host}} {{result}}': sum by (host, result) (rate(rookery_host_logins_total[$__rate_interval]))
      - title: Errors by host
        question: How many error stanzas do each host's clients get per second?
        unit: ops
        queries:
          '{{host}}': sum by (host) (rate(rookery_host_errors_total[$__rate_interval]))
      - title: Sessions by host
        question: How many sessions does each host have?
        unit: short
        queries:
          '{{host}}': sum by (host) (rookery_sessions)
      - title: Limited senders
        question: How many senders has an operator limited, and how often per second do they wait?
        unit: short
        queries:
          senders: max(rookery_sender_limits)
          pauses: sum(rate(rookery_sender_limit_pauses_total[$__rate_interval]))
    Federation:
      - title: Streams with other servers
        question: How many streams are open?
        unit: short
        queries:
          '{{direction}}': sum by (direction) (rookery_s2s_connections)
      - title: Attempts to open a stream
        question: How do attempts to open a stream end?
        unit: ops
        queries:
          '{{direction}} {{outcome}}': sum by (direction, outcome) (rate(rookery_s2s_attempts_total[$__rate_interval]))
      - title: Federated stanzas
        question: How many stanzas are exchanged with other servers per second, and how many bounce?
        unit: ops
        queries:
          '{{direction}}': sum by (direction) (rate(rookery_s2s_stanzas_total[$__rate_interval]))
          bounced: sum(rate(rookery_s2s_returned_total[$__rate_interval]))
      - title: Stanzas queued for other servers
        question: How many stanzas wait for a stream?
        unit: short
        queries:
          '{{pod}} {{instance}}': rookery_s2s_queue_stanzas
    Push:
      - title: Push notifications
        question: How many push notifications are there per second, by outcome?
        unit: ops
        queries:
          '{{outcome}}': sum by (outcome) (rate(rookery_push_notifications_total[$__rate_interval]))
      - title: Waiting notifications
        question: How many notifications have their services not taken, and how many are given up per second?
        unit: short
        queries:
          waiting: sum(rookery_push_waiting_notifications)
          abandoned: sum(rate(rookery_push_abandoned_notifications_total[$__rate_interval]))
    Services:
      - title: Rooms
        question: How many rooms are in use, and how many occupants do they have?
        unit: short
        queries:
          rooms: sum(rookery_muc_rooms)
          occupants: sum(rookery_muc_occupants)
      - title: Room fan-out
        question: How many recipients does a room message have?
        unit: short
        queries:
          p50: histogram_quantile(0.5, sum by (le) (rate(rookery_muc_fanout_recipients_bucket[$__rate_interval])))
          p99: histogram_quantile(0.99, sum by (le) (rate(rookery_muc_fanout_recipients_bucket[$__rate_interval])))
      - title: Room followers
        question: Do rooms keep up with their subscribers and absent phones?
        unit: short
        queries:
          updates/s: sum(rate(rookery_muc_follower_updates_total[$__rate_interval]))
          queued messages: sum(rookery_muc_follower_queue_messages)
          messages without push/s: sum(rate(rookery_muc_follower_skipped_messages_total[$__rate_interval]))
          refused followers/s: sum(rate(rookery_muc_followers_refused_total[$__rate_interval]))
      - title: Subscribers on other servers
        question: Do other servers take their users' room messages?
        unit: short
        queries:
          subscriptions behind: sum(rookery_muc_remote_subscribers_behind)
          lost messages/s: sum(rate(rookery_muc_remote_subscriber_lost_messages_total[$__rate_interval]))
      - title: Room load time (p99)
        question: How long does it take to load a room from the store, after a restart or a move to another node?
        unit: s
        queries:
          '{{pod}} {{instance}}': histogram_quantile(0.99, sum by (instance, pod, le) (rate(rookery_muc_load_duration_seconds_bucket[$__rate_interval])))
      - title: Components
        question: Which components are connected?
        unit: short
        thresholds: {warning: '<= 0', alert: RookeryComponentAway}
        queries:
          '{{component}}': max by (component) (rookery_component_connected{component!="other"})
      - title: Component stanzas
        question: How many stanzas does each component send and receive?
        unit: ops
        queries:
          '{{component}} {{direction}}': sum by (component, direction) (rate(rookery_component_stanzas_total[$__rate_interval]))
      - title: Uploads
        question: How many file uploads are there per second, by outcome?
        unit: ops
        queries:
          '{{outcome}}': sum by (outcome) (rate(rookery_uploads_total[$__rate_interval]))
      - title: File transfer throughput
        question: How many bytes per second are uploaded or relayed?
        unit: Bps
        queries:
          upload: sum(rate(rookery_upload_bytes_total[$__rate_interval]))
          relay: sum(rate(rookery_relay_bytes_total[$__rate_interval]))
      - title: Abuse reports
        question: How many abuse reports do users send when they block a JID, by reason?
        unit: ops
        queries:
          '{{reason}}': sum by (reason) (rate(rookery_abuse_reports_total[$__rate_interval]))
    Directories:
      - title: Directory requests
        question: How many requests to the directories of external accounts are answered, fail, or are dropped as busy?
        unit: ops
        queries:
          '{{result}}': sum by (result) (rate(rookery_directory_requests_total[$__rate_interval]))
      - title: Unavailable directories
        question: How many directories have failed their last request, on the worst node?
        unit: short
        thresholds: {critical: '> 0.5', alert: RookeryDirectoryDown}
        queries:
          unavailable: max(rookery_directory_problems{problem="unavailable"})
      - title: Directory latency
        question: Within what time do 99 % of the requests to directories end?
        unit: s
        queries:
          p99: histogram_quantile(0.99, sum by (le) (rate(rookery_directory_request_duration_seconds_bucket[$__rate_interval])))
      - title: Directory queue
        question: How many requests wait for their turn on the busiest node?
        unit: short
        queries:
          queued: max(rookery_directory_queue)
      - title: Dropped directory requests
        question: How many requests are not sent because they have waited too long?
        unit: ops
        thresholds: {warning: '> 0', alert: RookeryDirectoryBusy}
        queries:
          busy: sum(rate(rookery_directory_requests_total{result="busy"}[$__rate_interval]))
      - title: Overdue directory checks
        question: Is a periodic check of users or groups late or incomplete?
        unit: short
        thresholds: {warning: '> 0', alert: RookeryDirectoryCheckOverdue}
        queries:
          overdue: max(rookery_directory_problems{problem="overdue"})
      - title: Directory revocations
        question: How many accounts do the periodic checks log out, and why?
        unit: ops
        queries:
          '{{cause}}': sum by (cause) (rate(rookery_directory_revocations_total[$__rate_interval]))
      - title: Held revocations
        question: How many directories would log out too many users at once?
        unit: short
        thresholds: {warning: '> 0', alert: RookeryDirectoryRevocationsHeld}
        queries:
          held: max(rookery_directory_problems{problem="held"})
    Webhooks:
      - title: Webhook events
        question: How many events arise for the webhook service, by type, and how many are dropped?
        unit: ops
        queries:
          '{{type}}': sum by (type) (rate(rookery_webhook_events_total[$__rate_interval]))
          'dropped: {{reason}}': sum by (reason) (rate(rookery_webhook_events_dropped_total[$__rate_interval]))
          'dropped for a host: {{reason}}': sum by (reason) (rate(rookery_webhook_host_events_dropped_total[$__rate_interval]))
      - title: Webhook failures
        question: What fraction of the requests to the webhook service fails?
        unit: percentunit
        thresholds: {warning: '> 0.1', alert: RookeryWebhooksFailing}
        queries:
          '{{kind}}': >-
            sum by (kind) (rate(rookery_webhook_requests_total{result!="ok"}[$__rate_interval]))
            / sum by (kind) (rate(rookery_webhook_requests_total[$__rate_interval]))
      - title: Webhook latency
        question: Within what time do 99 % of the requests to the webhook service end?
        unit: s
        queries:
          '{{kind}}': histogram_quantile(0.99, sum by (le, kind) (rate(rookery_webhook_request_duration_seconds_bucket[$__rate_interval])))
      - title: Webhook checks
        question: How many messages and registrations are allowed, are refused, or get the default verdict?
        unit: ops
        queries:
          '{{result}}': sum by (result) (rate(rookery_webhook_checks_total[$__rate_interval]))
      - title: Webhook backlog
        question: How many events and clients wait for the webhook service on the busiest node?
        unit: short
        queries:
          events: max(rookery_webhook_queue_events)
          clients: max(rookery_webhook_waiting_clients)
      - title: Webhook queue size
        question: How much memory do the queued events take on the busiest node?
        unit: bytes
        queries:
          queued: max(rookery_webhook_queue_bytes)
    SIP gateway:
      - title: SIP requests sent
        question: How many requests go to the SIP proxies, by method and response? "none" means that the proxy was unreachable or did not respond.
        unit: ops
        queries:
          '{{method}} {{status}}': sum by (method, status) (rate(rookery_sip_requests_total{direction="out"}[$__rate_interval]))
      - title: SIP proxy failures
        question: What fraction of the requests to the SIP proxies gets a 5xx response or none?
        unit: percentunit
        thresholds: {warning: '> 0.5', alert: RookerySipProxyFailing}
        queries:
          failed: >-
            sum(rate(rookery_sip_requests_total{direction="out",status=~"5xx|none"}[$__rate_interval]))
            / sum(rate(rookery_sip_requests_total{direction="out"}[$__rate_interval]))
      - title: SIP requests received
        question: How many requests come from the SIP proxies, by method and response?
        unit: ops
        queries:
          '{{method}} {{status}}': sum by (method, status) (rate(rookery_sip_requests_total{direction="in"}[$__rate_interval]))
      - title: SIP refusals
        question: How many requests, connections and stanzas does the gateway refuse, by reason?
        unit: ops
        queries:
          '{{reason}}': sum by (reason) (rate(rookery_sip_refused_total[$__rate_interval]))
      - title: SIP subscriptions
        question: How many presence subscriptions do SIP users have to XMPP users (in), and XMPP users to SIP users (out)?
        unit: short
        queries:
          '{{direction}}': sum by (direction) (rookery_sip_subscriptions)
      - title: SIP message queue
        question: How many messages to SIP users are queued or await a response? The limit per node is sip.max_queued_messages.
        unit: short
        queries:
          '{{pod}} {{instance}}': sum by (instance, pod) (rookery_sip_queued_messages)
    Store:
      - title: Store up
        question: Is the store available on each node? 1 means yes.
        unit: short
        thresholds: {critical: '<= 0', alert: RookeryStoreDown}
        queries:
          '{{pod}} {{instance}} {{backend}}': min by (instance, pod, backend) (rookery_store_up)
      - title: Store mismatch
        question: Does a node refuse its store, because that was emptied, is being restored or belongs to another cluster? 1 means yes.
        unit: short
        thresholds: {critical: '>= 1', alert: RookeryStoreMismatch}
        queries:
          '{{pod}} {{instance}}': max by (instance, pod) (rookery_store_mismatch)
      - title: Time since the store went back
        question: How long ago was the store restored, adopted, or found to have gone back in time? Empty means never.
        unit: s
        thresholds: {warning: '< 43200', alert: RookeryStoreWentBack}
        queries:
          age: time() - (max(rookery_store_generation_timestamp_seconds) > 0)
      - title: Backup age
        question: How old is the last successful backup? Empty means that there is none. The threshold is the one for daily backups.
        unit: s
        thresholds: {warning: '> 129600', alert: RookeryBackupTooOld}
        queries:
          age: time() - (max(rookery_backup_last_success_timestamp_seconds) > 0)
      - title: Time since retention finished
        question: How long ago did any node finish deleting expired messages?
        unit: s
        whole_job: true
        thresholds: {warning: '> 21600', alert: RookeryRetentionStalled}
        queries:
          age: time() - (max(rookery_archive_trim_finished_timestamp_seconds) > 0)
      - title: Failed store operations
        question: How many store operations fail, by result?
        unit: ops
        queries:
          '{{result}}': sum by (result) (rate(rookery_store_operations_total{result!="ok"}[$__rate_interval]))
      - title: Store error ratio
        question: What fraction of store operations fails?
        unit: percentunit
        thresholds: {critical: '> 0.01', alert: RookeryStoreFailing}
        queries:
          '{{pod}} {{instance}}': sum by (instance, pod) (rate(rookery_store_operations_total{result!="ok"}[$__rate_interval])) / sum by (instance, pod) (rate(rookery_store_operations_total[$__rate_interval]))
      - title: Store latency (p99)
        question: How long do store operations take, by backend?
        unit: s
        queries:
          '{{backend}}': histogram_quantile(0.99, sum by (backend, le) (rate(rookery_store_operation_duration_seconds_bucket[$__rate_interval])))

node:
  title: 'Rookery: servers'
  folded: true
  rows:
    State:
      - title: Version
        question: Which versions are running?
        unit: short
        kind: stat
        queries:
          '{{version}}': count by (version) (rookery_build_info)
      - title: Uptime
        question: How long ago did the process start?
        unit: s
        kind: stat
        queries:
          '{{pod}} {{instance}}': time() - process_start_time_seconds
      - title: Certificate expiry
        question: How long until each certificate expires, by configuration table?
        unit: s
        kind: stat
        thresholds: {warning: '< 1209600', critical: '< 172800', alert: RookeryCertificateExpires}
        queries:
          '{{certificate}}': min by (certificate) (rookery_tls_certificate_not_after_timestamp_seconds) - time()
      - title: Reload status
        question: Did the last reload of the configuration and the certificates succeed? 0 means no.
        unit: short
        kind: stat
        thresholds: {warning: '<= 0', alert: RookeryConfigNotLoaded}
        queries:
          '{{files}}': min by (files) (rookery_config_last_reload_successful)
      - title: Settings pending restart
        question: How many changed settings take effect only after a restart?
        unit: short
        kind: stat
        thresholds: {warning: '> 0'}
        queries:
          pending: max(rookery_config_settings_pending_restart)
      - title: Panics
        question: How many panics occurred in the selected time range?
        unit: short
        kind: stat
        thresholds: {warning: '> 0', alert: RookeryPanic}
        queries:
          panics: sum(increase(rookery_panics_total[$__range]))
      - title: Series
        question: How many series does each server expose?
        unit: short
        kind: stat
        queries:
          '{{pod}} {{instance}}': rookery_metrics_series
      - title: State
        question: Which lifecycle state is each node in?
        unit: short
        queries:
          '{{pod}} {{instance}} {{state}}': rookery_lifecycle_state == 1
      - title: Failing readiness gates
        question: Why is a server not ready?
        unit: short
        thresholds: {critical: '<= 0', alert: RookeryNotReady}
        queries:
          '{{pod}} {{instance}} {{gate}}': rookery_ready == 0
      - title: Start-up time
        question: How long did each start-up phase take?
        unit: s
        queries:
          '{{pod}} {{instance}} {{phase}}': rookery_startup_duration_seconds
      - title: Listeners
        question: Are the c2s listeners up? 0 means no.
        unit: short
        queries:
          '{{pod}} {{instance}} {{listener}}': rookery_listener_up{listener=~"c2s|c2s_tls"}
      - title: Certificate reloads
        question: How often are changed certificate files reloaded, by result?
        unit: ops
        queries:
          '{{pod}} {{instance}} {{result}}': sum by (instance, pod, result) (rate(rookery_tls_certificate_reloads_total[$__rate_interval]))
      - title: Time since last reload
        question: How long ago were the configuration and the certificates last reloaded successfully?
        unit: s
        queries:
          '{{pod}} {{instance}} {{files}}': time() - rookery_config_last_reload_success_timestamp_seconds
    Who waits:
      - title: Waiting senders
        question: How many connections are not read, for lack of capacity or because their earlier stanzas are stalled?
        unit: short
        thresholds: {warning: '> 0', alert: RookeryAtCapacity}
        queries:
          '{{reason}}': sum by (reason) (rookery_admission_waiting_senders)
      - title: Time spent waiting
        question: How many senders of each kind wait for their turn, on average?
        unit: short
        queries:
          '{{sender}}': sum by (sender) (rate(rookery_admission_wait_duration_seconds_sum[$__rate_interval]))
      - title: Admitted stanzas
        question: How many stanzas are in flight, and how many recent ones may be? Stalled ones wait for the store, a node or a service.
        unit: short
        queries:
          '{{age}}': sum by (age) (rookery_admission_in_flight_stanzas)
          limit: sum(rookery_admission_limit_stanzas)
      - title: Clients that are behind
        question: For how many slow or sleeping clients do messages or presence wait, and how fast do they catch up?
        unit: short
        queries:
          sessions: sum(rookery_sessions_behind)
          sessions with one-to-one messages: sum(rookery_sessions_backlogged)
          messages read per second: sum(rate(rookery_session_catch_up_messages_total[$__rate_interval]))
    Connections:
      - title: Connections
        question: How many connections are open, by node and listener?
        unit: short
        queries:
          '{{pod}} {{instance}} {{listener}}': sum by (instance, pod, listener) (rookery_connections)
      - title: New connections
        question: How many connections are accepted per second?
        unit: ops
        queries:
          '{{pod}} {{instance}} {{listener}}': sum by (instance, pod, listener) (rate(rookery_connections_accepted_total[$__rate_interval]))
      - title: Closed connections
        question: How many connections close per second, by reason?
        unit: ops
        queries:
          '{{reason}}': sum by (reason) (rate(rookery_connections_closed_total[$__rate_interval]))
      - title: Refused connections
        question: Why are connections refused?
        unit: ops
        queries:
          '{{reason}}': sum by (reason) (rate(rookery_connections_rejected_total[$__rate_interval]))
      - title: TLS handshakes
        question: How many TLS handshakes are there per second, by result?
        unit: ops
        queries:
          '{{result}}': sum by (result) (rate(rookery_tls_handshakes_total[$__rate_interval]))
      - title: TLS handshake time (p99)
        question: How long do TLS handshakes take?
        unit: s
        queries:
          '{{pod}} {{instance}}': histogram_quantile(0.99, sum by (instance, pod, le) (rate(rookery_tls_handshake_duration_seconds_bucket[$__rate_interval])))
      - title: Logins in progress
        question: How many logins are in progress, and how many are queued for password hashing?
        unit: short
        queries:
          '{{pod}} {{instance}} in progress': sum by (instance, pod) (rookery_logins_in_progress)
          '{{pod}} {{instance}} hashing': sum by (instance, pod) (rookery_login_queue)
      - title: Delayed logins
        question: How often are logins delayed by the concurrency limit, or to give priority to authenticated connections?
        unit: ops
        queries:
          concurrency limit: sum(rate(rookery_login_waits_total[$__rate_interval]))
          authenticated connections first: sum(rate(rookery_unauthenticated_reads_postponed_total[$__rate_interval]))
      - title: Addresses with failed logins
        question: How many IP addresses are tracked for failed logins?
        unit: short
        queries:
          '{{pod}} {{instance}}': sum by (instance, pod) (rookery_login_failure_addresses)
      - title: Login tokens
        question: How many login token events occur per second, by event?
        unit: ops
        queries:
          '{{event}}': sum by (event) (rate(rookery_login_tokens_total[$__rate_interval]))
      - title: Rate limits
        question: Which rate limiters are throttling clients?
        unit: ops
        queries:
          '{{limiter}}': sum by (limiter) (rate(rookery_rate_limited_total[$__rate_interval]))
      - title: Exceeded limits
        question: Which limits cause requests to be refused?
        unit: ops
        queries:
          '{{limit}}': sum by (limit) (rate(rookery_limits_exceeded_total[$__rate_interval]))
    CPU and memory:
      - title: CPU
        question: How many CPU cores does each node use?
        unit: short
        queries:
          '{{pod}} {{instance}}': rate(process_cpu_seconds_total[$__rate_interval])
      - title: Busiest thread
        question: What fraction of the time is the busiest worker thread busy?
        unit: percentunit
        thresholds: {warning: '> 0.9'}
        queries:
          '{{pod}} {{instance}}': max by (instance, pod) (rookery_runtime_worker_busy_ratio)
      - title: Scheduling lag (p99)
        question: How long do runnable tasks wait for a thread?
        unit: s
        thresholds: {warning: '> 0.25', alert: RookeryOverloaded}
        queries:
          '{{pod}} {{instance}}': histogram_quantile(0.99, sum by (instance, pod, le) (rate(rookery_runtime_scheduling_lag_seconds_bucket[$__rate_interval])))
      - title: Blocking pool lag (p99)
        question: How long do blocking tasks, such as file I/O, wait for a thread?
        unit: s
        queries:
          '{{pod}} {{instance}}': histogram_quantile(0.99, sum by (instance, pod, le) (rate(rookery_runtime_blocking_lag_seconds_bucket[$__rate_interval])))
      - title: Memory
        question: How does resident memory compare with the memory limit?
        unit: bytes
        queries:
          '{{pod}} {{instance}} used': process_resident_memory_bytes
          '{{pod}} {{instance}} limit': rookery_memory_limit_bytes
      - title: Memory usage
        question: What fraction of its memory limit does each node use?
        unit: percentunit
        thresholds: {warning: '> 0.8', alert: RookeryMemoryHigh}
        queries:
          '{{pod}} {{instance}}': process_resident_memory_bytes / on (instance, pod) (rookery_memory_limit_bytes > 0)
      - title: Allocator
        question: How much memory does the allocator hold, by kind?
        unit: bytes
        queries:
          '{{pod}} {{instance}} {{kind}}': sum by (instance, pod, kind) (rookery_memory_allocated_bytes)
      - title: Open files
        question: What fraction of the file descriptor limit is in use?
        unit: percentunit
        thresholds: {warning: '> 0.8'}
        queries:
          '{{pod}} {{instance}}': process_open_fds / process_max_fds
      - title: Accounts in memory
        question: How many accounts are in memory?
        unit: short
        queries:
          '{{pod}} {{instance}}': sum by (instance, pod) (rookery_actors)
      - title: Account restarts
        question: How often is an account's state machine restarted after a panic?
        unit: ops
        thresholds: {warning: '> 0'}
        queries:
          '{{pod}} {{instance}} {{cause}}': sum by (instance, pod, cause) (rate(rookery_actor_restarts_total[$__rate_interval]))
    Queues:
      - title: Messages in flight
        question: How many accepted messages are not delivered or stored yet?
        unit: short
        queries:
          '{{pod}} {{instance}}': sum by (instance, pod) (rookery_messages_in_flight)
      - title: Queued work
        question: How many items are in the server's internal queues?
        unit: short
        queries:
          '{{pod}} {{instance}} {{actor}}': sum by (instance, pod, actor) (rookery_mailbox_messages)
      - title: Longest queue
        question: How long is the longest account queue, rounded up to a power of two?
        unit: short
        queries:
          '{{pod}} {{instance}}': max by (instance, pod) (rookery_mailbox_messages_max)
      - title: Queue rejections
        question: How many items are rejected because an internal queue is full, by actor?
        unit: ops
        queries:
          '{{actor}}': sum by (actor) (rate(rookery_mailbox_rejected_total[$__rate_interval]))
      - title: Outgoing session queues
        question: How many bytes are queued for slow clients?
        unit: bytes
        queries:
          '{{pod}} {{instance}}': sum by (instance, pod) (rookery_session_queue_bytes)
      - title: Processing time (p99)
        question: How long does the server spend processing input and routing it?
        unit: s
        queries:
          '{{pod}} {{instance}} reading': histogram_quantile(0.99, sum by (instance, pod, le) (rate(rookery_read_processing_duration_seconds_bucket[$__rate_interval])))
          '{{pod}} {{instance}} routing': histogram_quantile(0.99, sum by (instance, pod, le) (rate(rookery_actor_handle_duration_seconds_bucket[$__rate_interval])))
      - title: Stanza size (p99)
        question: How large are stanzas?
        unit: bytes
        queries:
          '{{direction}}': histogram_quantile(0.99, sum by (direction, le) (rate(rookery_stanza_bytes_bucket[$__rate_interval])))
      - title: Spoofed senders
        question: How many stanzas had a forged sender address that the server corrected?
        unit: ops
        queries:
          '{{pod}} {{instance}}': sum by (instance, pod) (rate(rookery_stanzas_spoofed_total[$__rate_interval]))
      - title: Multicast
        question: How many multicast copies are sent, and why are multicast stanzas refused?
        unit: ops
        queries:
          copies: sum(rate(rookery_multicast_copies_total[$__rate_interval]))
          '{{reason}}': sum by (reason) (rate(rookery_multicast_refused_total[$__rate_interval]))
    Stream management (XEP-0198):
      - title: Streams
        question: How many streams use stream management, by mode?
        unit: short
        queries:
          '{{mode}}': sum by (mode) (rookery_sm_streams)
      - title: Detached sessions
        question: How many sessions have lost their connection and can be resumed?
        unit: short
        queries:
          '{{pod}} {{instance}}': sum by (instance, pod) (rookery_sm_detached_sessions)
      - title: Ended detached sessions
        question: How many detached sessions end per second, by reason?
        unit: ops
        queries:
          '{{reason}}': sum by (reason) (rate(rookery_sm_detached_ended_total[$__rate_interval]))
      - title: Unacknowledged stanzas
        question: How many stanzas are unacknowledged, in total and on the worst stream?
        unit: short
        queries:
          '{{pod}} {{instance}} all': sum by (instance, pod) (rookery_sm_unacked_stanzas)
          '{{pod}} {{instance}} one client': max by (instance, pod) (rookery_sm_unacked_stanzas_max)
      - title: Acknowledgement time (p99)
        question: How long do clients take to acknowledge stanzas?
        unit: s
        queries:
          '{{pod}} {{instance}}': histogram_quantile(0.99, sum by (instance, pod, le) (rate(rookery_sm_ack_duration_seconds_bucket[$__rate_interval])))
      - title: Resumption time (p99)
        question: How long do resumptions take, by origin of the session?
        unit: s
        queries:
          '{{origin}}': histogram_quantile(0.99, sum by (origin, le) (rate(rookery_sm_resume_duration_seconds_bucket[$__rate_interval])))
      - title: Lost connections
        question: How often do sessions lose their connection, and why?
        unit: ops
        queries:
          detached: sum(rate(rookery_sm_detached_total[$__rate_interval]))
          detached session limit reached: sum(rate(rookery_sm_detached_refused_total[$__rate_interval]))
          client timed out: sum(rate(rookery_sm_silent_clients_total[$__rate_interval]))
          unacknowledged stanza limit reached: sum(rate(rookery_sm_queue_limit_closed_total[$__rate_interval]))
      - title: Replayed stanzas
        question: How many stanzas are replayed on resumed streams?
        unit: ops
        queries:
          '{{pod}} {{instance}}': sum by (instance, pod) (rate(rookery_sm_replayed_stanzas_total[$__rate_interval]))
      - title: Pending resumptions
        question: How many clients are waiting for their stream to be resumed?
        unit: short
        queries:
          '{{pod}} {{instance}}': sum by (instance, pod) (rookery_sm_resumptions_waiting)
    Store:
      - title: Store operations
        question: How many store operations run per second, by operation?
        unit: ops
        queries:
          '{{operation}}': sum by (operation) (rate(rookery_store_operations_total[$__rate_interval]))
      - title: Store latency (p99)
        question: How long do store operations take, by operation?
        unit: s
        queries:
          '{{operation}}': histogram_quantile(0.99, sum by (operation, le) (rate(rookery_store_operation_duration_seconds_bucket[$__rate_interval])))
      - title: Queued store operations
        question: How many store operations are queued?
        unit: short
        queries:
          '{{pod}} {{instance}} {{queue}}': sum by (instance, pod, queue) (rookery_store_queue_operations)
          '{{pod}} {{instance}} waiting: {{kind}}': sum by (instance, pod, kind) (rookery_store_burst_waiting)
      - title: Store size
        question: How large is the store?
        unit: bytes
        queries:
          '{{pod}} {{instance}} {{backend}}': sum by (instance, pod, backend) (rookery_store_bytes)
      - title: 'PostgreSQL: archive partitions'
        question: How many partitions does the archive have?
        unit: short
        queries:
          partitions: max(rookery_postgres_archive_partitions)
      - title: 'PostgreSQL: failed maintenance'
        question: How many maintenance rounds failed in the last half hour?
        unit: short
        thresholds: {alert: RookeryStoreMaintenanceFailing, warning: '> 2'}
        queries:
          failures: sum(increase(rookery_postgres_maintenance_failures_total[30m]))
      - title: 'PostgreSQL: unknown commits'
        question: How often is a write repeated because its outcome is unknown?
        unit: ops
        queries:
          '{{pod}} {{instance}}': sum by (instance, pod) (rate(rookery_postgres_unknown_commits_total[$__rate_interval]))
      - title: 'PostgreSQL: locked appends'
        question: How many appends wait for a row that another transaction has locked?
        unit: short
        queries:
          '{{pod}} {{instance}}': sum by (instance, pod) (rookery_postgres_locked_appends)
      - title: 'PostgreSQL: refused connections and lost writes'
        question: Has a connection limit been reached, or has the database lacked acknowledged writes?
        unit: short
        queries:
          refused connections: sum(increase(rookery_postgres_refused_connections_total[30m]))
          lost writes: sum(increase(rookery_postgres_lost_writes_total[30m]))
          # A node that finds lost writes restarts, which resets the counter above.
          new generations of the store: max(changes(rookery_store_generation_timestamp_seconds[30m]))
      - title: PostgreSQL connections
        question: What fraction of the primary's connections is taken, by all its clients?
        unit: percentunit
        thresholds: {warning: '> 0.8', alert: RookeryStoreConnectionsLow}
        queries:
          taken: max(rookery_postgres_server_connections / (rookery_postgres_server_connection_limit > 0))
      - title: Store reconnects
        question: How often does a node reconnect to PostgreSQL or Redis?
        unit: ops
        queries:
          '{{pod}} {{instance}}': sum by (instance, pod) (rate(rookery_store_reconnects_total[$__rate_interval]))
      - title: 'Message log: write time (p99)'
        question: How long do writes to the message log take?
        unit: s
        queries:
          '{{pod}} {{instance}}': histogram_quantile(0.99, sum by (instance, pod, le) (rate(rookery_message_log_commit_duration_seconds_bucket[$__rate_interval])))
      - title: 'Message log: queue'
        question: How many reads and writes are queued for the message log?
        unit: short
        queries:
          '{{pod}} {{instance}} writing': sum by (instance, pod) (rookery_message_log_queue_writes)
          '{{pod}} {{instance}} reading': sum by (instance, pod) (rookery_message_log_queue_reads)
      - title: 'Message log: rows and syncs'
        question: How many rows are written to the message log, and how often is it synced?
        unit: ops
        queries:
          '{{pod}} {{instance}} rows': sum by (instance, pod) (rate(rookery_message_log_rows_total[$__rate_interval]))
          '{{pod}} {{instance}} syncs': sum by (instance, pod) (rate(rookery_message_log_syncs_total[$__rate_interval]))
      - title: 'Message log: failures'
        question: How many writes to the message log fail, by reason?
        unit: ops
        thresholds: {critical: '> 0'}
        queries:
          '{{pod}} {{instance}} {{reason}}': sum by (instance, pod, reason) (rate(rookery_message_log_failures_total[$__rate_interval]))
      - title: 'Message log: index lag'
        question: How many records is the index behind the log?
        unit: short
        queries:
          '{{pod}} {{instance}}': sum by (instance, pod) (rookery_message_log_unindexed)
      - title: 'Message log: index failures'
        question: How many writes to the message log's index fail?
        unit: ops
        thresholds: {critical: '> 0'}
        queries:
          '{{pod}} {{instance}}': sum by (instance, pod) (rate(rookery_message_log_index_failures_total[$__rate_interval]))
    Archives:
      - title: Archive queries
        question: How many archive queries run per second, by result?
        unit: ops
        queries:
          '{{result}}': sum by (result) (rate(rookery_archive_queries_total[$__rate_interval]))
      - title: Archive query time (p99)
        question: How long do queries take?
        unit: s
        queries:
          '{{pod}} {{instance}}': histogram_quantile(0.99, sum by (instance, pod, le) (rate(rookery_archive_query_duration_seconds_bucket[$__rate_interval])))
      - title: Trimmed messages
        question: How many archived messages are deleted by the age or count limit?
        unit: ops
        queries:
          '{{kept}}': sum by (kept) (rate(rookery_archive_trimmed_rows_total[$__rate_interval]))
      - title: Archive results
        question: How many messages do archive queries return?
        unit: ops
        queries:
          '{{pod}} {{instance}}': sum by (instance, pod) (rate(rookery_archive_results_total[$__rate_interval]))
      - title: Missing archive copies
        question: How many messages have no copy in the archive of their sender, because the store failed?
        unit: ops
        thresholds: {warning: '> 0'}
        queries:
          '{{pod}} {{instance}}': sum by (instance, pod) (rate(rookery_archive_copies_lost_total[$__rate_interval]))
      - title: Trim rounds
        question: How often are all archives scanned for messages to delete?
        unit: ops
        queries:
          '{{pod}} {{instance}} {{result}}': sum by (instance, pod, result) (rate(rookery_archive_trim_rounds_total[$__rate_interval]))
      - title: Last trim round
        question: How long did the last trim round take, and how long ago did it finish?
        unit: s
        queries:
          '{{pod}} {{instance}} took': rookery_archive_trim_duration_seconds
          '{{pod}} {{instance}} ended': time() - (rookery_archive_trim_finished_timestamp_seconds > 0)
    Administration and features:
      - title: Admin requests
        question: How many admin API requests arrive, by method and status code?
        unit: ops
        queries:
          '{{method}} {{code}}': sum by (method, code) (rate(rookery_admin_requests_total[$__rate_interval]))
      - title: Admin capacity
        question: How many connections, requests and console jobs does the admin API hold?
        unit: short
        queries:
          connections: sum(rookery_ops_connections)
          running requests: sum(rookery_admin_running_requests)
          waiting for their sender: sum(rookery_admin_sender_queue_requests)
          console jobs: sum(rookery_console_jobs)
      - title: Admin limits
        question: How often does a caller exceed its share, or a connection make room for a new one?
        unit: ops
        queries:
          throttled requests: sum(rate(rookery_admin_throttled_total[$__rate_interval]))
          evicted connections: sum(rate(rookery_ops_connections_evicted_total[$__rate_interval]))
      - title: Refused admin requests
        question: How many admin API requests are denied, by reason?
        unit: ops
        queries:
          '{{reason}}': sum by (reason) (rate(rookery_admin_denied_total[$__rate_interval]))
      - title: Postponed messages of the day
        question: How often is the check for a message of the day left to a later login?
        unit: ops
        queries:
          postponed: sum(rate(rookery_motd_postponed_total[$__rate_interval]))
      - title: Hosts
        question: Do all nodes serve the same number of hosts?
        unit: short
        queries:
          fewest: min(rookery_hosts)
          most: max(rookery_hosts)
      - title: Relay streams
        question: How many file transfers are being relayed?
        unit: short
        queries:
          '{{pod}} {{instance}}': sum by (instance, pod) (rookery_relay_streams)
      - title: Expired uploads
        question: How many uploaded files are deleted on expiry?
        unit: ops
        queries:
          '{{pod}} {{instance}}': sum by (instance, pod) (rate(rookery_uploads_expired_total[$__rate_interval]))
      - title: Component connections
        question: How many component connections are open?
        unit: short
        queries:
          '{{pod}} {{instance}}': sum by (instance, pod) (rookery_component_connections)
      - title: 'Entity capabilities: lookups'
        question: How many capability cache lookups are there, by result?
        unit: ops
        queries:
          '{{result}}': sum by (result) (rate(rookery_capabilities_lookups_total[$__rate_interval]))
      - title: 'Entity capabilities: answers'
        question: What are the outcomes of capability queries to clients, and how many cache entries are evicted?
        unit: ops
        queries:
          '{{outcome}}': sum by (outcome) (rate(rookery_capabilities_answers_total[$__rate_interval]))
          evicted: sum(rate(rookery_capabilities_evicted_total[$__rate_interval]))
      - title: 'Entity capabilities: cache'
        question: How many capability sets are cached?
        unit: short
        queries:
          '{{pod}} {{instance}}': sum by (instance, pod) (rookery_capabilities_cached)
      - title: 'Entity capabilities: memory'
        question: How much memory does the capability cache use?
        unit: bytes
        queries:
          '{{pod}} {{instance}}': sum by (instance, pod) (rookery_capabilities_cached_bytes)

cluster:
  title: 'Rookery: cluster'
  folded: true
  rows:
    State:
      - title: Servers
        question: How many nodes are serving and ready?
        unit: short
        kind: stat
        whole_job: true
        thresholds: {critical: '<= 0', alert: RookeryNoNodeServing}
        queries:
          servers: *serving
      - title: Failure tolerance
        question: 'How many more serving voters can fail without losing the quorum? -1: there is no quorum or no leader.'
        unit: short
        kind: stat
        whole_job: true
        thresholds: {warning: '< 1', critical: '< 0', alert: RookeryNoNodeToSpare}
        queries:
          # Only the leader knows it; the others report 0.
          nodes: max(rookery_raft_failure_tolerance and on (instance, pod) rookery_raft_state{state="leader"} == 1) or 0 * max(rookery_raft_members) - 1
      - title: Members
        question: How many voters and learners are there, including those that are down?
        unit: short
        kind: stat
        queries:
          '{{role}}': max by (role) (rookery_raft_members)
      - title: Leader
        question: Do all nodes see the same leader? 0 means none.
        unit: none
        kind: stat
        thresholds: {critical: '<= 0'}
        queries:
          '{{pod}} {{instance}}': rookery_raft_leader_id
      - title: Nodes declared dead
        question: How many nodes were declared dead in the selected time range?
        unit: short
        kind: stat
        thresholds: {warning: '> 0'}
        queries:
          nodes: sum(increase(rookery_cluster_nodes_declared_dead_total[$__range]))
      - title: Protocol
        question: Which version of the cluster protocol is in use?
        unit: none
        kind: stat
        queries:
          version: max(rookery_cluster_protocol_version)
      - title: Leader changes
        question: How often did the leader change within an hour?
        unit: short
        kind: stat
        thresholds: {warning: '> 5', alert: RookeryLeaderChanges}
        queries:
          changes: max(increase(rookery_raft_leader_changes_total[1h]))
      - title: Raft state
        question: Which Raft role does each node have?
        unit: short
        queries:
          '{{pod}} {{instance}} {{state}}': rookery_raft_state == 1
      - title: Lease
        question: Does each node hold a lease from a quorum? 0 means no, and the node stops serving.
        unit: short
        thresholds: {critical: '<= 0', alert: RookeryNodeCutOff}
        queries:
          '{{pod}} {{instance}}': rookery_cluster_lease_held
      - title: Unreachable nodes
        question: Which peers can each node not reach?
        unit: short
        thresholds: {warning: '>= 1', alert: RookeryPeerDown}
        queries:
          '{{pod}} {{instance}} to {{peer}}': rookery_cluster_peer_state{state="down"} == 1
    Between nodes:
      - title: Round-trip time
        question: What is the round-trip time to each peer?
        unit: s
        queries:
          '{{pod}} {{instance}} to {{peer}}': max by (instance, pod, peer) (rookery_cluster_peer_rtt_seconds)
      - title: Probe time (p99)
        question: What is the round-trip time of probes over the stanza forwarding path?
        unit: s
        queries:
          '{{pod}} {{instance}}': histogram_quantile(0.99, sum by (instance, pod, le) (rate(rookery_cluster_probe_duration_seconds_bucket[$__rate_interval])))
      - title: Lost probes
        question: What fraction of the probes between two nodes times out?
        unit: percentunit
        thresholds: {warning: '> 0.1', alert: RookeryProbesLost}
        queries:
          '{{pod}} {{instance}} to {{peer}}': sum by (instance, pod, peer) (rate(rookery_cluster_probes_total{result="lost"}[$__rate_interval])) / sum by (instance, pod, peer) (rate(rookery_cluster_probes_total[$__rate_interval]))
      - title: Clock offset
        question: What is the clock skew between nodes?
        unit: s
        thresholds: {warning: '> 0.5', alert: RookeryClocksDiffer}
        queries:
          '{{peer}}': max by (peer) (rookery_cluster_clock_offset_seconds)
      - title: Failed RPCs
        question: How many RPCs fail, by peer?
        unit: ops
        queries:
          '{{pod}} {{instance}} {{peer}}': sum by (instance, pod, peer) (rate(rookery_cluster_rpc_peer_failures_total[$__rate_interval]))
      - title: RPC time (p99)
        question: How long do RPCs to peers take, by method?
        unit: s
        queries:
          '{{method}}': histogram_quantile(0.99, sum by (method, le) (rate(rookery_cluster_rpc_client_duration_seconds_bucket[$__rate_interval])))
      - title: RPCs
        question: How many RPCs are sent to peers, by method and status code?
        unit: ops
        queries:
          '{{method}} {{code}}': sum by (method, code) (rate(rookery_cluster_rpc_client_total[$__rate_interval]))
      - title: Forwarded stanzas
        question: How many stanzas are forwarded between nodes?
        unit: ops
        queries:
          '{{pod}} {{instance}} {{direction}}': sum by (instance, pod, direction) (rate(rookery_cluster_forwarded_stanzas_total[$__rate_interval]))
      - title: 'Forward queue: stanzas'
        question: How many stanzas are queued for each peer?
        unit: short
        queries:
          '{{pod}} {{instance}} to {{peer}}': max by (instance, pod, peer) (rookery_cluster_forward_queue_stanzas)
      - title: 'Forward queue: oldest'
        question: How old is the oldest stanza queued for each peer?
        unit: s
        thresholds: {warning: '> 5', alert: RookeryPeerMessagesLate}
        queries:
          '{{pod}} {{instance}} to {{peer}}': max by (instance, pod, peer) (rookery_cluster_forward_queue_oldest_seconds)
      - title: 'Forward queue: memory'
        question: How much memory do the stanzas queued for each peer use?
        unit: bytes
        queries:
          '{{pod}} {{instance}} to {{peer}}': max by (instance, pod, peer) (rookery_cluster_forward_queue_bytes)
      - title: Backpressure
        question: How often is a stanza refused because the queue for a peer is full?
        unit: ops
        thresholds: {warning: '> 0'}
        queries:
          '{{pod}} {{instance}} {{peer}}': sum by (instance, pod, peer) (rate(rookery_cluster_backpressure_total[$__rate_interval]))
      - title: Undecodable peer messages
        question: How many messages from peers could not be decoded? Must be 0.
        unit: ops
        thresholds: {critical: '> 0', alert: RookeryMessagesLost}
        queries:
          '{{pod}} {{instance}} {{peer}}': sum by (instance, pod, peer) (rate(rookery_cluster_undecodable_messages_total[$__rate_interval]))
      - title: New forwarding streams
        question: How often is a forwarding stream to a peer opened?
        unit: ops
        queries:
          '{{pod}} {{instance}} {{peer}}': sum by (instance, pod, peer) (rate(rookery_cluster_forward_connections_total[$__rate_interval]))
      - title: Duplicate room messages
        question: How many duplicate room messages are dropped after a node failure?
        unit: ops
        queries:
          '{{pod}} {{instance}}': sum by (instance, pod) (rate(rookery_session_repeated_messages_total[$__rate_interval]))
      - title: Stale routes
        question: How are stanzas handled whose recipient has moved to another node?
        unit: ops
        queries:
          '{{action}}': sum by (action) (rate(rookery_route_stale_total[$__rate_interval]))
    Raft:
      - title: Proposals
        question: How many Raft proposals are made per second, by result?
        unit: ops
        queries:
          '{{result}}': sum by (result) (rate(rookery_raft_proposals_total[$__rate_interval]))
      - title: Proposal time (p99)
        question: How long do proposals take?
        unit: s
        thresholds: {warning: '> 0.5'}
        queries:
          '{{pod}} {{instance}}': histogram_quantile(0.99, sum by (instance, pod, le) (rate(rookery_raft_proposal_duration_seconds_bucket[$__rate_interval])))
      - title: Append time (p99)
        question: How long does it take to append to the Raft log on disk?
        unit: s
        thresholds: {warning: '> 0.1'}
        queries:
          '{{pod}} {{instance}}': histogram_quantile(0.99, sum by (instance, pod, le) (rate(rookery_raft_append_duration_seconds_bucket[$__rate_interval])))
      - title: Apply time (p99)
        question: How long does it take to apply a Raft log entry?
        unit: s
        queries:
          '{{pod}} {{instance}}': histogram_quantile(0.99, sum by (instance, pod, le) (rate(rookery_raft_apply_duration_seconds_bucket[$__rate_interval])))
      - title: Proposal retries
        question: How many proposals are retried for lack of a response?
        unit: ops
        queries:
          '{{pod}} {{instance}}': sum by (instance, pod) (rate(rookery_raft_proposal_retries_total[$__rate_interval]))
      - title: Log index
        question: What are the last and the applied log index on each node?
        unit: none
        queries:
          '{{pod}} {{instance}} {{pointer}}': rookery_raft_log_index{pointer=~"last|applied"}
      - title: Term
        question: What is the current Raft term? Each election increments it.
        unit: none
        queries:
          '{{pod}} {{instance}}': rookery_raft_term
      - title: Heartbeat age
        question: How long ago did a quorum, and each peer, last acknowledge the leader?
        unit: s
        thresholds: {warning: '> 5'}
        queries:
          quorum: max(rookery_raft_quorum_ack_age_seconds)
          '{{peer}}': max by (peer) (rookery_raft_peer_heartbeat_age_seconds)
      - title: Membership changes
        question: How many Raft membership changes are there, by operation and result?
        unit: ops
        queries:
          '{{operation}} {{result}}': sum by (operation, result) (rate(rookery_raft_membership_changes_total[$__rate_interval]))
      - title: Replication lag
        question: How many log entries is each peer behind the leader?
        unit: short
        queries:
          '{{peer}}': max by (peer) (rookery_raft_replication_lag_entries)
      - title: Log size
        question: How much disk space does the Raft log use?
        unit: bytes
        queries:
          '{{pod}} {{instance}}': rookery_raft_log_bytes
      - title: Snapshot size
        question: How large is the newest snapshot?
        unit: bytes
        queries:
          '{{pod}} {{instance}}': rookery_raft_snapshot_bytes
      - title: Snapshot age
        question: How old is the newest snapshot?
        unit: s
        queries:
          '{{pod}} {{instance}}': time() - (rookery_raft_snapshot_timestamp_seconds > 0)
      - title: Snapshot time (p99)
        question: How long do snapshots take?
        unit: s
        queries:
          '{{operation}}': histogram_quantile(0.99, sum by (operation, le) (rate(rookery_raft_snapshot_duration_seconds_bucket[$__rate_interval])))
      - title: 'Routing table: entries'
        question: How many accounts and nodes are in the replicated routing table?
        unit: short
        queries:
          '{{kind}}': max by (kind) (rookery_routing_table_entries)
      - title: 'Routing table: memory'
        question: How much memory does the routing table use?
        unit: bytes
        queries:
          '{{pod}} {{instance}}': rookery_routing_table_bytes
    Scaling:
      - title: Sessions by node
        question: Is the load even?
        unit: short
        queries:
          '{{pod}} {{instance}}': sum by (instance, pod) (rookery_sessions)
      - title: Automatic rebalancing
        question: How many nodes are in each state?
        unit: short
        queries:
          '{{state}}': sum by (state) (rookery_rebalance_state)
      - title: Sessions moved for balance
        question: How many sessions have yet to move, and how many moves per second succeed?
        unit: short
        queries:
          to move: sum(rookery_rebalance_sessions)
          '{{outcome}}': sum by (outcome) (rate(rookery_rebalance_sessions_total[$__rate_interval]))
      - title: Intended nodes
        question: How many nodes should the cluster have, according to its leader?
        unit: short
        queries:
          nodes: max(rookery_cluster_intended_nodes)
    Draining:
      - title: Sessions to drain
        question: How many sessions does a draining node still have?
        unit: short
        queries:
          '{{pod}} {{instance}} {{phase}}': rookery_drain_sessions
      - title: Drained sessions
        question: How many sessions are drained per second, by outcome?
        unit: ops
        queries:
          '{{outcome}}': sum by (outcome) (rate(rookery_drain_sessions_total[$__rate_interval]))
      - title: Moved accounts
        question: How many accounts move between nodes, by outcome?
        unit: ops
        queries:
          '{{outcome}}': sum by (outcome) (rate(rookery_home_moves_total[$__rate_interval]))
      - title: Drain deadline
        question: How long until the node closes the sessions that have not moved?
        unit: s
        queries:
          '{{pod}} {{instance}}': (rookery_drain_deadline_timestamp_seconds > 0) - time()
      - title: Drain's wait for the store
        question: For what share of the time does the store hold up a drain?
        unit: percentunit
        queries:
          '{{pod}} {{instance}}': rate(rookery_drain_store_wait_seconds_sum[$__rate_interval])
