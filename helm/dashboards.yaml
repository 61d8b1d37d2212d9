# What the dashboards show. `helm/dashboards.py` makes the files for Grafana from it.
#
# dashboard:
#   title: its name in Grafana
#   folded: whether all rows but the first are folded
#   rows:
#     name of the row:
#       - title: of the panel
#         question: what the panel answers
#         unit: a unit of Grafana
#         kind: stat for a single number; a graph if it is left out
#         whole_job: true to ignore the instances that are chosen in Grafana
#         thresholds: when the value is bad; omitted if it is neither good nor bad
#           warning, critical: a comparison with <, <=, > or >=
#           alert: the alert that has the same limits and severities; tests/monitoring compares them
#         queries: {legend: expression}
#
# The job and the instances that are chosen in Grafana are added to each metric.

overview:
  title: 'Rookery: overview'
  rows:
    State:
      - title: Alerts
        question: Which alerts fire?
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
          servers: &serving count(rookery_lifecycle_state{state="serving"} == 1 unless on (instance) rookery_ready == 0) or vector(0)
      - title: Users online
        question: How many accounts have a session?
        unit: short
        kind: stat
        queries:
          users: sum(rookery_users_online) or vector(0)
      - title: Connections in use
        question: What part of its connection limit does the fullest node use?
        unit: percentunit
        kind: stat
        thresholds: {warning: '> 0.85', alert: RookeryConnectionsHigh}
        queries:
          connections: max(sum by (instance) (rookery_connections) / on (instance) rookery_connection_capacity)
      - title: Messages lost
        question: How many messages were lost in the time shown? It has to be 0.
        unit: short
        kind: stat
        thresholds: {critical: '> 0', alert: RookeryMessagesLost}
        queries:
          messages: sum(increase(rookery_messages_lost_total{reason!="expired"}[$__range]))
      - title: Messages unaccounted
        question: How many accepted messages are neither settled, in flight nor counted as lost, on the worst node? It has to stay near 0.
        unit: short
        kind: stat
        thresholds: {warning: '> 10', alert: RookeryMessagesUnaccounted}
        queries:
          # As in the alert, the messages of 5 seconds may be missing.
          messages: clamp_min(max(abs(instance:rookery_messages_unaccounted:sum) - on (instance) 5 * sum by (instance) (rate(rookery_messages_accepted_total[$__rate_interval]))), 0)
      - title: Serving nodes
        question: How many nodes run, how many of them serve, and how many are wanted?
        unit: short
        whole_job: true
        thresholds: {critical: '<= 0', alert: RookeryNoNodeServing}
        queries:
          serving: *serving
          running: count(rookery_build_info) or vector(0)
          wanted: job:rookery_nodes:desired
      - title: Missing nodes
        question: How many of the wanted nodes do not serve? One is normal during a rolling restart.
        unit: short
        thresholds: {warning: '> 0', alert: RookeryNodesMissing}
        queries:
          missing: clamp_min(job:rookery_nodes:desired - job:rookery_nodes:serving, 0)
      - title: Restarts
        question: How often did each node restart within 30 minutes?
        unit: short
        thresholds: {warning: '> 2', alert: RookeryCrashLooping}
        queries:
          '{{instance}}': changes(process_start_time_seconds[30m])
    Logins:
      - title: Login success
        question: What part of the logins does not fail by a fault of the server? The goal is 99.9 %.
        unit: percentunit
        thresholds: {warning: '< 0.999', critical: '< 0.9856', alert: RookeryLoginsFailing}
        queries:
          5 minutes: 1 - job:rookery_logins_failed:ratio5m
          6 hours: 1 - job:rookery_logins_failed:ratio6h
      - title: Logins by result
        question: How do logins end?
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
        question: What part of the messages is delivered within 250 ms? The goal is 99 %.
        unit: percentunit
        thresholds: {warning: '< 0.99', critical: '< 0.856', alert: RookeryMessagesSlow}
        queries:
          5 minutes: 1 - job:rookery_messages_slow:ratio5m
          6 hours: 1 - job:rookery_messages_slow:ratio6h
      - title: Delivery time (p99)
        question: How long do messages take, to a client or into the store?
        unit: s
        queries:
          '{{path}}': histogram_quantile(0.99, sum by (path, le) (rate(rookery_message_delivery_duration_seconds_bucket[$__rate_interval])))
      - title: Messages by outcome
        question: Where do messages go?
        unit: ops
        queries:
          '{{outcome}}': sum by (outcome) (rate(rookery_messages_settled_total[$__rate_interval]))
      - title: Stanzas by outcome
        question: Where do stanzas go?
        unit: ops
        queries:
          '{{kind}} {{outcome}}': sum by (kind, outcome) (rate(rookery_route_total[$__rate_interval]))
      - title: Stanzas
        question: How many stanzas come in and go out?
        unit: ops
        queries:
          '{{direction}} {{kind}}': sum by (direction, kind) (rate(rookery_stanzas_total[$__rate_interval]))
      - title: Stanza errors
        question: Which errors does the server answer stanzas with?
        unit: ops
        queries:
          '{{condition}}': topk(10, sum by (condition) (rate(rookery_stanza_errors_total[$__rate_interval])))
      - title: Stream errors
        question: Which errors end streams?
        unit: ops
        queries:
          '{{direction}} {{condition}}': topk(10, sum by (direction, condition) (rate(rookery_stream_errors_total[$__rate_interval])))
    Clients:
      - title: Sessions
        question: How many clients are active, inactive or away for a moment?
        unit: short
        queries:
          '{{state}}': sum by (state) (rookery_sessions)
      - title: TLS versions
        question: Which versions of TLS do clients use?
        unit: short
        queries:
          '{{tls_version}}': sum by (tls_version) (rookery_sessions_by_security)
      - title: SASL mechanisms
        question: By which mechanisms did clients log in?
        unit: short
        queries:
          '{{mechanism}}': sum by (mechanism) (rookery_sessions_by_security)
      - title: Resumed streams
        question: Do clients get their sessions back after a lost connection?
        unit: ops
        queries:
          '{{result}}': sum by (result) (rate(rookery_sm_resumptions_total[$__rate_interval]))
      - title: Push notifications
        question: What becomes of notifications to push services?
        unit: ops
        queries:
          '{{outcome}}': sum by (outcome) (rate(rookery_push_notifications_total[$__rate_interval]))
      - title: Blocked stanzas
        question: How many stanzas do block lists stop?
        unit: ops
        queries:
          '{{direction}}': sum by (direction) (rate(rookery_blocked_stanzas_total[$__rate_interval]))
      - title: Inactive clients
        question: What becomes of stanzas for clients that are inactive?
        unit: ops
        queries:
          '{{fate}}': sum by (fate) (rate(rookery_inactive_stanzas_total[$__rate_interval]))
      - title: Registration
        question: What do clients want to do to accounts, and does it work?
        unit: ops
        queries:
          '{{action}} {{result}}': sum by (action, result) (rate(rookery_registration_requests_total[$__rate_interval]))
      - title: Searches
        question: How often do users search for others?
        unit: ops
        queries:
          searches: sum(rate(rookery_user_searches_total[$__rate_interval]))
    Services:
      - title: Rooms
        question: How many rooms are in use, and how many occupants do they have?
        unit: short
        queries:
          rooms: sum(rookery_muc_rooms)
          occupants: sum(rookery_muc_occupants)
      - title: Recipients of messages to rooms
        question: To how many clients do messages to rooms go?
        unit: short
        queries:
          half of the messages: histogram_quantile(0.5, sum by (le) (rate(rookery_muc_fanout_recipients_bucket[$__rate_interval])))
          1 of 100 messages: histogram_quantile(0.99, sum by (le) (rate(rookery_muc_fanout_recipients_bucket[$__rate_interval])))
      - title: Time to read rooms (p99)
        question: How long do rooms take to go on after a restart, or on another server?
        unit: s
        queries:
          '{{instance}}': histogram_quantile(0.99, sum by (instance, le) (rate(rookery_muc_load_duration_seconds_bucket[$__rate_interval])))
      - title: Components
        question: Which components are connected?
        unit: short
        thresholds: {warning: '<= 0', alert: RookeryComponentAway}
        queries:
          '{{component}}': max by (component) (rookery_component_connected{component!="other"})
      - title: Stanzas of components
        question: How much do components send and get?
        unit: ops
        queries:
          '{{component}} {{direction}}': sum by (component, direction) (rate(rookery_component_stanzas_total[$__rate_interval]))
      - title: Files
        question: What becomes of the files that users send?
        unit: ops
        queries:
          '{{outcome}}': sum by (outcome) (rate(rookery_uploads_total[$__rate_interval]))
      - title: Bytes of files
        question: How much do users send, by upload and by relay?
        unit: Bps
        queries:
          upload: sum(rate(rookery_upload_bytes_total[$__rate_interval]))
          relay: sum(rate(rookery_relay_bytes_total[$__rate_interval]))
      - title: Reports of abuse
        question: What do users report when they block somebody?
        unit: ops
        queries:
          '{{reason}}': sum by (reason) (rate(rookery_abuse_reports_total[$__rate_interval]))
    Store:
      - title: Store up
        question: Can each server use its store? 1 means yes.
        unit: short
        thresholds: {critical: '<= 0', alert: RookeryStoreDown}
        queries:
          '{{instance}} {{backend}}': min by (instance, backend) (rookery_store_up)
      - title: Failed store operations
        question: How many operations of the store fail, and how?
        unit: ops
        queries:
          '{{result}}': sum by (result) (rate(rookery_store_operations_total{result!="ok"}[$__rate_interval]))
      - title: Store error ratio
        question: What part of the store operations fails?
        unit: percentunit
        thresholds: {critical: '> 0.01', alert: RookeryStoreFailing}
        queries:
          '{{instance}}': sum by (instance) (rate(rookery_store_operations_total{result!="ok"}[$__rate_interval])) / sum by (instance) (rate(rookery_store_operations_total[$__rate_interval]))
      - title: Time of store operations (p99)
        question: How long do operations of the store take?
        unit: s
        queries:
          '{{backend}}': histogram_quantile(0.99, sum by (backend, le) (rate(rookery_store_operation_duration_seconds_bucket[$__rate_interval])))

