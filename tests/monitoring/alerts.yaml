# For each alert, input series that fire it and input series that do not.
#
# name of the alert, with its severity if it has several:
#   after: the evaluation time; the series start at 0
#   fires: {series: values}
#   silent: {series: values}
#
# There is a value for each minute, in the notation of `promtool test rules`: 0+5x10 is 0, 5, 10 and so on to 50; 1x10 is eleven times 1.
# 0x10 would be a hexadecimal number: eleven times 0 is 0+0x10.
# Series without the labels job and instance get default values.

RookeryLoginsFailing critical:
  after: 1h
  fires:  # 5 % fail
    'rookery_logins_total{result="success"}': 0+95x60
    'rookery_logins_total{result="store_error"}': 0+5x60
  silent:  # 1 of 1000 fails, and many passwords are wrong
    'rookery_logins_total{result="success"}': 0+9990x60
    'rookery_logins_total{result="store_error"}': 0+10x60
    'rookery_logins_total{result="auth_failed"}': 0+9000x60

RookeryLoginsFailing warning:
  after: 3h
  fires:  # 2 of 1000 fail
    'rookery_logins_total{result="success"}': 0+998x180
    'rookery_logins_total{result="timeout"}': 0+2x180
  silent:  # half of them fail, but there are only four in an hour
    'rookery_logins_total{result="success"}': 0+0.03x180
    'rookery_logins_total{result="timeout"}': 0+0.03x180

RookeryMessagesSlow critical:
  after: 1h
  fires:  # a fifth is late
    'rookery_message_delivery_duration_seconds_bucket{path="local",le="0.25"}': 0+80x60
    'rookery_message_delivery_duration_seconds_count{path="local"}': 0+100x60
  silent:
    'rookery_message_delivery_duration_seconds_bucket{path="local",le="0.25"}': 0+99x60
    'rookery_message_delivery_duration_seconds_count{path="local"}': 0+100x60

RookeryMessagesSlow warning:
  after: 3h
  fires:  # 2 % are late
    'rookery_message_delivery_duration_seconds_bucket{path="local",le="0.25"}': 0+98x180
    'rookery_message_delivery_duration_seconds_count{path="local"}': 0+100x180
  silent:
    'rookery_message_delivery_duration_seconds_bucket{path="local",le="0.25"}': 0+995x180
    'rookery_message_delivery_duration_seconds_count{path="local"}': 0+1000x180

RookeryMessagesLost:
  after: 15m
  fires:
    'rookery_messages_lost_total{reason="decode"}': 0+0x9 1x10
  silent:
    'rookery_messages_lost_total{reason="decode"}': 3x20
    'rookery_messages_lost_total{reason="expired"}': 0+5x20

RookeryMessagesUnaccounted:
  after: 20m
  fires:
    'rookery_messages_accepted_total': 1100x20
    'rookery_messages_settled_total{outcome="delivered"}': 1000x20
    'rookery_messages_lost_total{reason="decode"}': 0+0x20
    'rookery_messages_in_flight': 0+0x20
  silent:  # 50 are missing, and 60 arrive per second
    'rookery_messages_accepted_total': 100+3600x20
    'rookery_messages_settled_total{outcome="delivered"}': 0+3600x20
    'rookery_messages_lost_total{reason="decode"}': 0+0x20
    'rookery_messages_in_flight': 50x20

# test_availability.py has whole outages and rollouts for the next four.
RookeryNoNodeServing:
  after: 10m
  fires:
    'rookery_build_info{version="1.0.0"}': 1x10
    'rookery_lifecycle_state{state="serving"}': 1x10
    'rookery_ready{gate="cluster"}': 0+0x10
  silent:
    'rookery_build_info{version="1.0.0"}': 1x10
    'rookery_lifecycle_state{state="serving"}': 1x10
    'rookery_ready{gate="cluster"}': 1x10

RookeryNodesMissing:
  after: 15m
  fires:
    'job:rookery_nodes:expected': 2x15
    'rookery_lifecycle_state{state="serving"}': 1x15
  silent:
    'job:rookery_nodes:expected': 1x15
    'rookery_lifecycle_state{state="serving"}': 1x15

RookeryNodeStuck:
  after: 15m
  fires:
    'rookery_lifecycle_state{state="joining"}': 1x15
  silent:
    'rookery_lifecycle_state{state="joining"}': 1x5 0+0x10
    'rookery_lifecycle_state{state="serving"}': 0+0x5 1x10

