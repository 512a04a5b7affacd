# promtool test rules deploy/alerts-test.yaml
# Each alert fires on its failure condition and stays silent for a healthy cluster.
rule_files: [etcd-alerts.yaml, kvstore-alerts.yaml]
evaluation_interval: 1m

tests:
- name: Healthy cluster with hourly backups and one brief member restart
  interval: 1m
  input_series:
  - {series: 'up{job="etcd", instance="a"}', values: 1x80}
  - {series: 'up{job="etcd", instance="b"}', values: 1x20 0x3 1x60}
  - {series: 'up{job="etcd", instance="c"}', values: 1x80}
  - {series: 'etcd_server_has_leader{job="etcd", instance="a"}', values: 1x80}
  - {series: 'etcd_server_leader_changes_seen_total{job="etcd", instance="a"}', values: 1x20 2x20 3x40}
  - {series: 'etcd_network_active_peers{job="etcd", instance="a", Local="1", Remote="2"}', values: 1x20 0x3 1x60}
  - {series: 'kvstore_peer_url_unreachable{job="etcd", instance="a"}', values: 0x20 1x3 0x60}
  - {series: 'etcd_network_peer_round_trip_time_seconds_bucket{job="etcd", instance="a", To="2", le="0.1"}', values: 0+100x80}
  - {series: 'etcd_network_peer_round_trip_time_seconds_bucket{job="etcd", instance="a", To="2", le="+Inf"}', values: 0+100x80}
  - {series: 'grpc_server_handled_total{job="etcd", instance="a", grpc_service="S", grpc_method="Put", grpc_type="unary", grpc_code="OK"}', values: 0+999x80}
  - {series: 'grpc_server_handled_total{job="etcd", instance="a", grpc_service="S", grpc_method="Put", grpc_type="unary", grpc_code="Unavailable"}', values: 0+1x80}
  - {series: 'grpc_server_handled_total{job="etcd", instance="a", grpc_service="S", grpc_method="Put", grpc_type="unary", grpc_code="InvalidArgument"}', values: 0+99x80}
  - {series: 'grpc_server_handling_seconds_bucket{job="etcd", instance="a", grpc_service="S", grpc_method="Put", grpc_type="unary", le="0.1"}', values: 0+999x80}
  - {series: 'grpc_server_handling_seconds_bucket{job="etcd", instance="a", grpc_service="S", grpc_method="Put", grpc_type="unary", le="+Inf"}', values: 0+1000x80}
  - {series: 'grpc_server_handling_seconds_count{job="etcd", instance="a", grpc_service="S", grpc_method="Put", grpc_type="unary"}', values: 0+1000x80}
  - {series: 'grpc_server_handling_seconds_count{job="etcd", instance="a", grpc_service="L", grpc_method="Lock", grpc_type="unary"}', values: 0+10x80}
  - {series: 'grpc_server_handling_seconds_bucket{job="etcd", instance="a", grpc_service="L", grpc_method="Lock", grpc_type="unary", le="0.1"}', values: 0x80}
  - {series: 'grpc_server_handling_seconds_bucket{job="etcd", instance="a", grpc_service="L", grpc_method="Lock", grpc_type="unary", le="10"}', values: 0x80}
  - {series: 'grpc_server_handling_seconds_bucket{job="etcd", instance="a", grpc_service="L", grpc_method="Lock", grpc_type="unary", le="+Inf"}', values: 0+10x80}
  - {series: 'etcd_server_proposals_failed_total{job="etcd", instance="a"}', values: 0+1x80}
  - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="etcd", instance="a", le="0.1"}', values: 0+1000x80}
  - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="etcd", instance="a", le="+Inf"}', values: 0+1000x80}
  - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="a", le="0.1"}', values: 0+1000x80}
  - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="a", le="+Inf"}', values: 0+1000x80}
  - {series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", instance="a"}', values: 1000+1x80}
  - {series: 'etcd_server_quota_backend_bytes{job="etcd", instance="a"}', values: 2000x80}
  - {series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", instance="b"}', values: 1000+9x80}
  - {series: 'etcd_server_quota_backend_bytes{job="etcd", instance="b"}', values: 1e30x80}
  - {series: 'kvstore_quota_used_ratio{job="etcd", instance="a"}', values: 0.7x80}
  - {series: 'kvstore_early_compactions_total{job="etcd", instance="a"}', values: 3x80}
  - {series: 'kvstore_alarms{job="etcd", instance="a", alarm="NOSPACE"}', values: 0x80}
  - {series: 'kvstore_disk_full{job="etcd", instance="a"}', values: 0x80}
  - {series: 'kvstore_wal_slow_disk_total{job="etcd", instance="a"}', values: 3x80}
  - {series: 'kvstore_scrub_damaged_total{job="etcd", instance="a"}', values: 3x80}
  - {series: 'kvstore_damaged_files{job="etcd", instance="a"}', values: 0x20 1x30 0x30}
  - {series: 'kvstore_rebuilding{job="etcd", instance="a"}', values: 0x20 1x5 0x60}
  - {series: 'kvstore_rebuilt_total{job="etcd", instance="a"}', values: 0x80}
  - {series: 'kvstore_rebuilt_total{job="etcd", instance="c"}', values: 1x80}
  - {series: 'kvstore_members_replaced_total{job="etcd", instance="a"}', values: 1x80}
  - {series: 'kvstore_members{job="etcd", instance="a", role="learner"}', values: 0x20 1x10 0x60}
  - {series: 'kvstore_corruption_differences_total{job="etcd", instance="a"}', values: 0x80}
  - {series: 'kvstore_version{job="etcd", instance="a", version="1"}', values: 1x80}
  - {series: 'kvstore_version{job="etcd", instance="b", version="1"}', values: 1x20 _x60}
  - {series: 'kvstore_version{job="etcd", instance="b", version="2"}', values: _x20 1x60}
  - {series: 'etcd_server_heartbeat_send_failures_total{job="etcd", instance="a"}', values: 0x20 5x60}
  - {series: 'process_start_time_seconds{job="etcd", instance="a"}', values: 0x80}
  - {series: 'process_start_time_seconds{job="etcd", instance="b"}', values: -100000x20 1200x60}
  - {series: 'process_start_time_seconds{job="etcd", instance="c"}', values: -100000x80}
  - {series: 'process_cpu_seconds_total{job="etcd", instance="a"}', values: 0+30x80}
  - {series: 'kvstore_overload_seconds_total{job="etcd", instance="a"}', values: 0+6x80}
  - {series: 'process_open_fds{job="etcd", instance="a"}', values: 700x80}
  - {series: 'process_max_fds{job="etcd", instance="a"}', values: 1000x80}
  - {series: 'kvstore_proposals_rejected_total{job="etcd", instance="a"}', values: 7x80}
  - {series: 'kvstore_reads_rejected_total{job="etcd", instance="a"}', values: 7x80}
  - {series: 'kvstore_passwords_rejected_total{job="etcd", instance="a"}', values: 7x80}
  - {series: 'kvstore_http_connections_rejected_total{job="etcd", instance="a"}', values: 7x80}
  - {series: 'kvstore_http_internal_errors_total{job="etcd", instance="a"}', values: 0x80}
  - {series: 'kvstore_audit_lines_lost_total{job="etcd", instance="a"}', values: 7x80}
  - {series: 'kvstore_client_certificate_seconds_left{job="etcd", instance="a"}', values: 2000000-60x80}
  - {series: 'kvstore_token_seconds_left{job="etcd", instance="a"}', values: 2000000-60x80}
  - {series: 'up{job="kvstore-backup", instance="a"}', values: 1x20 0x10 1x50}
  - {series: 'kvstore_backup_last_success_timestamp_seconds{job="backup", instance="a"}', values: 0x60 3600x20}
  - {series: 'kvstore_backup_failures_total{job="backup", instance="a"}', values: 0x20 1x60}
  - {series: 'kvstore_backup_size_bytes{job="backup", instance="a"}', values: 1000x80}
  - {series: 'kvstore_certificate_seconds_left{job="etcd", instance="a", port="client", flag="--cert-file"}', values: 2000000-60x80}
  promql_expr_test:
  - {expr: 'ALERTS{alertstate="firing"}', eval_time: 22m, exp_samples: []}
  - {expr: 'ALERTS{alertstate="firing"}', eval_time: 32m, exp_samples: []}
  - {expr: 'ALERTS{alertstate="firing"}', eval_time: 48m, exp_samples: []}
  - {expr: 'ALERTS{alertstate="firing"}', eval_time: 75m, exp_samples: []}

- name: One failed backup of a long-running service is retried silently, but two are reported
  interval: 61s # Scrapes do not coincide with evaluations.
  input_series:
  - {series: 'up{job="etcd", instance="a"}', values: 1x220}
  - {series: 'kvstore_backup_failures_total{job="backup", instance="once"}', values: 0x200 1x20}
  - {series: 'kvstore_backup_failures_total{job="backup", instance="twice"}', values: 0x200 1 2x19}
  promql_expr_test:
  - expr: count by (alertname, instance) (ALERTS)
    eval_time: 210m
    exp_samples:
    - {labels: '{alertname="KvstoreBackupFails", instance="twice"}', value: 1}

- name: Every failure condition
  interval: 1m
  input_series:
  - {series: 'up{job="etcd", instance="a"}', values: 1x65}
  - {series: 'up{job="etcd", instance="b"}', values: 0x65}
  - {series: 'up{job="etcd", instance="c"}', values: 0x65}
  - {series: 'etcd_server_has_leader{job="etcd", instance="a"}', values: 0x65}
  - {series: 'etcd_server_leader_changes_seen_total{job="etcd", instance="a"}', values: 0+1x65}
  - {series: 'etcd_network_active_peers{job="etcd-2", instance="d", Local="1", Remote="2"}', values: 0x65}
  - {series: 'kvstore_peer_url_unreachable{job="etcd", instance="a"}', values: 1x65}
  - {series: 'etcd_network_peer_round_trip_time_seconds_bucket{job="etcd", instance="a", To="2", le="0.2"}', values: 0+9x65}
  - {series: 'etcd_network_peer_round_trip_time_seconds_bucket{job="etcd", instance="a", To="2", le="+Inf"}', values: 0+10x65}
  - {series: 'grpc_server_handled_total{job="etcd", instance="a", grpc_service="S", grpc_method="Put", grpc_type="unary", grpc_code="OK"}', values: 0+90x65}
  - {series: 'grpc_server_handled_total{job="etcd", instance="a", grpc_service="S", grpc_method="Put", grpc_type="unary", grpc_code="Unavailable"}', values: 0+10x65}
  - {series: 'grpc_server_handled_total{job="etcd", instance="a", grpc_service="S", grpc_method="Get", grpc_type="unary", grpc_code="OK"}', values: 0+970x65}
  - {series: 'grpc_server_handled_total{job="etcd", instance="a", grpc_service="S", grpc_method="Get", grpc_type="unary", grpc_code="Unavailable"}', values: 0+30x65}
  - {series: 'grpc_server_handling_seconds_count{job="etcd", instance="a", grpc_service="S", grpc_method="Put", grpc_type="unary"}', values: 0+10x65}
  - {series: 'grpc_server_handling_seconds_bucket{job="etcd", instance="a", grpc_service="S", grpc_method="Put", grpc_type="unary", le="0.1"}', values: 0x65}
  - {series: 'grpc_server_handling_seconds_bucket{job="etcd", instance="a", grpc_service="S", grpc_method="Put", grpc_type="unary", le="0.2"}', values: 0+9x65}
  - {series: 'grpc_server_handling_seconds_bucket{job="etcd", instance="a", grpc_service="S", grpc_method="Put", grpc_type="unary", le="+Inf"}', values: 0+10x65}
  - {series: 'etcd_server_proposals_failed_total{job="etcd", instance="a"}', values: 0+600x65}
  - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="etcd", instance="a", le="2"}', values: 0+9x65}
  - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="etcd", instance="a", le="+Inf"}', values: 0+10x65}
  - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="a", le="2"}', values: 0+9x65}
  - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="a", le="+Inf"}', values: 0+10x65}
  - {series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", instance="a"}', values: 0+1x65}
  - {series: 'etcd_server_quota_backend_bytes{job="etcd", instance="a"}', values: 64x65}
  - {series: 'kvstore_quota_used_ratio{job="etcd", instance="a"}', values: 0.96x65}
  - {series: 'kvstore_early_compactions_total{job="etcd", instance="a"}', values: 0+1x65}
  - {series: 'kvstore_alarms{job="etcd", instance="a", alarm="NOSPACE"}', values: 1x65}
  - {series: 'kvstore_disk_full{job="etcd", instance="a"}', values: 1x65}
  - {series: 'kvstore_wal_slow_disk_total{job="etcd", instance="a"}', values: 0+1x65}
  - {series: 'kvstore_scrub_damaged_total{job="etcd", instance="a"}', values: 0+1x65}
  - {series: 'kvstore_damaged_files{job="etcd", instance="a"}', values: 2x65}
  - {series: 'kvstore_rebuilding{job="etcd", instance="a"}', values: 1x65}
  - {series: 'kvstore_rebuilt_total{job="etcd", instance="a"}', values: 1x65}
  - {series: 'kvstore_members_replaced_total{job="etcd", instance="a"}', values: 0+1x65}
  - {series: 'kvstore_members{job="etcd", instance="a", role="learner"}', values: 1x65}
  - {series: 'kvstore_corruption_differences_total{job="etcd", instance="a"}', values: 0+1x65}
  - {series: 'etcd_server_heartbeat_send_failures_total{job="etcd", instance="a"}', values: 0+1x65}
  - {series: 'process_start_time_seconds{job="etcd", instance="a"}', values: 0+60x65}
  - {series: 'process_cpu_seconds_total{job="etcd", instance="a"}', values: 0+60x65}
  - {series: 'kvstore_overload_seconds_total{job="etcd", instance="a"}', values: 0+60x65}
  - {series: 'process_open_fds{job="etcd", instance="a"}', values: 900x65}
  - {series: 'process_max_fds{job="etcd", instance="a"}', values: 1000x65}
  - {series: 'kvstore_proposals_rejected_total{job="etcd", instance="a"}', values: 0+1x65}
  - {series: 'kvstore_reads_rejected_total{job="etcd", instance="a"}', values: 0x65}
  - {series: 'kvstore_passwords_rejected_total{job="etcd", instance="a"}', values: 0x65}
  - {series: 'kvstore_http_connections_rejected_total{job="etcd", instance="a"}', values: 0+1x65}
  - {series: 'kvstore_http_internal_errors_total{job="etcd", instance="a"}', values: 0+1x65}
  - {series: 'kvstore_audit_lines_lost_total{job="etcd", instance="a"}', values: 0+1x65}
  - {series: 'kvstore_client_certificate_seconds_left{job="etcd", instance="a"}', values: 1000000-60x65}
  - {series: 'kvstore_token_seconds_left{job="etcd", instance="a"}', values: 1000000-60x65}
  - {series: 'kvstore_token_seconds_left{job="etcd", instance="b"}', values: 1000000-60x65}
  - {series: 'up{job="kvstore-backup", instance="a"}', values: 0x65}
  - {series: 'kvstore_backup_last_success_timestamp_seconds{job="backup", instance="a"}', values: -100000x65}
  - {series: 'kvstore_backup_failures_total{job="backup", instance="a"}', values: 0+1x65}
  - {series: 'kvstore_certificate_seconds_left{job="etcd", instance="a", port="client", flag="--cert-file"}', values: 250000-60x65}
  promql_expr_test:
  - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
    eval_time: 62m
    exp_samples:
    - {labels: '{alertname="KvstoreAlarmRaised", severity="critical"}', value: 1}
    - {labels: '{alertname="KvstoreAuditLinesLost", severity="warning"}', value: 1}
    - {labels: '{alertname="KvstoreTokenExpires", severity="warning"}', value: 1}
    - {labels: '{alertname="KvstoreClientCertificateExpires", severity="warning"}', value: 1}
    - {labels: '{alertname="KvstoreBackupFails", severity="warning"}', value: 1}
    - {labels: '{alertname="KvstoreBackupOld", severity="critical"}', value: 1}
    - {labels: '{alertname="KvstoreBackupOld", severity="warning"}', value: 1}
    - {labels: '{alertname="KvstoreBackupServiceDown", severity="warning"}', value: 1}
    - {labels: '{alertname="KvstoreCertificateExpires", severity="critical"}', value: 1}
    - {labels: '{alertname="KvstoreCertificateExpires", severity="warning"}', value: 1}
    - {labels: '{alertname="KvstoreConnectionsRefused", severity="critical"}', value: 1}
    - {labels: '{alertname="KvstoreDiskDamagesFiles", severity="warning"}', value: 1}
    - {labels: '{alertname="KvstoreDiskFull", severity="critical"}', value: 1}
    - {labels: '{alertname="KvstoreDiskHangs", severity="warning"}', value: 1}
    - {labels: '{alertname="KvstoreFilesRunOut", severity="critical"}', value: 1}
    - {labels: '{alertname="KvstoreFilesStayDamaged", severity="critical"}', value: 1}
    - {labels: '{alertname="KvstoreInternalErrors", severity="warning"}', value: 1}
    - {labels: '{alertname="KvstoreMemberRebuilding", severity="warning"}', value: 1}
    - {labels: '{alertname="KvstoreMemberRebuilt", severity="warning"}', value: 1}
    - {labels: '{alertname="KvstoreMemberReplaced", severity="warning"}', value: 1}
    - {labels: '{alertname="KvstoreMemberRestarts", severity="warning"}', value: 1}
    - {labels: '{alertname="KvstoreMemberStalls", severity="warning"}', value: 1}
    - {labels: '{alertname="KvstoreMembersDiffer", severity="critical"}', value: 1}
    - {labels: '{alertname="KvstoreMembersDisconnected", severity="warning"}', value: 2}
    - {labels: '{alertname="KvstoreOverloaded", severity="warning"}', value: 1}
    - {labels: '{alertname="KvstoreProcessorBusy", severity="warning"}', value: 1}
    - {labels: '{alertname="KvstoreCompactsEarly", severity="warning"}', value: 1}
    - {labels: '{alertname="KvstoreQuotaFillsUp", severity="warning"}', value: 1}
    - {labels: '{alertname="KvstoreLearnerWaits", severity="warning"}', value: 1}
    - {labels: '{alertname="KvstoreRequestsRefused", severity="warning"}', value: 1}
    - {labels: '{alertname="etcdDatabaseQuotaLowSpace", severity="critical"}', value: 1}
    - {labels: '{alertname="etcdExcessiveDatabaseGrowth", severity="warning"}', value: 1}
    - {labels: '{alertname="etcdGRPCRequestsSlow", severity="warning"}', value: 1}
    - {labels: '{alertname="etcdHighCommitDurations", severity="warning"}', value: 1}
    - {labels: '{alertname="etcdHighFsyncDurations", severity="critical"}', value: 1}
    - {labels: '{alertname="etcdHighNumberOfFailedGRPCRequests", severity="critical"}', value: 1}
    - {labels: '{alertname="etcdHighNumberOfFailedGRPCRequests", severity="warning"}', value: 2}
    - {labels: '{alertname="etcdHighNumberOfFailedProposals", severity="warning"}', value: 1}
    - {labels: '{alertname="etcdHighNumberOfLeaderChanges", severity="warning"}', value: 1}
    - {labels: '{alertname="etcdInsufficientMembers", severity="critical"}', value: 1}
    - {labels: '{alertname="etcdMemberCommunicationSlow", severity="warning"}', value: 1}
    - {labels: '{alertname="etcdMembersDown", severity="warning"}', value: 2}
    - {labels: '{alertname="etcdNoLeader", severity="critical"}', value: 1}

- name: Read replicas neither cost nor make a quorum
  interval: 1m
  input_series:
  - {series: 'up{job="etcd-kept", instance="voter"}', values: 1x20}
  - {series: 'up{job="etcd-kept", instance="a"}', values: 1x3 0x17}
  - {series: 'kvstore_is_replica{job="etcd-kept", instance="a"}', values: 1x3 stale}
  - {series: 'up{job="etcd-lost", instance="voter"}', values: 0x20}
  - {series: 'up{job="etcd-lost", instance="a"}', values: 1x20}
  - {series: 'up{job="etcd-lost", instance="b"}', values: 1x20}
  - {series: 'kvstore_is_replica{job="etcd-lost", instance="a"}', values: 1x20}
  - {series: 'kvstore_is_replica{job="etcd-lost", instance="b"}', values: 1x20}
  - {series: 'etcd_server_has_leader{job="etcd-lost", instance="a"}', values: 0x20}
  - {series: 'kvstore_replica_stale{job="etcd-lost", instance="a"}', values: 1x20}
  promql_expr_test:
  - expr: count by (alertname, job) (ALERTS{alertstate="firing", alertname!="etcdMembersDown"})
    eval_time: 15m
    exp_samples:
    - {labels: '{alertname="etcdInsufficientMembers", job="etcd-lost"}', value: 1}
    - {labels: '{alertname="KvstoreReplicaStale", job="etcd-lost"}', value: 1}

- name: An unreachable issuer alerts, unless the outage is brief
  interval: 1m
  input_series:
  - {series: 'up{job="etcd", instance="a"}', values: 1x20}
  - {series: 'kvstore_issuers_failing{job="etcd", instance="a"}', values: 1x20}
  - {series: 'kvstore_issuers_failing{job="etcd", instance="b"}', values: 0x17 1x3}
  promql_expr_test:
  - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
    eval_time: 20m
    exp_samples:
    - {labels: '{alertname="KvstoreIssuerKeysUnavailable", instance="a"}', value: 1}

- name: Paused rollouts and rejecting instances alert once per cluster, unless they are brief
  interval: 1m
  input_series:
  - {series: 'up{job="etcd", instance="a"}', values: 1x20}
  - {series: 'kvstore_rollouts_paused{job="etcd-stuck", instance="a"}', values: 1x20}
  - {series: 'kvstore_rollouts_paused{job="etcd-stuck", instance="b"}', values: 1x20}
  - {series: 'kvstore_instances_rejecting{job="etcd-stuck", instance="a"}', values: 3x20}
  - {series: 'kvstore_instances_rejecting{job="etcd-stuck", instance="b"}', values: 3x20}
  - {series: 'kvstore_rollouts_paused{job="etcd-brief", instance="a"}', values: 0x10 1x10}
  - {series: 'kvstore_instances_rejecting{job="etcd-brief", instance="a"}', values: 0x17 1x3}
  promql_expr_test:
  - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
    eval_time: 20m
    exp_samples:
    - {labels: '{alertname="KvstoreInstancesRejecting", job="etcd-stuck"}', value: 1}
    - {labels: '{alertname="KvstoreRolloutPaused", job="etcd-stuck"}', value: 1}

- name: A dead service alerts through a restart and a crash loop, but a short gap in a deploy does not
  interval: 15s
  input_series:
  - {series: 'up{job="etcd", instance="a"}', values: 1x40}
  - {series: 'kvstore_services_down{job="etcd-dead", instance="a"}', values: 0x10 1x25 stale 0 1x2}
  - {series: 'kvstore_services_down{job="etcd-dead", instance="b"}', values: 0x10 1x30}
  - {series: 'kvstore_services_down{job="etcd-loop", instance="a"}', values: 0x22 1x2 0 1x2 0 1x2 0 1x2 0 1x1}
  - {series: 'kvstore_services_down{job="etcd-deploy", instance="a"}', values: 0x32 1x3 0x3}
  - {series: 'kvstore_services_down{job="etcd-cured", instance="a"}', values: 1x30 0x9}
  promql_expr_test:
  - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
    eval_time: 10m
    exp_samples:
    - {labels: '{alertname="KvstoreServiceDown", job="etcd-dead"}', value: 1}
    - {labels: '{alertname="KvstoreServiceDown", job="etcd-loop"}', value: 1}

- name: An unreadable document alerts while it is read, but one failed read does not
  interval: 1m
  input_series:
  - {series: 'up{job="etcd", instance="a"}', values: 1x20}
  - {series: 'kvstore_readers_failing{job="etcd-stuck", instance="a"}', values: 1x10}
  - {series: 'kvstore_readers_failing{job="etcd-stuck", instance="b"}', values: 0x10}
  - {series: 'kvstore_readers_failing{job="etcd-brief", instance="a"}', values: 0x7 1x2}
  promql_expr_test:
  - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
    eval_time: 10m
    exp_samples:
    - {labels: '{alertname="KvstoreDocumentUnreadable", job="etcd-stuck"}', value: 1}

- name: Waiting requests and rollbacks alert once per cluster, until they are resolved
  interval: 1m
  input_series:
  - {series: 'up{job="etcd", instance="a"}', values: 1x20}
  - {series: 'kvstore_rollouts_awaiting_approval{job="etcd-open", instance="a"}', values: 1x5}
  - {series: 'kvstore_rollouts_awaiting_approval{job="etcd-open", instance="b"}', values: 1x5}
  - {series: 'kvstore_rollouts_rolled_back{job="etcd-open", instance="a"}', values: 0x4 1}
  - {series: 'kvstore_rollouts_rolled_back{job="etcd-open", instance="b"}', values: 0x4 1}
  - {series: 'kvstore_rollouts_awaiting_approval{job="etcd-resolved", instance="a"}', values: 1x3 0x1}
  - {series: 'kvstore_rollouts_rolled_back{job="etcd-resolved", instance="a"}', values: 1x3 0x1}
  promql_expr_test:
  - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
    eval_time: 5m
    exp_samples:
    - {labels: '{alertname="KvstoreRolloutAwaitingApproval", job="etcd-open"}', value: 1}
    - {labels: '{alertname="KvstoreRolloutRolledBack", job="etcd-open"}', value: 1}

- name: A member that is down explains missing connections only in its own cluster
  interval: 1m
  input_series:
  - {series: 'up{job="etcd", env="prod", instance="a"}', values: 1x20}
  - {series: 'up{job="etcd", env="staging", instance="b"}', values: 1x20}
  - {series: 'up{job="etcd", env="staging", instance="c"}', values: 0x20}
  - {series: 'etcd_network_active_peers{job="etcd", env="prod", instance="a", Local="1", Remote="2"}', values: 0x20}
  - {series: 'etcd_network_active_peers{job="etcd", env="staging", instance="b", Local="3", Remote="4"}', values: 0x20}
  promql_expr_test:
  - expr: count by (env) (ALERTS{alertname="KvstoreMembersDisconnected", alertstate="firing"})
    eval_time: 10m
    exp_samples:
    - {labels: '{env="prod"}', value: 1}

- name: REST failures alert, unless they are clients' mistakes, rare or brief
  interval: 1m
  input_series:
  - {series: 'up{job="etcd", instance="a"}', values: 1x20}
  - {series: 'kvstore_rest_requests_total{job="etcd", instance="a", operation="put_key", result="ok"}', values: 0x20}
  - {series: 'kvstore_rest_requests_total{job="etcd", instance="a", operation="put_key", result="quota"}', values: 0+60x20}
  - {series: 'kvstore_rest_requests_total{job="etcd", instance="a", operation="get_key", result="ok"}', values: 0+980x20}
  - {series: 'kvstore_rest_requests_total{job="etcd", instance="a", operation="get_key", result="unavailable"}', values: 0+20x20}
  - {series: 'kvstore_rest_requests_total{job="etcd", instance="a", operation="mistakes", result="ok"}', values: 0+10x20}
  - {series: 'kvstore_rest_requests_total{job="etcd", instance="a", operation="mistakes", result="client_error"}', values: 0+600x20}
  - {series: 'kvstore_rest_requests_total{job="etcd", instance="a", operation="disconnects", result="ok"}', values: 0+10x20}
  - {series: 'kvstore_rest_requests_total{job="etcd", instance="a", operation="disconnects", result="canceled"}', values: 0+600x20}
  - {series: 'kvstore_rest_requests_total{job="etcd", instance="a", operation="rare", result="ok"}', values: 0x20}
  - {series: 'kvstore_rest_requests_total{job="etcd", instance="a", operation="rare", result="internal"}', values: 0+2x20}
  - {series: 'kvstore_rest_requests_total{job="etcd", instance="a", operation="election", result="ok"}', values: 0+600x20}
  - {series: 'kvstore_rest_requests_total{job="etcd", instance="a", operation="election", result="unavailable"}', values: 0x15 50x4}
  promql_expr_test:
  - expr: count by (alertname, operation, severity) (ALERTS{alertstate="firing"})
    eval_time: 20m
    exp_samples:
    - {labels: '{alertname="KvstoreRESTRequestsFail", operation="put_key", severity="critical"}', value: 1}
    - {labels: '{alertname="KvstoreRESTRequestsFail", operation="put_key", severity="warning"}', value: 1}
    - {labels: '{alertname="KvstoreRESTRequestsFail", operation="get_key", severity="warning"}', value: 1}

- name: Slow REST requests alert, unless they are rare
  interval: 1m
  input_series:
  - {series: 'up{job="etcd", instance="a"}', values: 1x20}
  - {series: 'kvstore_rest_request_seconds_count{job="etcd", instance="a", operation="put_key"}', values: 0+60x20}
  - {series: 'kvstore_rest_request_seconds_bucket{job="etcd", instance="a", operation="put_key", le="0.1"}', values: 0+50x20}
  - {series: 'kvstore_rest_request_seconds_bucket{job="etcd", instance="a", operation="put_key", le="1.0"}', values: 0+60x20}
  - {series: 'kvstore_rest_request_seconds_bucket{job="etcd", instance="a", operation="put_key", le="+Inf"}', values: 0+60x20}
  - {series: 'kvstore_rest_request_seconds_count{job="etcd", instance="a", operation="rare"}', values: 0+2x20}
  - {series: 'kvstore_rest_request_seconds_bucket{job="etcd", instance="a", operation="rare", le="0.1"}', values: 0+0x20}
  - {series: 'kvstore_rest_request_seconds_bucket{job="etcd", instance="a", operation="rare", le="1.0"}', values: 0+2x20}
  - {series: 'kvstore_rest_request_seconds_bucket{job="etcd", instance="a", operation="rare", le="+Inf"}', values: 0+2x20}
  - {series: 'kvstore_rest_request_seconds_count{job="etcd", instance="a", operation="get_key"}', values: 0+6000x20}
  - {series: 'kvstore_rest_request_seconds_bucket{job="etcd", instance="a", operation="get_key", le="0.1"}', values: 0+5990x20}
  - {series: 'kvstore_rest_request_seconds_bucket{job="etcd", instance="a", operation="get_key", le="1.0"}', values: 0+6000x20}
  - {series: 'kvstore_rest_request_seconds_bucket{job="etcd", instance="a", operation="get_key", le="+Inf"}', values: 0+6000x20}
  promql_expr_test:
  - expr: count by (alertname, operation) (ALERTS{alertstate="firing"})
    eval_time: 20m
    exp_samples:
    - {labels: '{alertname="KvstoreRESTRequestsSlow", operation="put_key"}', value: 1}

- name: Rare gRPC failures and clients' mistakes alert nobody
  interval: 1m
  input_series:
  - {series: 'up{job="etcd", instance="a"}', values: 1x20}
  - {series: 'grpc_server_handled_total{job="etcd", instance="a", grpc_method="Put", grpc_code="Unavailable"}', values: 0+60x20}
  - {series: 'grpc_server_handled_total{job="etcd", instance="a", grpc_method="MemberAdd", grpc_code="Unavailable"}', values: 0+2x20}
  - {series: 'grpc_server_handled_total{job="etcd", instance="a", grpc_method="Authenticate", grpc_code="FailedPrecondition"}', values: 0+60x20}
  promql_expr_test:
  - expr: count by (grpc_method, severity) (ALERTS{alertstate="firing"})
    eval_time: 20m
    exp_samples:
    - {labels: '{grpc_method="Put", severity="critical"}', value: 1}
    - {labels: '{grpc_method="Put", severity="warning"}', value: 1}

- name: A wrong clock alerts, but a slow scrape does not
  interval: 1m
  input_series:
  - {series: 'up{job="etcd", instance="a"}', values: 1x20}
  - {series: 'kvstore_clock_seconds{job="etcd", instance="ahead"}', values: 2592000+60x20}
  - {series: 'scrape_duration_seconds{job="etcd", instance="ahead"}', values: 0.01x20}
  - {series: 'kvstore_clock_seconds{job="etcd", instance="behind"}', values: -5+60x20}
  - {series: 'scrape_duration_seconds{job="etcd", instance="behind"}', values: 0.01x20}
  - {series: 'kvstore_clock_seconds{job="etcd", instance="correct"}', values: 0.02+60x20}
  - {series: 'scrape_duration_seconds{job="etcd", instance="correct"}', values: 0.03x20}
  - {series: 'kvstore_clock_seconds{job="etcd", instance="slow"}', values: 3+60x20}
  - {series: 'scrape_duration_seconds{job="etcd", instance="slow"}', values: 4x20}
  promql_expr_test:
  - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
    eval_time: 20m
    exp_samples:
    - {labels: '{alertname="KvstoreClockDiffers", instance="ahead"}', value: 1}
    - {labels: '{alertname="KvstoreClockDiffers", instance="behind"}', value: 1}

- name: A member that stays behind alerts, but one that is scraped earlier does not
  interval: 1m
  input_series:
  - {series: 'up{job="etcd", instance="a"}', values: 1x20}
  - {series: 'etcd_server_proposals_committed_total{job="etcd", instance="a"}', values: 0+60000x20}
  - {series: 'etcd_server_proposals_applied_total{job="etcd", instance="a"}', values: 0+60000x20}
  - {series: 'etcd_server_proposals_applied_total{job="etcd", instance="earlier"}', values: -15000+60000x20}
  - {series: 'etcd_server_proposals_applied_total{job="etcd", instance="stuck"}', values: 100x20}
  promql_expr_test:
  - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
    eval_time: 20m
    exp_samples:
    - {labels: '{alertname="KvstoreMemberNotReady", instance="stuck"}', value: 1}

- name: The findings of the health report alert only in the cluster that has them
  interval: 1m
  input_series:
  - {series: 'up{job="etcd", instance="a"}', values: 1x20}
  - {series: 'kvstore_prefix_quota_used_ratio{job="etcd-bad", instance="a"}', values: 0.99x20}
  - {series: 'kvstore_prefix_quota_used_ratio{job="etcd-good", instance="a"}', values: 0.7x20}
  - {series: 'kvstore_prefixes_full{job="etcd-bad", instance="a"}', values: 1x20}
  - {series: 'kvstore_prefixes_full{job="etcd-good", instance="a"}', values: 0x20}
  - {series: 'kvstore_disk_free_bytes{job="etcd-bad", instance="a"}', values: 50x20}
  - {series: 'kvstore_disk_free_bytes{job="etcd-good", instance="a"}', values: 150x20}
  - {series: 'kvstore_disk_needed_bytes{job="etcd-bad", instance="a"}', values: 100x20}
  - {series: 'kvstore_disk_needed_bytes{job="etcd-good", instance="a"}', values: 100x20}
  - {series: 'kvstore_replica_memory_used_ratio{job="etcd-bad", instance="a"}', values: 0.9x20}
  - {series: 'kvstore_replica_memory_used_ratio{job="etcd-good", instance="a"}', values: 0.7x20}
  - {series: 'kvstore_revision_time_ahead_seconds{job="etcd-bad", instance="a"}', values: 86400x20}
  - {series: 'kvstore_revision_time_ahead_seconds{job="etcd-good", instance="a"}', values: 0.4x20}
  - {series: 'kvstore_commits_stalled{job="etcd-bad", instance="a"}', values: 1x20}
  - {series: 'kvstore_commits_stalled{job="etcd-good", instance="a"}', values: 0x20}
  - {series: 'kvstore_startup_errors{job="etcd-bad", instance="a"}', values: 1x20}
  - {series: 'kvstore_startup_errors{job="etcd-good", instance="a"}', values: 0x20}
  - {series: 'kvstore_cluster_id{job="etcd-bad", instance="a", cluster_id="1"}', values: 1x20}
  - {series: 'kvstore_cluster_id{job="etcd-bad", instance="b", cluster_id="2"}', values: 1x20}
  - {series: 'kvstore_cluster_id{job="etcd-good", instance="a", cluster_id="3"}', values: 1x20}
  - {series: 'kvstore_cluster_id{job="etcd-good", instance="b", cluster_id="3"}', values: 1x20}
  promql_expr_test:
  - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
    eval_time: 20m
    exp_samples:
    - {labels: '{alertname="KvstorePrefixQuotaFillsUp", job="etcd-bad"}', value: 1}
    - {labels: '{alertname="KvstorePrefixQuotaReached", job="etcd-bad"}', value: 1}
    - {labels: '{alertname="KvstoreDiskNearlyFull", job="etcd-bad"}', value: 1}
    - {labels: '{alertname="KvstoreReplicaMemoryLow", job="etcd-bad"}', value: 1}
    - {labels: '{alertname="KvstoreRevisionTimesInFuture", job="etcd-bad"}', value: 1}
    - {labels: '{alertname="KvstoreMemberNotReady", job="etcd-bad"}', value: 1}
    - {labels: '{alertname="KvstoreRestartWouldFail", job="etcd-bad"}', value: 1}
    - {labels: '{alertname="KvstoreTwoClusters", job="etcd-bad"}', value: 1}

- name: Losing all targets alerts, unless it is brief
  interval: 1m
  input_series:
  - {series: 'up{job="etcd", instance="a"}', values: 1x5 stale _x2 1x5 stale}
  - {series: 'up{job="kvstore-gateway", instance="a"}', values: 1x25}
  promql_expr_test:
  - {expr: 'ALERTS{alertstate="firing"}', eval_time: 8m, exp_samples: []}
  - expr: count by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 25m
    exp_samples:
    - {labels: '{alertname="KvstoreMembersNotScraped"}', value: 1}

- name: Lock timeouts alert only if the member counts them as failures, or has no such count
  interval: 1m
  input_series:
  - {series: 'up{job="etcd", instance="a"}', values: 1x20}
  - {series: 'grpc_server_handled_total{job="etcd", instance="contended", grpc_method="Lock", grpc_code="DeadlineExceeded"}', values: 0+60x20}
  - {series: 'kvstore_grpc_failures_total{job="etcd", instance="contended", grpc_method="Lock", grpc_code="DeadlineExceeded"}', values: 0x20}
  - {series: 'grpc_server_handled_total{job="etcd", instance="failing", grpc_method="Lock", grpc_code="DeadlineExceeded"}', values: 0+60x20}
  - {series: 'kvstore_grpc_failures_total{job="etcd", instance="failing", grpc_method="Lock", grpc_code="DeadlineExceeded"}', values: 0+60x20}
  - {series: 'grpc_server_handled_total{job="etcd", instance="older", grpc_method="Lock", grpc_code="DeadlineExceeded"}', values: 0+60x20}
  promql_expr_test:
  - expr: count by (instance) (ALERTS{alertstate="firing"})
    eval_time: 20m
    exp_samples:
    - {labels: '{instance="failing"}', value: 2}
    - {labels: '{instance="older"}', value: 2}
