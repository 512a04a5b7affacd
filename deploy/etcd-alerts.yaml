# Prometheus alerts for cluster members. They use the names of etcd's alerts, so existing routes and silences
# keep working. Load either this file or etcd's, not both. The scrape job's name must contain `etcd`.
# See docs/runbooks/README.md for how to respond.
#
# There are three differences from etcd. etcdDatabaseHighFragmentationRatio is omitted, because data is in memory
# and needs no defragmentation. etcdHighCommitDurations and etcdHighFsyncDurations read the same measurements,
# because a write waits for only one sync: the first is the warning, and the second is the critical alert.
# The request alerts follow the rules of those for REST in kvstore-alerts.yaml: they ignore clients' mistakes,
# waits for a held lock, calls that are slow by design, and fewer than three failed or slow calls per minute.
#
# kvstore-alerts.yaml explains the `unless` for the last two minutes.
groups:
- name: etcd-members
  rules:
  - alert: etcdMembersDown
    expr: up{job=~".*etcd.*"} == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Member {{ $labels.instance }} is down.
      description: >-
        Prometheus has been unable to scrape {{ $labels.instance }} for 5 minutes (up is {{ $value }}). The
        cluster stays available while it has a majority. Restart the member before another one fails.
      runbook_url: docs/runbooks/members.md#etcdmembersdown

  - alert: etcdInsufficientMembers # Read replicas do not count, even after they go down.
    expr: |
      sum without (instance, pod) (up{job=~".*etcd.*"} unless last_over_time(kvstore_is_replica[7d]) == 1)
        <= floor(
          count without (instance, pod) (up{job=~".*etcd.*"} unless last_over_time(kvstore_is_replica[7d]) == 1) / 2
        )
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: Cluster {{ $labels.job }} has lost its quorum.
      description: >-
        Only {{ $value }} member(s) are up, which is not a majority. Writes fail, and only serializable
        reads are served. Restart the members that are down.
      runbook_url: docs/runbooks/members.md#etcdinsufficientmembers

  - alert: etcdNoLeader
    expr: etcd_server_has_leader{job=~".*etcd.*"} == 0 unless kvstore_is_replica == 1
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: Member {{ $labels.instance }} has no leader.
      description: >-
        {{ $labels.instance }} has had no leader for a minute (etcd_server_has_leader is {{ $value }}) and
        cannot serve writes. If the other members have a leader, this one is partitioned from them.
      runbook_url: docs/runbooks/members.md#etcdnoleader

  - alert: etcdHighNumberOfLeaderChanges
    expr: |
      max without (instance, pod) (
        increase(etcd_server_leader_changes_seen_total{job=~".*etcd.*"}[15m]) unless kvstore_is_replica == 1
      ) >= 4
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Cluster {{ $labels.job }} has frequent leader changes.
      description: >-
        The leader changed {{ $value | printf "%.0f" }} times in 15 minutes. Clients wait during each
        election. Look for slow disks, a slow network, CPU starvation or restarting members.
      runbook_url: docs/runbooks/slow.md#etcdhighnumberofleaderchanges

  - alert: etcdMemberCommunicationSlow
    expr: |
      histogram_quantile(
        0.99, rate(etcd_network_peer_round_trip_time_seconds_bucket{job=~".*etcd.*"}[5m])
      ) > 0.15
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Member {{ $labels.To }} is slow to respond to leader {{ $labels.instance }}.
      description: >-
        The 99th percentile heartbeat round trip from {{ $labels.instance }} to member {{ $labels.To }} is
        {{ $value | humanizeDuration }}.
      runbook_url: docs/runbooks/slow.md#etcdmembercommunicationslow