RookeryCrashLooping:
  after: 10m
  fires:
    'rookery_build_info{version="1.0.0"}': 1x10
    'process_start_time_seconds': 0+60x10
  silent:  # one restart, and an unrelated job
    'rookery_build_info{version="1.0.0"}': 1x10
    'process_start_time_seconds': 1x5 300x5
    'process_start_time_seconds{job="web"}': 0+60x10

RookeryDown:
  after: 20m
  fires:
    'up': 1x10 0+0x10
    'rookery_build_info{version="1.0.0"}': 1x10
  silent:  # an unrelated job
    'up{job="web"}': 0+0x20
    'rookery_build_info{version="1.0.0"}': 1x20

RookeryNotReady:
  after: 10m
  fires:
    'rookery_ready{gate="store"}': 0+0x10
  silent:  # it is drained
    'rookery_ready{gate="store"}': 1x10
    'rookery_ready{gate="not_draining"}': 0+0x10

RookeryClientsRefused:
  after: 20m
  fires:
    'rookery_connections_rejected_total{listener="c2s",reason="memory"}': 0+6x20
  silent:  # a per-address limit
    'rookery_connections_rejected_total{listener="c2s",reason="memory"}': 0+0x20
    'rookery_connections_rejected_total{listener="c2s",reason="address_connections"}': 0+6x20

RookeryConnectionsHigh:
  after: 15m
  fires:
    'rookery_connections{listener="c2s"}': 50x15
    'rookery_connections{listener="websocket"}': 40x15
    'rookery_connection_capacity': 100x15
  silent:
    'rookery_connections{listener="c2s"}': 80x15
    'rookery_connection_capacity': 100x15

RookeryMemoryHigh:
  after: 15m
  fires:
    'process_resident_memory_bytes': 85x15
    'rookery_memory_limit_bytes': 100x15
  silent:  # the limit is unknown
    'process_resident_memory_bytes': 85x15
    'rookery_memory_limit_bytes': 0+0x15

RookeryOverloaded:
  after: 20m
  fires:
    'rookery_runtime_scheduling_lag_seconds_bucket{le="0.25"}': 0+90x20
    'rookery_runtime_scheduling_lag_seconds_bucket{le="0.5"}': 0+100x20
    'rookery_runtime_scheduling_lag_seconds_bucket{le="+Inf"}': 0+100x20
  silent:
    'rookery_runtime_scheduling_lag_seconds_bucket{le="0.25"}': 0+100x20
    'rookery_runtime_scheduling_lag_seconds_bucket{le="0.5"}': 0+100x20
    'rookery_runtime_scheduling_lag_seconds_bucket{le="+Inf"}': 0+100x20

RookeryNodeSlow:
  after: 15m
  fires:
    'rookery_runtime_scheduling_lag_seconds_sum': 0+30x15
    'rookery_runtime_scheduling_lag_seconds_count': 0+100x15
    'rookery_runtime_scheduling_lag_seconds_sum{instance="b"}': 0+1x15
    'rookery_runtime_scheduling_lag_seconds_count{instance="b"}': 0+100x15
    'rookery_runtime_scheduling_lag_seconds_sum{instance="c"}': 0+1x15
    'rookery_runtime_scheduling_lag_seconds_count{instance="c"}': 0+100x15
  silent:
    'rookery_runtime_scheduling_lag_seconds_sum': 0+30x15
    'rookery_runtime_scheduling_lag_seconds_count': 0+100x15
    'rookery_runtime_scheduling_lag_seconds_sum{instance="b"}': 0+20x15
    'rookery_runtime_scheduling_lag_seconds_count{instance="b"}': 0+100x15
    'rookery_runtime_scheduling_lag_seconds_sum{instance="c"}': 0+20x15
    'rookery_runtime_scheduling_lag_seconds_count{instance="c"}': 0+100x15

RookeryAtCapacity:
  after: 20m
  fires:
    'rookery_admission_waiting_senders{reason="capacity"}': 50x20
  silent:
    'rookery_admission_waiting_senders{reason="capacity"}': 0x9 50 0x10
    'rookery_admission_waiting_senders{reason="stalled"}': 50x20

RookeryPanic:
  after: 30m
  fires:
    'rookery_panics_total': 0+0x5 1x30
  silent:
    'rookery_panics_total': 1x30

RookeryPasswordGuessing:
  after: 3h
  fires:
    'rookery_logins_total{result="auth_failed"}': 0+60x150 9000+1200x30
  silent:  # the usual rate
    'rookery_logins_total{result="auth_failed"}': 0+1200x180

RookeryCertificateExpires warning:
  after: 2h
  fires:
    'rookery_tls_certificate_not_after_timestamp_seconds{certificate="tls"}': 1000000x120
    'rookery_tls_certificate_not_after_timestamp_seconds{certificate="cluster.tls"}': 2000000x120
  silent:
    'rookery_tls_certificate_not_after_timestamp_seconds{certificate="tls"}': 2000000x120