node:
  title: 'Rookery: servers'
  folded: true
  rows:
    State:
      - title: Version
        question: Which versions run?
        unit: short
        kind: stat
        queries:
          '{{version}}': count by (version) (rookery_build_info)
      - title: Uptime
        question: How long ago did the process start?
        unit: s
        kind: stat
        queries:
          '{{instance}}': time() - process_start_time_seconds
      - title: Certificate valid for
        question: How long is each certificate still good, by the table of the configuration that names it?
        unit: s
        kind: stat
        thresholds: {warning: '< 1209600', critical: '< 172800', alert: RookeryCertificateExpires}
        queries:
          '{{certificate}}': min by (certificate) (rookery_tls_certificate_not_after_timestamp_seconds) - time()
      - title: Files in use
        question: Are the newest configuration and certificates in use? 0 means that they cannot be used.
        unit: short
        kind: stat
        thresholds: {warning: '<= 0', alert: RookeryConfigNotLoaded}
        queries:
          '{{files}}': min by (files) (rookery_config_last_reload_successful)
      - title: Settings that wait for a restart
        question: How many settings in the configuration file hold only after a restart of the server?
        unit: short
        kind: stat
        thresholds: {warning: '> 0'}
        queries:
          waiting: max(rookery_config_settings_pending_restart)
      - title: Panics
        question: How often did a part of the program fail by a bug in the time shown?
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
          '{{instance}}': rookery_metrics_series
      - title: State
        question: What does each server do?
        unit: short
        queries:
          '{{instance}} {{state}}': rookery_lifecycle_state == 1
      - title: Shut readiness gates
        question: Why is a server not ready?
        unit: short
        thresholds: {critical: '<= 0', alert: RookeryNotReady}
        queries:
          '{{instance}} {{gate}}': rookery_ready == 0
      - title: Start-up time
        question: Which part of the start took how long?
        unit: s
        queries:
          '{{instance}} {{phase}}': rookery_startup_duration_seconds
      - title: Open ports
        question: Are the ports for XMPP over TCP open? 0 means no.
        unit: short
        queries:
          '{{instance}} {{listener}}': rookery_listener_up{listener=~"c2s|c2s_tls"}
      - title: Loaded certificates
        question: How often were changed files of certificates found, and were they good?
        unit: ops
        queries:
          '{{instance}} {{result}}': sum by (instance, result) (rate(rookery_tls_certificate_reloads_total[$__rate_interval]))
      - title: Age of files in use
        question: How long ago were changed files last taken into use?
        unit: s
        queries:
          '{{instance}} {{files}}': time() - rookery_config_last_reload_success_timestamp_seconds
    Connections:
      - title: Connections
        question: How many connections are there, and where?
        unit: short
        queries:
          '{{instance}} {{listener}}': sum by (instance, listener) (rookery_connections)
      - title: New connections
        question: How many clients connect?
        unit: ops
        queries:
          '{{instance}} {{listener}}': sum by (instance, listener) (rate(rookery_connections_accepted_total[$__rate_interval]))
      - title: Closed connections
        question: Why do connections end?
        unit: ops
        queries:
          '{{reason}}': sum by (reason) (rate(rookery_connections_closed_total[$__rate_interval]))
      - title: Refused connections
        question: Why are connections refused?
        unit: ops
        queries:
          '{{reason}}': sum by (reason) (rate(rookery_connections_rejected_total[$__rate_interval]))
      - title: TLS handshakes
        question: How do TLS handshakes end?
        unit: ops
        queries:
          '{{result}}': sum by (result) (rate(rookery_tls_handshakes_total[$__rate_interval]))
      - title: TLS handshake time (p99)
        question: How long do TLS handshakes take?
        unit: s
        queries:
          '{{instance}}': histogram_quantile(0.99, sum by (instance, le) (rate(rookery_tls_handshake_duration_seconds_bucket[$__rate_interval])))
      - title: Logins in progress
        question: Do logins wait for their turn, or for a password to be hashed?
        unit: short
        queries:
          '{{instance}} in progress': sum by (instance) (rookery_logins_in_progress)
          '{{instance}} hashing': sum by (instance) (rookery_login_queue)
      - title: Delayed logins
        question: How often did logins wait because there are too many at one time?
        unit: ops
        queries:
          for other logins: sum(rate(rookery_login_waits_total[$__rate_interval]))
          for users who are logged in: sum(rate(rookery_newcomer_waits_total[$__rate_interval]))
      - title: Addresses with failed logins
        question: How many addresses are remembered for failed logins?
        unit: short
        queries:
          '{{instance}}': sum by (instance) (rookery_login_failure_addresses)
      - title: Tokens
        question: What becomes of the tokens that clients log in with?
        unit: ops
        queries:
          '{{event}}': sum by (event) (rate(rookery_login_tokens_total[$__rate_interval]))
      - title: Rate limits
        question: Which limit slows clients down?
        unit: ops
        queries:
          '{{limiter}}': sum by (limiter) (rate(rookery_rate_limited_total[$__rate_interval]))
      - title: Exceeded limits
        question: Which limit was something refused for?
        unit: ops
        queries:
          '{{limit}}': sum by (limit) (rate(rookery_limits_exceeded_total[$__rate_interval]))
    Processor and memory:
      - title: CPU
        question: How many processors does each server use?
        unit: short
        queries:
          '{{instance}}': rate(process_cpu_seconds_total[$__rate_interval])
      - title: Busiest thread
        question: What part of the time does the busiest thread work?
        unit: percentunit
        thresholds: {warning: '> 0.9'}
        queries:
          '{{instance}}': max by (instance) (rookery_runtime_worker_busy_ratio)
      - title: Scheduling lag (p99)
        question: How late does work begin that is due?
        unit: s
        thresholds: {warning: '> 0.25', alert: RookeryOverloaded}
        queries:
          '{{instance}}': histogram_quantile(0.99, sum by (instance, le) (rate(rookery_runtime_scheduling_lag_seconds_bucket[$__rate_interval])))
      - title: Wait of blocking work (p99)
        question: How long does work that blocks, such as on files, wait for a thread?
        unit: s
        queries:
          '{{instance}}': histogram_quantile(0.99, sum by (instance, le) (rate(rookery_runtime_blocking_lag_seconds_bucket[$__rate_interval])))
      - title: Memory
        question: How much memory is used, and how much may be?
        unit: bytes
        queries:
          '{{instance}} used': process_resident_memory_bytes
          '{{instance}} limit': rookery_memory_limit_bytes
      - title: Memory in use
        question: What part of its memory limit does each server use?
        unit: percentunit
        thresholds: {warning: '> 0.8', alert: RookeryMemoryHigh}
        queries:
          '{{instance}}': process_resident_memory_bytes / on (instance) (rookery_memory_limit_bytes > 0)
      - title: Allocator
        question: What has the server asked for, and what does it take?
        unit: bytes
        queries:
          '{{instance}} {{kind}}': sum by (instance, kind) (rookery_memory_allocated_bytes)
      - title: Open files
        question: What part of the files that may be open is open?
        unit: percentunit
        thresholds: {warning: '> 0.8'}
        queries:
          '{{instance}}': process_open_fds / process_max_fds
      - title: Accounts in memory
        question: How many accounts are in memory?
        unit: short
        queries:
          '{{instance}}': sum by (instance) (rookery_actors)
      - title: Restarted accounts
        question: How often did the server start the handling of an account again after a bug?
        unit: ops
        thresholds: {warning: '> 0'}
        queries:
          '{{instance}} {{cause}}': sum by (instance, cause) (rate(rookery_actor_restarts_total[$__rate_interval]))
    Queues:
      - title: Messages in flight
        question: How many accepted messages are not delivered or stored yet?
        unit: short
        queries:
          '{{instance}}': sum by (instance) (rookery_messages_in_flight)
      - title: Queued work
        question: How much waits inside the server?
        unit: short
        queries:
          '{{instance}} {{actor}}': sum by (instance, actor) (rookery_mailbox_messages)
      - title: Longest queue
        question: How much waits for the account that most waits for?
        unit: short
        queries:
          '{{instance}}': max by (instance) (rookery_mailbox_messages_max)
      - title: Refused by full queues
        question: Whose queue was full?
        unit: ops
        queries:
          '{{actor}}': sum by (actor) (rate(rookery_mailbox_rejected_total[$__rate_interval]))
      - title: Unread by clients
        question: How many bytes wait for clients that read slowly?
        unit: bytes
        queries:
          '{{instance}}': sum by (instance) (rookery_session_queue_bytes)
      - title: Processing time (p99)
        question: How long does the server work on what it reads, and on what it routes?
        unit: s
        queries:
          '{{instance}} reading': histogram_quantile(0.99, sum by (instance, le) (rate(rookery_read_processing_duration_seconds_bucket[$__rate_interval])))
          '{{instance}} routing': histogram_quantile(0.99, sum by (instance, le) (rate(rookery_actor_handle_duration_seconds_bucket[$__rate_interval])))
      - title: Stanza size (p99)
        question: How large are stanzas?
        unit: bytes
        queries:
          '{{direction}}': histogram_quantile(0.99, sum by (direction, le) (rate(rookery_stanza_bytes_bucket[$__rate_interval])))
      - title: Corrected senders
        question: How many stanzas named a wrong sender?
        unit: ops
        queries:
          '{{instance}}': sum by (instance) (rate(rookery_stanzas_spoofed_total[$__rate_interval]))
      - title: Stanzas to many
        question: How many copies are made of stanzas to many, and why are some refused?
        unit: ops
        queries:
          copies: sum(rate(rookery_multicast_copies_total[$__rate_interval]))
          '{{reason}}': sum by (reason) (rate(rookery_multicast_refused_total[$__rate_interval]))
    Stream management (XEP-0198):
      - title: Streams
        question: How many streams use it, and what for?
        unit: short
        queries:
          '{{mode}}': sum by (mode) (rookery_sm_streams)
      - title: Waiting sessions
        question: How many sessions wait for their client to come back?
        unit: short
        queries:
          '{{instance}}': sum by (instance) (rookery_sm_detached_sessions)
      - title: Ended sessions
        question: Why do sessions end that waited for their client?
        unit: ops
        queries:
          '{{reason}}': sum by (reason) (rate(rookery_sm_detached_ended_total[$__rate_interval]))
      - title: Unacknowledged stanzas
        question: How many stanzas have clients not acknowledged, in all and one client at most?
        unit: short
        queries:
          '{{instance}} all': sum by (instance) (rookery_sm_unacked_stanzas)
          '{{instance}} one client': max by (instance) (rookery_sm_unacked_stanzas_max)
      - title: Acknowledgement time (p99)
        question: How long do clients take to acknowledge stanzas?
        unit: s
        queries:
          '{{instance}}': histogram_quantile(0.99, sum by (instance, le) (rate(rookery_sm_ack_duration_seconds_bucket[$__rate_interval])))
      - title: Resumption time (p99)
        question: How long do resumptions take, by where the session was?
        unit: s
        queries:
          '{{origin}}': histogram_quantile(0.99, sum by (origin, le) (rate(rookery_sm_resume_duration_seconds_bucket[$__rate_interval])))
      - title: Lost connections
        question: How do sessions lose their connection?
        unit: ops
        queries:
          session waits: sum(rate(rookery_sm_detached_total[$__rate_interval]))
          too many wait already: sum(rate(rookery_sm_detached_refused_total[$__rate_interval]))
          client is silent: sum(rate(rookery_sm_silent_clients_total[$__rate_interval]))
          client does not acknowledge: sum(rate(rookery_sm_queue_limit_closed_total[$__rate_interval]))
      - title: Stanzas sent again
        question: How many stanzas are sent again on resumed streams?
        unit: ops
        queries:
          '{{instance}}': sum by (instance) (rate(rookery_sm_replayed_stanzas_total[$__rate_interval]))
      - title: Waiting resumptions
        question: How many clients wait until their stream is resumed?
        unit: short
        queries:
          '{{instance}}': sum by (instance) (rookery_sm_resumptions_waiting)
    Store:
      - title: Store operations
        question: What is the store asked?
        unit: ops
        queries:
          '{{operation}}': sum by (operation) (rate(rookery_store_operations_total[$__rate_interval]))
      - title: Time of store operations (p99)
        question: Which operation of the store is slow?
        unit: s
        queries:
          '{{operation}}': histogram_quantile(0.99, sum by (operation, le) (rate(rookery_store_operation_duration_seconds_bucket[$__rate_interval])))
      - title: Queued store operations
        question: How many operations wait for the store?
        unit: short
        queries:
          '{{instance}} {{queue}}': sum by (instance, queue) (rookery_store_queue_operations)
      - title: Store size
        question: How large is the store?
        unit: bytes
        queries:
          '{{instance}} {{backend}}': sum by (instance, backend) (rookery_store_bytes)
      - title: Reconnections to Redis
        question: How often is a connection to Redis made again?
        unit: ops
        queries:
          '{{instance}}': sum by (instance) (rate(rookery_store_reconnects_total[$__rate_interval]))
      - title: 'Message log: write time (p99)'
        question: How long do writes to the message log take?
        unit: s
        queries:
          '{{instance}}': histogram_quantile(0.99, sum by (instance, le) (rate(rookery_message_log_commit_duration_seconds_bucket[$__rate_interval])))
      - title: 'Message log: queue'
        question: How many operations wait for the message log?
        unit: short
        queries:
          '{{instance}} writing': sum by (instance) (rookery_message_log_queue_writes)
          '{{instance}} reading': sum by (instance) (rookery_message_log_queue_reads)
      - title: 'Message log: rows and syncs'
        question: How many rows are written to the message log, and how often is it synced?
        unit: ops
        queries:
          '{{instance}} rows': sum by (instance) (rate(rookery_message_log_rows_total[$__rate_interval]))
          '{{instance}} syncs': sum by (instance) (rate(rookery_message_log_syncs_total[$__rate_interval]))
      - title: 'Message log: failures'
        question: Why could the message log not be written?
        unit: ops
        thresholds: {critical: '> 0'}
        queries:
          '{{instance}} {{reason}}': sum by (instance, reason) (rate(rookery_message_log_failures_total[$__rate_interval]))
      - title: 'Message log: index lag'
        question: How many records is the index behind the log?
        unit: short
        queries:
          '{{instance}}': sum by (instance) (rookery_message_log_unindexed)
      - title: 'Message log: index failures'
        question: How often could the index of the message log not be written?
        unit: ops
        thresholds: {critical: '> 0'}
        queries:
          '{{instance}}': sum by (instance) (rate(rookery_message_log_index_failures_total[$__rate_interval]))
    Archives:
      - title: Archive queries
        question: How do queries of archives end?
        unit: ops
        queries:
          '{{result}}': sum by (result) (rate(rookery_archive_queries_total[$__rate_interval]))
      - title: Archive query time (p99)
        question: How long do queries take?
        unit: s
        queries:
          '{{instance}}': histogram_quantile(0.99, sum by (instance, le) (rate(rookery_archive_query_duration_seconds_bucket[$__rate_interval])))
      - title: Removed messages
        question: How many messages are removed because of their age or number?
        unit: ops
        queries:
          '{{kept}}': sum by (kept) (rate(rookery_archive_trimmed_rows_total[$__rate_interval]))
      - title: Archive results
        question: How many messages are sent as results of queries?
        unit: ops
        queries:
          '{{instance}}': sum by (instance) (rate(rookery_archive_results_total[$__rate_interval]))
      - title: Missing archive copies
        question: How many messages have no copy in the archive of their sender, because the store failed?
        unit: ops
        thresholds: {warning: '> 0'}
        queries:
          '{{instance}}': sum by (instance) (rate(rookery_archive_copies_lost_total[$__rate_interval]))
      - title: Clean-up rounds
        question: How often are all archives searched for messages to remove?
        unit: ops
        queries:
          '{{instance}} {{result}}': sum by (instance, result) (rate(rookery_archive_trim_rounds_total[$__rate_interval]))
      - title: Last clean-up
        question: How long did the last clean-up take, and how long ago did it end?
        unit: s
        queries:
          '{{instance}} took': rookery_archive_trim_duration_seconds
          '{{instance}} ended': time() - (rookery_archive_trim_finished_timestamp_seconds > 0)
    Administration and features:
      - title: Admin requests
        question: What do operators ask for?
        unit: ops
        queries:
          '{{method}} {{code}}': sum by (method, code) (rate(rookery_admin_requests_total[$__rate_interval]))
      - title: Refused admin requests
        question: Who is turned away from administration?
        unit: ops
        queries:
          '{{reason}}': sum by (reason) (rate(rookery_admin_denied_total[$__rate_interval]))
      - title: Relayed files
        question: How many files go through the relay at this moment?
        unit: short
        queries:
          '{{instance}}': sum by (instance) (rookery_relay_streams)
      - title: Expired files
        question: How many files were removed because their time was over?
        unit: ops
        queries:
          '{{instance}}': sum by (instance) (rate(rookery_uploads_expired_total[$__rate_interval]))
      - title: Connections of components
        question: How many connections of components are open?
        unit: short
        queries:
          '{{instance}}': sum by (instance) (rookery_component_connections)
      - title: 'Entity capabilities: lookups'
        question: How often does the server know what a client can do?
        unit: ops
        queries:
          '{{result}}': sum by (result) (rate(rookery_capabilities_lookups_total[$__rate_interval]))
      - title: 'Entity capabilities: answers'
        question: What comes of asking clients what they can do?
        unit: ops
        queries:
          '{{outcome}}': sum by (outcome) (rate(rookery_capabilities_answers_total[$__rate_interval]))
          forgotten: sum(rate(rookery_capabilities_evicted_total[$__rate_interval]))
      - title: 'Entity capabilities: cache'
        question: How many answers of clients are remembered?
        unit: short
        queries:
          '{{instance}}': sum by (instance) (rookery_capabilities_cached)
      - title: 'Entity capabilities: memory'
        question: How much memory do remembered capabilities take?
        unit: bytes
        queries:
          '{{instance}}': sum by (instance) (rookery_capabilities_cached_bytes)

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
        question: 'How many more serving voters may be lost? -1: there is no quorum or no leader.'
        unit: short
        kind: stat
        whole_job: true
        thresholds: {warning: '< 1', critical: '< 0', alert: RookeryNoNodeToSpare}
        queries:
          # Only the leader knows it; the others report 0.
          nodes: max(rookery_raft_failure_tolerance and on (instance) rookery_raft_state{state="leader"} == 1) or 0 * max(rookery_raft_members) - 1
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
          '{{instance}}': rookery_raft_leader_id
      - title: Lost nodes
        question: From how many nodes did others have to take over in the time shown?
        unit: short
        kind: stat
        thresholds: {warning: '> 0'}
        queries:
          nodes: sum(increase(rookery_cluster_nodes_given_up_total[$__range]))
      - title: Protocol
        question: Which version of their protocol do the nodes speak?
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
        question: What is each node?
        unit: short
        queries:
          '{{instance}} {{state}}': rookery_raft_state == 1
      - title: Lease
        question: Does each node reach a majority? 0 means no, and the node serves nobody.
        unit: short
        thresholds: {critical: '<= 0', alert: RookeryNodeCutOff}
        queries:
          '{{instance}}': rookery_cluster_lease_held
      - title: Unreachable nodes
        question: Which node does not reach which?
        unit: short
        thresholds: {warning: '>= 1', alert: RookeryPeerDown}
        queries:
          '{{instance}} to {{peer}}': rookery_cluster_peer_state{state="down"} == 1
    Between nodes:
      - title: Round-trip time
        question: How long does another node take to answer?
        unit: s
        queries:
          '{{instance}} to {{peer}}': max by (instance, peer) (rookery_cluster_peer_rtt_seconds)
      - title: Probe time (p99)
        question: How long do messages take to other nodes and back, by the way of all stanzas?
        unit: s
        queries:
          '{{instance}}': histogram_quantile(0.99, sum by (instance, le) (rate(rookery_cluster_probe_duration_seconds_bucket[$__rate_interval])))
      - title: Lost probes
        question: What part of the probes between two nodes does not arrive in time?
        unit: percentunit
        thresholds: {warning: '> 0.1', alert: RookeryProbesLost}
        queries:
          '{{instance}} to {{peer}}': sum by (instance, peer) (rate(rookery_cluster_probes_total{result="lost"}[$__rate_interval])) / sum by (instance, peer) (rate(rookery_cluster_probes_total[$__rate_interval]))
      - title: Clock offset
        question: How far apart are the clocks?
        unit: s
        thresholds: {warning: '> 0.5', alert: RookeryClocksDiffer}
        queries:
          '{{peer}}': max by (peer) (rookery_cluster_clock_offset_seconds)
      - title: Failed RPCs
        question: Which node does not answer calls?
        unit: ops
        queries:
          '{{instance}} {{peer}}': sum by (instance, peer) (rate(rookery_cluster_rpc_peer_failures_total[$__rate_interval]))
      - title: RPC time (p99)
        question: How long do calls take?
        unit: s
        queries:
          '{{method}}': histogram_quantile(0.99, sum by (method, le) (rate(rookery_cluster_rpc_client_duration_seconds_bucket[$__rate_interval])))
      - title: RPCs
        question: What are other nodes asked, and do they answer?
        unit: ops
        queries:
          '{{method}} {{code}}': sum by (method, code) (rate(rookery_cluster_rpc_client_total[$__rate_interval]))
      - title: Stanzas between nodes
        question: How many stanzas go to other nodes?
        unit: ops
        queries:
          '{{instance}} {{direction}}': sum by (instance, direction) (rate(rookery_cluster_forwarded_stanzas_total[$__rate_interval]))
      - title: 'Forward queue: stanzas'
        question: How many stanzas wait for another node?
        unit: short
        queries:
          '{{instance}} to {{peer}}': max by (instance, peer) (rookery_cluster_forward_queue_stanzas)
      - title: 'Forward queue: oldest'
        question: How long does the oldest stanza wait for another node?
        unit: s
        thresholds: {warning: '> 5', alert: RookeryPeerMessagesLate}
        queries:
          '{{instance}} to {{peer}}': max by (instance, peer) (rookery_cluster_forward_queue_oldest_seconds)
      - title: 'Forward queue: memory'
        question: How much memory do stanzas take that wait for another node?
        unit: bytes
        queries:
          '{{instance}} to {{peer}}': max by (instance, peer) (rookery_cluster_forward_queue_bytes)
      - title: Backpressure
        question: How often was something refused because too much waits for another node?
        unit: ops
        thresholds: {warning: '> 0'}
        queries:
          '{{instance}} {{peer}}': sum by (instance, peer) (rate(rookery_cluster_backpressure_total[$__rate_interval]))
      - title: Lost between nodes
        question: How many messages between nodes could not be read? It has to be 0.
        unit: ops
        thresholds: {critical: '> 0', alert: RookeryMessagesLost}
        queries:
          '{{instance}} {{peer}}': sum by (instance, peer) (rate(rookery_cluster_unreadable_letters_total[$__rate_interval]))
      - title: New streams between nodes
        question: How often is a stream to another node opened?
        unit: ops
        queries:
          '{{instance}} {{peer}}': sum by (instance, peer) (rate(rookery_cluster_forward_connections_total[$__rate_interval]))
      - title: Repeated messages of rooms
        question: How many messages of rooms came twice after the loss of a node, and were left out?
        unit: ops
        queries:
          '{{instance}}': sum by (instance) (rate(rookery_session_repeated_messages_total[$__rate_interval]))
      - title: Stale routes
        question: What becomes of stanzas whose recipient is on another node by then?
        unit: ops
        queries:
          '{{action}}': sum by (action) (rate(rookery_route_stale_total[$__rate_interval]))
    Log of the cluster (Raft):
      - title: Proposals
        question: Do proposals get into the log?
        unit: ops
        queries:
          '{{result}}': sum by (result) (rate(rookery_raft_proposals_total[$__rate_interval]))
      - title: Proposal time (p99)
        question: How long do proposals take?
        unit: s
        thresholds: {warning: '> 0.5'}
        queries:
          '{{instance}}': histogram_quantile(0.99, sum by (instance, le) (rate(rookery_raft_proposal_duration_seconds_bucket[$__rate_interval])))
      - title: Append time (p99)
        question: How long do writes to the disk take?
        unit: s
        thresholds: {warning: '> 0.1'}
        queries:
          '{{instance}}': histogram_quantile(0.99, sum by (instance, le) (rate(rookery_raft_append_duration_seconds_bucket[$__rate_interval])))
      - title: Apply time (p99)
        question: How long does it take to apply an entry of the log?
        unit: s
        queries:
          '{{instance}}': histogram_quantile(0.99, sum by (instance, le) (rate(rookery_raft_apply_duration_seconds_bucket[$__rate_interval])))
      - title: Proposal retries
        question: How many proposals are made again, because nobody answered?
        unit: ops
        queries:
          '{{instance}}': sum by (instance) (rate(rookery_raft_proposal_retries_total[$__rate_interval]))
      - title: Log index
        question: How far is each node with the log?
        unit: none
        queries:
          '{{instance}} {{pointer}}': rookery_raft_log_index{pointer=~"last|applied"}
      - title: Term
        question: Are there elections? Each raises the term.
        unit: none
        queries:
          '{{instance}}': rookery_raft_term
      - title: Heartbeat age
        question: How long ago did a majority answer the leader, and each node?
        unit: s
        thresholds: {warning: '> 5'}
        queries:
          majority: max(rookery_raft_quorum_ack_age_seconds)
          '{{peer}}': max by (peer) (rookery_raft_peer_heartbeat_age_seconds)
      - title: Membership changes
        question: How does the leader change who votes?
        unit: ops
        queries:
          '{{operation}} {{result}}': sum by (operation, result) (rate(rookery_raft_membership_changes_total[$__rate_interval]))
      - title: Replication lag
        question: How many entries of the log does a node lack?
        unit: short
        queries:
          '{{peer}}': max by (peer) (rookery_raft_replication_lag_entries)
      - title: Log size
        question: How much of the disk does the log take?
        unit: bytes
        queries:
          '{{instance}}': rookery_raft_log_bytes
      - title: Snapshot size
        question: How large is the newest snapshot?
        unit: bytes
        queries:
          '{{instance}}': rookery_raft_snapshot_bytes
      - title: Snapshot age
        question: How old is the newest snapshot?
        unit: s
        queries:
          '{{instance}}': time() - (rookery_raft_snapshot_timestamp_seconds > 0)
      - title: Snapshot time (p99)
        question: How long do snapshots take?
        unit: s
        queries:
          '{{operation}}': histogram_quantile(0.99, sum by (operation, le) (rate(rookery_raft_snapshot_duration_seconds_bucket[$__rate_interval])))
      - title: 'Routing table: entries'
        question: How many accounts and nodes are in the table that all nodes share?
        unit: short
        queries:
          '{{kind}}': max by (kind) (rookery_routing_table_entries)
      - title: 'Routing table: memory'
        question: How much memory does that table take?
        unit: bytes
        queries:
          '{{instance}}': rookery_routing_table_bytes
    Draining:
      - title: Sessions to drain
        question: How many sessions does a draining node still have?
        unit: short
        queries:
          '{{instance}} {{phase}}': rookery_drain_sessions
      - title: Drained sessions
        question: What became of the sessions of draining nodes?
        unit: ops
        queries:
          '{{outcome}}': sum by (outcome) (rate(rookery_drain_sessions_total[$__rate_interval]))
      - title: Moved accounts
        question: What became of accounts that moved from one node to another?
        unit: ops
        queries:
          '{{outcome}}': sum by (outcome) (rate(rookery_home_moves_total[$__rate_interval]))
      - title: Drain deadline
        question: How long until the node closes the sessions that have not moved?
        unit: s
        queries:
          '{{instance}}': (rookery_drain_deadline_timestamp_seconds > 0) - time()