- name: etcd-requests
  rules:
  # A member without kvstore_grpc_failures_total is judged by its status codes, which include some clients' errors.
  - alert: etcdHighNumberOfFailedGRPCRequests
    expr: |
      (sum without (grpc_code, grpc_type) (
        rate(kvstore_grpc_failures_total{job=~".*etcd.*"}[5m])
        or rate(grpc_server_handled_total{
          job=~".*etcd.*",
          grpc_code=~"DataLoss|DeadlineExceeded|Internal|ResourceExhausted|Unavailable|Unknown"
        }[5m])
      ) > 0.05)
        / sum without (grpc_code, grpc_type) (rate(grpc_server_handled_total{job=~".*etcd.*"}[5m]))
        > 0.01
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Some {{ $labels.grpc_method }} requests are failing on {{ $labels.instance }}.
      description: >-
        {{ $value | humanizePercentage }} of {{ $labels.grpc_service }}/{{ $labels.grpc_method }} requests
        to {{ $labels.instance }} are failing with a server error.
      runbook_url: docs/runbooks/requests.md#etcdhighnumberoffailedgrpcrequests

  - alert: etcdHighNumberOfFailedGRPCRequests
    expr: |
      (sum without (grpc_code, grpc_type) (
        rate(kvstore_grpc_failures_total{job=~".*etcd.*"}[5m])
        or rate(grpc_server_handled_total{
          job=~".*etcd.*",
          grpc_code=~"DataLoss|DeadlineExceeded|Internal|ResourceExhausted|Unavailable|Unknown"
        }[5m])
      ) > 0.05)
        / sum without (grpc_code, grpc_type) (rate(grpc_server_handled_total{job=~".*etcd.*"}[5m]))
        > 0.05
      unless sum without (grpc_code, grpc_type) (
        rate(kvstore_grpc_failures_total{job=~".*etcd.*"}[2m])
        or rate(grpc_server_handled_total{
          job=~".*etcd.*",
          grpc_code=~"DataLoss|DeadlineExceeded|Internal|ResourceExhausted|Unavailable|Unknown"
        }[2m])
      ) <= 0.05 * sum without (grpc_code, grpc_type) (rate(grpc_server_handled_total{job=~".*etcd.*"}[2m]))
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: Many {{ $labels.grpc_method }} requests are failing on {{ $labels.instance }}.
      description: >-
        {{ $value | humanizePercentage }} of {{ $labels.grpc_service }}/{{ $labels.grpc_method }} requests
        to {{ $labels.instance }} are failing with a server error.
      runbook_url: docs/runbooks/requests.md#etcdhighnumberoffailedgrpcrequests

  - alert: etcdGRPCRequestsSlow
    # Some calls wait for a change or for other members, hash a password, or work on whole prefixes or the whole store.
    expr: |
      histogram_quantile(0.99, sum without (grpc_type) (rate(grpc_server_handling_seconds_bucket{
        job=~".*etcd.*", grpc_type="unary", grpc_service!~".*[.](Documents|Policies|Usage)",
        grpc_method!~"Lock|Campaign|View|Report|MoveLeader|Authenticate|UserAdd|.*ChangePassword|Compact|Defragment|Hash.*"
      }[5m]))) > 0.15
      and sum without (grpc_type) (
        rate(grpc_server_handling_seconds_count{job=~".*etcd.*"}[5m])
          - ignoring (le) rate(grpc_server_handling_seconds_bucket{job=~".*etcd.*", le="0.1"}[5m])
      ) > 0.05
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Member {{ $labels.instance }} is slow to serve {{ $labels.grpc_method }} requests.
      description: >-
        The 99th percentile latency of {{ $labels.grpc_method }} requests on {{ $labels.instance }} is
        {{ $value | humanizeDuration }}.
      runbook_url: docs/runbooks/slow.md#etcdgrpcrequestsslow

  - alert: etcdHighNumberOfFailedProposals
    expr: |
      rate(etcd_server_proposals_failed_total{job=~".*etcd.*"}[15m]) > 5
        unless rate(etcd_server_proposals_failed_total{job=~".*etcd.*"}[2m]) <= 5
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: Writes are failing on {{ $labels.instance }}.
      description: >-
        {{ $value | humanize }} writes per second on {{ $labels.instance }} are failing or have an unknown
        outcome.
      runbook_url: docs/runbooks/requests.md#etcdhighnumberoffailedproposals

- name: etcd-disks
  rules:
  - alert: etcdHighCommitDurations
    expr: |
      histogram_quantile(
        0.99, rate(etcd_disk_backend_commit_duration_seconds_bucket{job=~".*etcd.*"}[5m])
      ) > 0.25
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The disk of member {{ $labels.instance }} is slow.
      description: >-
        The 99th percentile commit duration on {{ $labels.instance }} is {{ $value | humanizeDuration }}.
      runbook_url: docs/runbooks/slow.md#etcdhighcommitdurations

  - alert: etcdHighFsyncDurations
    expr: |
      histogram_quantile(
        0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~".*etcd.*"}[5m])
      ) > 1
    for: 10m
    labels: {severity: critical}
    annotations:
      summary: The disk of member {{ $labels.instance }} is too slow for a leader.
      description: >-
        The 99th percentile fsync duration on {{ $labels.instance }} is {{ $value | humanizeDuration }},
        which is as long as an election timeout.
      runbook_url: docs/runbooks/slow.md#etcdhighfsyncdurations

  - alert: etcdDatabaseQuotaLowSpace
    expr: |
      etcd_mvcc_db_total_size_in_bytes{job=~".*etcd.*"}
        / etcd_server_quota_backend_bytes{job=~".*etcd.*"} > 0.95
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: Member {{ $labels.instance }} has almost reached its storage quota.
      description: >-
        {{ $labels.instance }} is using {{ $value | humanizePercentage }} of its quota. At 100%, the cluster
        rejects writes.
      runbook_url: docs/runbooks/space.md#etcddatabasequotalowspace

  - alert: etcdExcessiveDatabaseGrowth
    expr: |
      predict_linear(etcd_mvcc_db_total_size_in_bytes{job=~".*etcd.*"}[4h], 4 * 3600)
        > etcd_server_quota_backend_bytes{job=~".*etcd.*"}
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Member {{ $labels.instance }} will exceed its storage quota within 4 hours.
      description: >-
        At the growth rate of the last 4 hours, {{ $labels.instance }} will hold
        {{ $value | humanize1024 }}B in 4 hours, which exceeds its quota.
      runbook_url: docs/runbooks/space.md#etcdexcessivedatabasegrowth