RookeryCertificateExpires critical:
  after: 1h
  fires:
    'rookery_tls_certificate_not_after_timestamp_seconds': 100000x60
  silent:
    'rookery_tls_certificate_not_after_timestamp_seconds': 1000000x60

RookeryConfigNotLoaded:
  after: 10m
  fires:
    'rookery_config_last_reload_successful{files="settings"}': 0+0x10
  silent:
    'rookery_config_last_reload_successful{files="settings"}': 1x10
    'rookery_config_last_reload_successful{files="certificates"}': 0+0x10

RookeryCertificateNotLoaded:
  after: 10m
  fires:
    'rookery_config_last_reload_successful{files="certificates"}': 0+0x10
  silent:
    'rookery_config_last_reload_successful{files="certificates"}': 1x10
    'rookery_config_last_reload_successful{files="settings"}': 0+0x10

RookeryComponentAway:
  after: 15m
  fires:
    'rookery_component_connected{component="irc.example.org"}': 0+0x15
  silent:  # it is connected to another node
    'rookery_component_connected{component="irc.example.org",instance="a"}': 0+0x15
    'rookery_component_connected{component="irc.example.org",instance="b"}': 1x15
    'rookery_component_connected{component="other"}': 0+0x15

RookerySipProxyFailing:
  after: 30m
  fires:  # 80 % of the outgoing requests fail; incoming ones do not count
    'rookery_sip_requests_total{direction="out",method="MESSAGE",status="5xx"}': 0+4x30
    'rookery_sip_requests_total{direction="out",method="MESSAGE",status="none"}': 0+4x30
    'rookery_sip_requests_total{direction="out",method="MESSAGE",status="2xx"}': 0+2x30
    'rookery_sip_requests_total{direction="in",method="MESSAGE",status="2xx"}': 0+100x30
  silent:  # most recipients are offline; an idle gateway has a few failures; a short outage; the gateway is off
    'rookery_sip_requests_total{direction="out",method="MESSAGE",status="5xx"}': 0+2x30
    'rookery_sip_requests_total{direction="out",method="MESSAGE",status="4xx"}': 0+8x30
    'rookery_sip_requests_total{direction="in",method="MESSAGE",status="5xx"}': 0+100x30
    'rookery_sip_requests_total{direction="out",method="SUBSCRIBE",status="5xx",job="idle"}': 0+0.2x30
    'rookery_sip_requests_total{direction="out",method="MESSAGE",status="5xx",job="short"}': 0+0x20 50+50x2 150x6
    'rookery_sip_requests_total{direction="out",method="MESSAGE",status="5xx",job="off"}': 0+0x30

RookeryWebhooksFailing:
  after: 15m
  fires:  # all requests with events fail, and many successful checks do not hide that
    'rookery_webhook_requests_total{kind="events",result="status"}': 0+2x15
    'rookery_webhook_requests_total{kind="check",result="ok"}': 0+1000x15
  silent:  # rare failures; one failure on an idle server; the operator has turned events off; a host's own webhook is down
    'rookery_webhook_requests_total{kind="host_events",result="connection"}': 0+2x15
    'rookery_webhook_requests_total{kind="check",result="timeout"}': 0+5x15
    'rookery_webhook_requests_total{kind="check",result="ok"}': 0+1000x15
    'rookery_webhook_requests_total{kind="events",result="status",job="idle"}': 0+0x8 1x6
    'rookery_webhook_events_dropped_total{reason="disabled"}': 0+0x5 50x9

RookeryDirectoryDown:
  after: 15m
  fires:  # on one of two nodes, despite a stray success
    'rookery_directory_problems{problem="unavailable"}': 0+0x7 1x5 0 1
    'rookery_directory_problems{problem="unavailable",instance="b:9091"}': 0+0x15
  silent:  # one failure, which the next periodic check clears; another problem
    'rookery_directory_problems{problem="unavailable"}': 0+0x10 1 1 0 0 0
    'rookery_directory_problems{problem="held"}': 1x15

RookeryDirectoryBusy:
  after: 15m
  fires:
    'rookery_directory_requests_total{result="busy"}': 0+5x15
  silent:  # a reconnect storm of three minutes; an outage
    'rookery_directory_requests_total{result="busy"}': 0+0x9 1000+1000x2 3000x2
    'rookery_directory_requests_total{result="failed"}': 0+100x15

RookeryDirectoryCheckOverdue:
  after: 20m
  fires:  # each check completes, but late
    'rookery_directory_problems{problem="overdue"}': 1x3 0 1x3 0 1x3 0 1x3 0 1
  silent:  # one late check; another problem
    'rookery_directory_problems{problem="overdue"}': 0+0x12 1x4 0+0x2
    'rookery_directory_problems{problem="held"}': 1x20

RookeryDirectoryRevocationsHeld:
  after: 10m
  fires:
    'rookery_directory_problems{problem="held"}': 0+0x3 1x6
  silent:  # one check so far; another problem
    'rookery_directory_problems{problem="held"}': 0+0x8 1 1
    'rookery_directory_problems{problem="overdue"}': 1x10

RookeryStoreDown:
  after: 5m
  fires:
    'rookery_store_up{backend="redis"}': 0+0x5
  silent:
    'rookery_store_up{backend="redis"}': 1x5

RookeryStoreMismatch:
  after: 5m
  fires:
    'rookery_store_mismatch': 0 1x4
  silent:  # a moment during a restore
    'rookery_store_mismatch': 0 0 0 1 0 0

RookeryStoreWentBack:
  after: 13h
  fires:  # two hours ago
    'rookery_store_generation_timestamp_seconds': 0+0x660 39600x120
  silent:  # over 12 hours ago, and never
    'rookery_store_generation_timestamp_seconds': 0 60x780
    'rookery_store_generation_timestamp_seconds{job="other"}': 0+0x780

RookeryRetentionStalled:
  after: 7h
  fires:  # the only round ended in the first minute; then the node restarted
    'rookery_archive_trim_finished_timestamp_seconds': 60x200 0+0x220
    'rookery_lifecycle_state{state="serving"}': 1x420
  silent:  # b finished a round before it was replaced; the job "new" is an hour old
    'rookery_archive_trim_finished_timestamp_seconds': 0+0x420
    'rookery_archive_trim_finished_timestamp_seconds{instance="b"}': 0+0x300 18000x10 stale
    'rookery_lifecycle_state{state="serving"}': 1x420
    'rookery_archive_trim_finished_timestamp_seconds{job="new"}': _x360 0+0x60
    'rookery_lifecycle_state{state="serving",job="new"}': _x360 1x60

# test_backups.py has the cases that take days.
RookeryBackupTooOld:
  after: 2h
  fires:
    'rookery_backup_last_success_timestamp_seconds': 60x120
    'job:rookery_backup_max_age:seconds': 3600x120
  silent:  # b knows of a newer one
    'rookery_backup_last_success_timestamp_seconds': 60x120
    'rookery_backup_last_success_timestamp_seconds{instance="b"}': 0+60x120
    'job:rookery_backup_max_age:seconds': 3600x120

RookeryStoreFailing:
  after: 20m
  fires:
    'rookery_store_operations_total{backend="redis",operation="append_log",result="ok"}': 0+95x20
    'rookery_store_operations_total{backend="redis",operation="append_log",result="timeout"}': 0+5x20
  silent:
    'rookery_store_operations_total{backend="redis",operation="append_log",result="ok"}': 0+995x20
    'rookery_store_operations_total{backend="redis",operation="append_log",result="timeout"}': 0+5x20

RookeryMessageLogDown:
  after: 5m
  fires:
    'rookery_message_log_up{part="log"}': 0+0x5
  silent:
    'rookery_message_log_up{part="log"}': 1x5

RookeryReplicasMissing:
  after: 20m
  fires:
    'rookery_store_degraded_writes_total{backend="redis"}': 0+1x20
  silent:  # one failover
    'rookery_store_degraded_writes_total{backend="redis"}': 0+0x15 9x5

RookeryStoreConnectionsLow:
  after: 20m
  fires:
    'rookery_postgres_server_connections': 85x20
    'rookery_postgres_server_connection_limit': 97x20
  silent:
    'rookery_postgres_server_connections': 40x10 90x4 40x5
    'rookery_postgres_server_connection_limit': 97x20

RookeryStoreMaintenanceFailing:
  after: 1h
  fires:
    'rookery_postgres_maintenance_failures_total': 0+0.2x60
  silent:  # one failover
    'rookery_postgres_maintenance_failures_total': 0+0x20 2x40

RookeryArchiveTrimHeldBack:
  after: 1h
  fires:
    'rookery_archive_trims_held_back_total': 0+0x30 7x30
  silent:
    'rookery_archive_trims_held_back_total': 7x60

RookeryNodeCutOff:
  after: 5m
  fires:
    'rookery_cluster_lease_held': 0+0x5
  silent:  # b is joining
    'rookery_cluster_lease_held': 1x5
    'rookery_cluster_lease_held{instance="b"}': 0+0x5
    'rookery_lifecycle_state{state="serving",instance="b"}': 0+0x5

RookeryRaftStopped:
  after: 5m
  fires:
    'rookery_raft_fatal': 1x5
  silent:
    'rookery_raft_fatal': 0+0x5

RookeryNoNodeToSpare:
  after: 15m
  fires:  # in one of two namespaces
    'rookery_raft_failure_tolerance{namespace="test"}': 0+0x15
    'rookery_raft_failure_tolerance{namespace="live"}': 1x15
    'rookery_raft_members{role="voter",namespace="test"}': 1x15
    'rookery_raft_members{role="learner",namespace="test"}': 2x15
    'rookery_raft_members{role="voter",namespace="live"}': 3x15
  silent:  # two nodes, of which one votes
    'rookery_raft_failure_tolerance': 0+0x15
    'rookery_raft_members{role="voter"}': 1x15
    'rookery_raft_members{role="learner"}': 1x15

RookeryPeerDown:
  after: 10m
  fires:
    'rookery_cluster_peer_state{peer="b:7280",state="down"}': 1x10
  silent:
    'rookery_cluster_peer_state{peer="b:7280",state="down"}': 0+0x10
    'rookery_cluster_peer_state{peer="b:7280",state="draining"}': 1x10

RookeryLeaderChanges:
  after: 1h
  fires:
    'rookery_raft_leader_changes_total': 0+0.2x60
  silent:
    'rookery_raft_leader_changes_total': 1x30 3x30

RookeryPeerMessagesLate:
  after: 10m
  fires:
    'rookery_cluster_forward_queue_oldest_seconds{peer="b:7280"}': 8x10
  silent:
    'rookery_cluster_forward_queue_oldest_seconds{peer="b:7280"}': 1x10

RookeryProbesLost:
  after: 20m
  fires:
    'rookery_cluster_probes_total{peer="b:7280",result="ok"}': 0+9x20
    'rookery_cluster_probes_total{peer="b:7280",result="lost"}': 0+3x20
  silent:  # one node was killed, and another is permanently down
    'rookery_cluster_probes_total{peer="b:7280",result="ok"}': 0+12x20
    'rookery_cluster_probes_total{peer="b:7280",result="lost"}': 0+0x14 3x6
    'rookery_cluster_probes_total{peer="c:7280",result="ok"}': 100x20
    'rookery_cluster_probes_total{peer="c:7280",result="lost"}': 50x20

RookeryClocksDiffer:
  after: 15m
  fires:
    'rookery_cluster_clock_offset_seconds{peer="b:7280"}': 2x15
  silent:
    'rookery_cluster_clock_offset_seconds{peer="b:7280"}': 0.1x15

RookeryVersionsDiffer:
  after: 25h
  fires:
    'rookery_build_info{version="1.0.0",instance="a"}': 1x1500
    'rookery_build_info{version="1.1.0",instance="b"}': 1x1500
    'rookery_cluster_lease_held{instance="a"}': 1x1500
    'rookery_cluster_lease_held{instance="b"}': 1x1500
  silent:  # two standalone servers
    'rookery_build_info{version="1.0.0",instance="a"}': 1x1500
    'rookery_build_info{version="1.1.0",instance="b"}': 1x1500

RookeryServiceDegraded critical:
  after: 10m
  fires:
    'rookery_service_degraded_timestamp_seconds{service="uploads",cause="writes"}': 0 0 60x8
  silent:  # one burst of failures on an idle node
    'rookery_service_degraded_timestamp_seconds{service="uploads",cause="writes"}': 0+0x7 420x2

RookeryServiceDegraded warning:
  after: 10m
  fires:
    'rookery_service_degraded_timestamp_seconds{service="push",cause="service"}': 0 0 60x8
  silent:
    'rookery_service_degraded_timestamp_seconds{service="push",cause="service"}': 0 60x3 0+0x5

RookeryProbeFailing:
  after: 10m
  fires:  # one of three nodes refuses logins
    'rookery_probe_steps_total{step="login",result="ok"}': 0+2x10
    'rookery_probe_steps_total{step="login",result="failed"}': 0+2x10
  silent:  # a rolling restart
    'rookery_probe_steps_total{step="login",result="ok"}': 0+4x10
    'rookery_probe_steps_total{step="login",result="failed"}': 0+1x10

RookeryProbeMissing:
  after: 30m
  fires:
    'rookery_probe_last_round_timestamp_seconds': 0+60x10
  silent:
    'rookery_probe_last_round_timestamp_seconds': 0+60x30
