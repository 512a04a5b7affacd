# Prometheus alerts for conditions that etcd's alerts do not cover: REST requests, quotas, corrupt files, rebuilt
# or replaced members, clocks, backups, certificates, rollouts and limits. Load this file together with
# etcd-alerts.yaml or etcd's own alerts. See docs/runbooks/README.md for how to respond.
#
# A rule whose window is as long as its `for` would start firing minutes after a brief outage has ended, so it has an
# `unless` for the last two minutes. With `and` instead, scrapes too rare for that window would silence the rule.
groups:
- name: kvstore-rest
  rules:
  # Each rule needs more than three failed or slow requests per minute (0.05 per second), so that one request for a
  # rare operation alerts nobody.
  - alert: KvstoreRESTRequestsFail
    expr: |
      (
        sum without (result) (rate(kvstore_rest_requests_total{result=~"quota|overload|unavailable|internal"}[5m]))
          > 0.05
      ) / sum without (result) (rate(kvstore_rest_requests_total[5m])) > 0.01
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Some {{ $labels.operation }} requests are failing on {{ $labels.instance }}.
      description: >-
        {{ $value | humanizePercentage }} of the REST requests for {{ $labels.operation }} on
        {{ $labels.instance }} fail with a server error, or are rejected for a quota or overload.
      runbook_url: docs/runbooks/requests.md#kvstorerestrequestsfail

  - alert: KvstoreRESTRequestsFail
    expr: |
      (
        sum without (result) (rate(kvstore_rest_requests_total{result=~"quota|overload|unavailable|internal"}[5m]))
          > 0.05
      ) / sum without (result) (rate(kvstore_rest_requests_total[5m])) > 0.05
      unless sum without (result) (rate(kvstore_rest_requests_total{result=~"quota|overload|unavailable|internal"}[2m]))
        <= 0.05 * sum without (result) (rate(kvstore_rest_requests_total[2m]))
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: Many {{ $labels.operation }} requests are failing on {{ $labels.instance }}.
      description: >-
        {{ $value | humanizePercentage }} of the REST requests for {{ $labels.operation }} on
        {{ $labels.instance }} fail with a server error, or are rejected for a quota or overload.
      runbook_url: docs/runbooks/requests.md#kvstorerestrequestsfail

  - alert: KvstoreRESTRequestsSlow
    expr: |
      histogram_quantile(0.99, rate(kvstore_rest_request_seconds_bucket[5m])) > 0.15
      and (
        rate(kvstore_rest_request_seconds_count[5m])
          - ignoring (le) rate(kvstore_rest_request_seconds_bucket{le="0.1"}[5m])
      ) > 0.05
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Member {{ $labels.instance }} is slow to serve {{ $labels.operation }} requests.
      description: >-
        The 99th percentile latency of the REST requests for {{ $labels.operation }} on {{ $labels.instance }} is
        {{ $value | humanizeDuration }}.
      runbook_url: docs/runbooks/slow.md#kvstorerestrequestsslow

- name: kvstore-space
  rules:
  - alert: KvstoreQuotaFillsUp
    expr: kvstore_quota_used_ratio > 0.8
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Member {{ $labels.instance }} is approaching its storage quota.
      description: >-
        {{ $labels.instance }} is using {{ $value | humanizePercentage }} of its quota. At 100%, the cluster
        rejects writes.
      runbook_url: docs/runbooks/space.md#kvstorequotafillsup

  - alert: KvstorePrefixQuotaFillsUp
    expr: max without (instance, pod) (kvstore_prefix_quota_used_ratio) > 0.8
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: A prefix in {{ $labels.job }} is approaching its quota.
      description: >-
        The fullest prefix uses {{ $value | humanizePercentage }} of its quota. At 100%, writes under it are
        rejected. Run kvstore doctor to see which one.
      runbook_url: docs/runbooks/space.md#kvstoreprefixquotafillsup

  - alert: KvstorePrefixQuotaReached
    expr: max without (instance, pod) (kvstore_prefixes_full) > 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: A prefix in {{ $labels.job }} has reached its quota.
      description: >-
        Prefixes whose quota rejects writes: {{ $value }}. Run kvstore doctor to see which ones.
      runbook_url: docs/runbooks/space.md#kvstoreprefixquotareached

  - alert: KvstoreCompactsEarly
    expr: increase(kvstore_early_compactions_total[1h]) > 0
    labels: {severity: warning}
    annotations:
      summary: Member {{ $labels.instance }} compacted history early.
      description: >-
        {{ $labels.instance }} nearly reached its quota, and discarded history before its retention ended. Run
        `kvstore top --cluster` to find the heaviest writers.
      runbook_url: docs/runbooks/space.md#kvstorecompactsearly

  - alert: KvstoreAlarmRaised
    expr: max without (instance, pod) (kvstore_alarms) > 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: Cluster {{ $labels.job }} has an active {{ $labels.alarm }} alarm.
      description: >-
        {{ $value }} member(s) raised the alarm. The cluster rejects writes until it is cleared. Run
        `kvstore alarm list` to see which members are affected.
      runbook_url: docs/runbooks/space.md#kvstorealarmraised

  - alert: KvstoreDiskNearlyFull
    expr: kvstore_disk_free_bytes < kvstore_disk_needed_bytes
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The disk of member {{ $labels.instance }} is nearly full.
      description: >-
        {{ $labels.instance }} has {{ $value | humanize1024 }}B free, which is less than its next snapshot and
        its log need. If the disks of a majority fill up, the cluster rejects writes.
      runbook_url: docs/runbooks/space.md#kvstoredisknearlyfull

  - alert: KvstoreDiskFull # No alarm is raised while the other members form a majority.
    expr: kvstore_disk_full == 1
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: The disk of member {{ $labels.instance }} is full.
      description: >-
        {{ $labels.instance }} has no space for its log and its next snapshot. Until you free some, the
        cluster tolerates one failure fewer, or rejects writes if it needs this member for a majority.
      runbook_url: docs/runbooks/space.md#kvstorediskfull

- name: kvstore-disks
  rules:
  - alert: KvstoreDiskHangs
    expr: increase(kvstore_wal_slow_disk_total[15m]) > 0
    labels: {severity: warning}
    annotations:
      summary: The disk of member {{ $labels.instance }} is unresponsive.
      description: >-
        The disk of {{ $labels.instance }} stopped responding for at least an election timeout in the last
        15 minutes. A leader transfers leadership when this happens, if another member can take over.
      runbook_url: docs/runbooks/slow.md#kvstorediskhangs

  - alert: KvstoreDiskDamagesFiles
    expr: increase(kvstore_scrub_damaged_total[1d]) > 0
    labels: {severity: warning}
    annotations:
      summary: The disk of member {{ $labels.instance }} is corrupting files.
      description: >-
        {{ $labels.instance }} found {{ $value | printf "%.0f" }} corrupt files in the last day and repairs
        them automatically. Replace the disk before it fails.
      runbook_url: docs/runbooks/damage.md#kvstorediskdamagesfiles

  - alert: KvstoreFilesStayDamaged
    expr: kvstore_damaged_files > 0
    for: 1h
    labels: {severity: critical}
    annotations:
      summary: Member {{ $labels.instance }} cannot repair its files.
      description: >-
        {{ $value }} files on {{ $labels.instance }} have been corrupt for an hour. The member may not
        survive its next restart.
      runbook_url: docs/runbooks/damage.md#kvstorefilesstaydamaged

  - alert: KvstoreMemberRebuilding
    expr: kvstore_rebuilding > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Member {{ $labels.instance }} has been rebuilding for 10 minutes.
      description: >-
        {{ $labels.instance }} found corrupt files and is waiting for a snapshot from the leader
        (kvstore_rebuilding is {{ $value }}). It cannot vote until the snapshot arrives.
      runbook_url: docs/runbooks/damage.md#kvstorememberrebuilding

  - alert: KvstoreMemberRebuilt
    expr: kvstore_rebuilt_total > 0 and time() - process_start_time_seconds < 86400
    labels: {severity: warning}
    annotations:
      summary: Member {{ $labels.instance }} had to rebuild its state.
      description: >-
        {{ $labels.instance }} found corrupt files at startup within the last day and fetched its state
        from the leader {{ $value }} time(s). Replace the disk before it fails.
      runbook_url: docs/runbooks/damage.md#kvstorememberrebuilt

- name: kvstore-members
  rules:
  - alert: KvstoreMembersNotScraped # Without a target, `up` is missing instead of 0.
    expr: absent(up{job=~".*etcd.*"})
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Prometheus has no kvstore members to scrape.
      description: >-
        No job whose name contains "etcd" has had a target for 5 minutes. The members may be down, and
        their alerts cannot fire.
      runbook_url: docs/runbooks/members.md#kvstoremembersnotscraped

  - alert: KvstoreMembersDisconnected # All members are up, but some cannot reach each other.
    expr: |
      etcd_network_active_peers == 0
        unless ignoring (instance, pod, Local, Remote) up{job=~".*etcd.*"} == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Member {{ $labels.instance }} is disconnected from member {{ $labels.Remote }}.
      description: >-
        {{ $labels.instance }} has had no connection to member {{ $labels.Remote }} for 5 minutes
        (etcd_network_active_peers is {{ $value }}), although Prometheus can scrape all members.
      runbook_url: docs/runbooks/members.md#kvstoremembersdisconnected

  # Such a member can still dial its peers, so the rule above may stay silent.
  - alert: KvstoreMembersDisconnected
    expr: kvstore_peer_url_unreachable == 1
    for: 5m
    labels: {severity: warning, cause: peer-url}
    annotations:
      summary: Peers cannot reach member {{ $labels.instance }} at its registered peer URL.
      description: >-
        {{ $labels.instance }} has been unreachable at that URL for 5 minutes and reports not ready
        (kvstore_peer_url_unreachable is {{ $value }}). If it has moved, run `kvstore member update`.
      runbook_url: docs/runbooks/members.md#kvstoremembersdisconnected

  - alert: KvstoreTwoClusters
    expr: count without (cluster_id) (count without (instance, pod) (kvstore_cluster_id)) > 1
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: The members of {{ $labels.job }} belong to different clusters.
      description: >-
        They report {{ $value }} cluster IDs, so their clients read and write different data. Do not replace a
        member until you have saved a snapshot of each cluster.
      runbook_url: docs/runbooks/members.md#kvstoretwoclusters

  - alert: KvstoreMemberNotReady
    expr: kvstore_commits_stalled == 1
    for: 5m
    labels: {severity: warning, cause: commits}
    annotations:
      summary: Member {{ $labels.instance }} cannot commit writes.
      description: >-
        Writes through {{ $labels.instance }} time out, and nothing has been committed for 5 minutes
        (kvstore_commits_stalled is {{ $value }}).
      runbook_url: docs/runbooks/members.md#kvstoremembernotready

  # The offset keeps members that are scraped at different moments from looking behind.
  - alert: KvstoreMemberNotReady
    expr: |
      max without (instance, pod) (etcd_server_proposals_committed_total{job=~".*etcd.*"} offset 1m)
        - ignoring (instance, pod) group_right etcd_server_proposals_applied_total{job=~".*etcd.*"} > 5000
    for: 10m
    labels: {severity: warning, cause: lag}
    annotations:
      summary: Member {{ $labels.instance }} does not keep up with the cluster.
      description: >-
        {{ $labels.instance }} is at least {{ $value | printf "%.0f" }} entries behind. Do not stop another member.
      runbook_url: docs/runbooks/members.md#kvstoremembernotready

  - alert: KvstoreRestartWouldFail
    expr: kvstore_startup_errors > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Member {{ $labels.instance }} would not start again.
      description: >-
        Files that its next start would reject: {{ $value }}. Do not restart it. Run kvstore doctor to see
        which ones.
      runbook_url: docs/runbooks/members.md#kvstorerestartwouldfail

  # A sample has the time at which its scrape began, so a slow scrape makes a clock look ahead.
  - alert: KvstoreClockDiffers
    expr: |
      kvstore_clock_seconds - timestamp(kvstore_clock_seconds) < -1
      or kvstore_clock_seconds - timestamp(kvstore_clock_seconds) - scrape_duration_seconds > 1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The clock of member {{ $labels.instance }} differs from that of Prometheus.
      description: >-
        {{ $labels.instance }} is off by {{ $value | humanizeDuration }}. Certificates, tokens and revision times
        depend on its clock.
      runbook_url: docs/runbooks/members.md#kvstoreclockdiffers

  - alert: KvstoreRevisionTimesInFuture
    expr: min without (instance, pod) (kvstore_revision_time_ahead_seconds) > 60
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The revisions of {{ $labels.job }} are dated in the future.
      description: >-
        Revision times are {{ $value | humanizeDuration }} ahead of the members' clocks. New writes get that time,
        and reads by time return old values.
      runbook_url: docs/runbooks/members.md#kvstorerevisiontimesinfuture

  - alert: KvstoreMemberReplaced
    expr: increase(kvstore_members_replaced_total[1d]) > 0
    labels: {severity: warning}
    annotations:
      summary: Leader {{ $labels.instance }} replaced a member that lost its data.
      description: >-
        {{ $labels.instance }} replaced {{ $value | printf "%.0f" }} member(s) in the last day. Check what
        happened to their disks.
      runbook_url: docs/runbooks/damage.md#kvstorememberreplaced

  - alert: KvstoreLearnerWaits
    expr: max without (instance, pod) (kvstore_members{role="learner"}) > 0
    for: 30m
    labels: {severity: warning}
    annotations:
      summary: A learner in {{ $labels.job }} has not been promoted for 30 minutes.
      description: >-
        {{ $value }} new or replacement member(s) cannot vote yet. Until they are promoted, the cluster
        tolerates fewer failures.
      runbook_url: docs/runbooks/damage.md#kvstorelearnerwaits

  - alert: KvstoreReplicaStale
    expr: kvstore_replica_stale == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Read replica {{ $labels.instance }} is stale.
      description: >-
        {{ $labels.instance }} has not caught up with a leader for 5 minutes (kvstore_replica_stale is
        {{ $value }}), and rejects reads and watches. The voters are not affected.
      runbook_url: docs/runbooks/members.md#kvstorereplicastale

  - alert: KvstoreReplicaMemoryLow
    expr: kvstore_replica_memory_used_ratio > 0.8
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Read replica {{ $labels.instance }} is running out of memory.
      description: >-
        The store uses {{ $value | humanizePercentage }} of what fits the memory limit of {{ $labels.instance }}.
        A replica cannot stop writes, so beyond 100% it runs out of memory and cannot restart.
      runbook_url: docs/runbooks/members.md#kvstorereplicamemorylow

  - alert: KvstoreMembersDiffer
    expr: increase(kvstore_corruption_differences_total[1d]) > 0
    labels: {severity: critical}
    annotations:
      summary: The members of {{ $labels.job }} have diverged.
      description: >-
        Leader {{ $labels.instance }} found {{ $value | printf "%.0f" }} differences between the members'
        data in the last day.
      runbook_url: docs/runbooks/damage.md#kvstoremembersdiffer

  - alert: KvstoreMemberRestarts
    expr: changes(process_start_time_seconds{job=~".*etcd.*"}[1h]) > 3
    labels: {severity: warning}
    annotations:
      summary: Member {{ $labels.instance }} is restarting repeatedly.
      description: >-
        {{ $labels.instance }} restarted {{ $value }} times in the last hour. Check its log for the cause.
      runbook_url: docs/runbooks/members.md#kvstorememberrestarts

  - alert: KvstoreVersionsDiffer
    expr: count without (version) (count without (instance, pod) (kvstore_version)) > 1
    for: 1d
    labels: {severity: warning}
    annotations:
      summary: The members of {{ $labels.job }} run different versions.
      description: >-
        {{ $value }} versions have been running side by side for a day. Finish the upgrade; the newer
        version's features are unavailable until then.
      runbook_url: docs/runbooks/members.md#kvstoreversionsdiffer

- name: kvstore-load
  rules:
  - alert: KvstoreMemberStalls
    expr: increase(etcd_server_heartbeat_send_failures_total[5m]) > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Member {{ $labels.instance }} is stalling intermittently.
      description: >-
        {{ $labels.instance }} sent {{ $value | printf "%.0f" }} heartbeats late in 5 minutes. The process
        was starved of CPU, or its host was paused.
      runbook_url: docs/runbooks/slow.md#kvstorememberstalls

  - alert: KvstoreOverloaded
    expr: rate(kvstore_overload_seconds_total[5m]) > 0.2 unless rate(kvstore_overload_seconds_total[2m]) <= 0.2
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Member {{ $labels.instance }} cannot keep up with its clients.
      description: >-
        Clients of {{ $labels.instance }} had to wait for {{ $value | humanizePercentage }} of the time. It
        holds back new connections, and leases expire late. Its log names the clients.
      runbook_url: docs/runbooks/slow.md#kvstoreoverloaded

  - alert: KvstoreProcessorBusy
    expr: rate(process_cpu_seconds_total{job=~".*etcd.*"}[5m]) > 0.9
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: Member {{ $labels.instance }} is CPU-bound.
      description: >-
        {{ $labels.instance }} is using {{ $value | humanizePercentage }} of a core. A member can use only
        slightly more than one core.
      runbook_url: docs/runbooks/slow.md#kvstoreprocessorbusy

  - alert: KvstoreRequestsRefused
    expr: |
      (
        increase(kvstore_proposals_rejected_total[5m]) + increase(kvstore_reads_rejected_total[5m])
          + increase(kvstore_passwords_rejected_total[5m]) > 0
        unless increase(kvstore_proposals_rejected_total[2m]) + increase(kvstore_reads_rejected_total[2m])
          + increase(kvstore_passwords_rejected_total[2m]) == 0
      ) or (
        sum without (lane) (increase(kvstore_queue_rejected_total[5m])) > 0
        unless sum without (lane) (increase(kvstore_queue_rejected_total[2m])) == 0
      )
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Member {{ $labels.instance }} is rejecting requests because its queues are full.
      description: >-
        {{ $labels.instance }} rejected {{ $value | printf "%.0f" }} writes, reads and logins in 5 minutes.
      runbook_url: docs/runbooks/requests.md#kvstorerequestsrefused

  - alert: KvstoreConnectionsRefused
    expr: increase(kvstore_http_connections_rejected_total[5m]) > 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: Member {{ $labels.instance }} has reached its connection limit.
      description: >-
        {{ $labels.instance }} rejected {{ $value | printf "%.0f" }} connections in 5 minutes.
      runbook_url: docs/runbooks/requests.md#kvstoreconnectionsrefused

  - alert: KvstoreFilesRunOut
    expr: process_open_fds{job=~".*etcd.*"} / process_max_fds{job=~".*etcd.*"} > 0.8
    for: 10m
    labels: {severity: critical}
    annotations:
      summary: Member {{ $labels.instance }} is running out of file descriptors.
      description: >-
        {{ $labels.instance }} is using {{ $value | humanizePercentage }} of its limit on open files and
        connections.
      runbook_url: docs/runbooks/requests.md#kvstorefilesrunout

  - alert: KvstoreInternalErrors
    expr: increase(kvstore_http_internal_errors_total[15m]) > 0
    labels: {severity: warning}
    annotations:
      summary: Requests to {{ $labels.instance }} are failing with internal errors.
      description: >-
        {{ $value | printf "%.0f" }} requests to {{ $labels.instance }} failed in 15 minutes because of a bug
        in kvstore.
      runbook_url: docs/runbooks/requests.md#kvstoreinternalerrors

  - alert: KvstoreAuditLinesLost
    expr: increase(kvstore_audit_lines_lost_total[15m]) > 0
    labels: {severity: warning}
    annotations:
      summary: The audit log of member {{ $labels.instance }} has gaps.
      description: >-
        {{ $labels.instance }} failed to write {{ $value | printf "%.0f" }} audit log lines in 15 minutes.
      runbook_url: docs/runbooks/space.md#kvstoreauditlineslost

- name: kvstore-backups
  rules:
  # The thresholds assume hourly backups. The rules look back seven days so that they still fire when the
  # backup service is down. One job may have the services of several clusters, so the oldest backup among the
  # current services counts. Former targets, such as a replaced pod, count only if there is no current one.
  - alert: KvstoreBackupOld
    expr: |
      time() - (
        min without (instance, pod) (
          kvstore_backup_last_success_timestamp_seconds
          or last_over_time(kvstore_backup_last_success_timestamp_seconds[7d])
            and (up == 0 or kvstore_backup_failures_total)
        )
        or max without (instance, pod) (last_over_time(kvstore_backup_last_success_timestamp_seconds[7d]))
      ) > 3 * 3600
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: A backup service in {{ $labels.job }} has saved no backup for hours.
      description: >-
        The last successful backup is {{ $value | humanizeDuration }} old. If the disks fail, all later
        writes are lost.
      runbook_url: docs/runbooks/backups.md#kvstorebackupold

  - alert: KvstoreBackupOld
    expr: |
      time() - (
        min without (instance, pod) (
          kvstore_backup_last_success_timestamp_seconds
          or last_over_time(kvstore_backup_last_success_timestamp_seconds[7d])
            and (up == 0 or kvstore_backup_failures_total)
        )
        or max without (instance, pod) (last_over_time(kvstore_backup_last_success_timestamp_seconds[7d]))
      ) > 25 * 3600
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: A backup service in {{ $labels.job }} has saved no backup for a day.
      description: >-
        The last successful backup is {{ $value | humanizeDuration }} old. If the disks fail, all later
        writes are lost.
      runbook_url: docs/runbooks/backups.md#kvstorebackupold

  - alert: KvstoreBackupServiceDown
    expr: up{job=~".*kvstore.*backup.*"} == 0
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: The backup service at {{ $labels.instance }} is down.
      description: >-
        Prometheus has been unable to scrape the backup service at {{ $labels.instance }} for 15 minutes
        (up is {{ $value }}). Backups have probably stopped.
      runbook_url: docs/runbooks/backups.md#kvstorebackupservicedown

  - alert: KvstoreBackupFails
    # Two failures or more. increase() extrapolates, so it reports a single one as slightly more than 1.
    expr: increase(kvstore_backup_failures_total[3h]) > 1.5
    labels: {severity: warning}
    annotations:
      summary: Backups are failing at {{ $labels.instance }}.
      description: >-
        The backup service at {{ $labels.instance }} failed {{ $value | printf "%.0f" }} times in 3 hours.
      runbook_url: docs/runbooks/backups.md#kvstorebackupfails

  # Each service is compared with itself, or with those that have disappeared if it is new.
  - alert: KvstoreBackupShrinks
    expr: |
      min without (instance, pod) (
        kvstore_backup_size_bytes < 0.5 * kvstore_backup_size_bytes offset 1d
        or (kvstore_backup_size_bytes unless kvstore_backup_size_bytes offset 1d)
          < ignoring (instance, pod) group_left () 0.5 * min without (instance, pod) (
            kvstore_backup_size_bytes offset 1d unless kvstore_backup_size_bytes
          )
      )
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: A backup in {{ $labels.job }} shrank by more than half in a day.
      description: >-
        The latest backup is {{ $value | humanize1024 }}B. Keep the older backups unless the keys were
        deleted on purpose.
      runbook_url: docs/runbooks/backups.md#kvstorebackupshrinks

- name: kvstore-certificates
  rules:
  - alert: KvstoreCertificateExpires
    expr: >-
      kvstore_certificate_seconds_left < 14 * 86400
      or kvstore_certificate_seconds_left{flag=~".*trusted-ca-file"} < 28 * 86400
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: A certificate of member {{ $labels.instance }} expires soon.
      description: >-
        The {{ $labels.flag }} certificate on {{ $labels.instance }} expires in
        {{ $value | humanizeDuration }}. After that, new connections to its port will fail.
      runbook_url: docs/runbooks/certificates.md#kvstorecertificateexpires

  - alert: KvstoreCertificateExpires
    expr: kvstore_certificate_seconds_left < 3 * 86400
    labels: {severity: critical}
    annotations:
      summary: A certificate of member {{ $labels.instance }} expires within 3 days.
      description: >-
        The {{ $labels.flag }} certificate on {{ $labels.instance }} expires in
        {{ $value | humanizeDuration }}. After that, new connections to its port will fail.
      runbook_url: docs/runbooks/certificates.md#kvstorecertificateexpires

  - alert: KvstoreClientCertificateExpires
    expr: min without (instance, pod) (kvstore_client_certificate_seconds_left) < 14 * 86400
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: A client certificate that is in use in {{ $labels.job }} expires soon.
      description: >-
        A certificate expires in {{ $value | humanizeDuration }}, and its client cannot connect after
        that. Run kvstore doctor to see which one.
      runbook_url: docs/runbooks/certificates.md#kvstoreclientcertificateexpires

- name: kvstore-issuers
  rules:
  - alert: KvstoreIssuerKeysUnavailable
    expr: kvstore_issuers_failing > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Member {{ $labels.instance }} cannot load the keys of a trusted issuer.
      description: >-
        After a restart or a key rotation, it rejects that issuer's JWTs and sign-ins.
        `kvstore doctor` names the issuer and the error.
      runbook_url: docs/runbooks/issuers.md#kvstoreissuerkeysunavailable

- name: kvstore-tokens
  rules:
  - alert: KvstoreTokenExpires
    expr: min without (instance, pod) (kvstore_token_seconds_left) < 14 * 86400
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: A service token that is in use in {{ $labels.job }} expires soon.
      description: >-
        A token expires in {{ $value | humanizeDuration }}, and its clients are rejected after that.
        Run kvstore doctor to see which one.
      runbook_url: docs/runbooks/tokens.md#kvstoretokenexpires

- name: kvstore-rollouts
  rules:
  - alert: KvstoreRolloutPaused
    expr: max without (instance, pod) (kvstore_rollouts_paused) > 0
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: A rollout in {{ $labels.job }} is paused.
      description: >-
        Paused rollouts: {{ $value }}. Their canaries keep running values that are not in the store until
        someone resumes or aborts them.
      runbook_url: docs/runbooks/rollouts.md#kvstorerolloutpaused

  - alert: KvstoreRolloutAwaitingApproval
    expr: max without (instance, pod) (kvstore_rollouts_awaiting_approval) > 0
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: A rollout in {{ $labels.job }} is awaiting approval.
      description: >-
        Waiting rollouts: {{ $value }}. Their keys cannot change until another user approves or aborts them.
      runbook_url: docs/runbooks/rollouts.md#kvstorerolloutawaitingapproval

  - alert: KvstoreRolloutRolledBack
    expr: max without (instance, pod) (kvstore_rollouts_rolled_back) > 0
    labels: {severity: warning}
    annotations:
      summary: A rollout in {{ $labels.job }} was rolled back.
      description: >-
        Prefixes whose last rollout was rolled back: {{ $value }}. Run kvstore rollout list for the reasons.
      runbook_url: docs/runbooks/rollouts.md#kvstorerolloutrolledback

  - alert: KvstoreDocumentUnreadable
    expr: sum without (instance, pod) (kvstore_readers_failing) > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: A configuration document in {{ $labels.job }} is unreadable.
      description: >-
        Readers that get an error: {{ $value }}. Their services start from an agent's old copy, or not at all.
        Run kvstore doctor to find the document.
      runbook_url: docs/runbooks/rollouts.md#kvstoredocumentunreadable

  - alert: KvstoreInstancesRejecting
    expr: max without (instance, pod) (kvstore_instances_rejecting) > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Instances reject their configuration in {{ $labels.job }}.
      description: >-
        Processes that rejected the stored values: {{ $value }}. They keep their previous values, and may be
        unable to restart.
      runbook_url: docs/runbooks/rollouts.md#kvstoreinstancesrejecting

  # The median ignores a member that has just restarted, and the short lives of a program that keeps crashing.
  - alert: KvstoreServiceDown
    expr: max without (instance, pod) (quantile_over_time(0.5, kvstore_services_down[2m])) >= 1
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: A service in {{ $labels.job }} has lost all its instances.
      description: >-
        Services whose instances have all crashed or expired: {{ $value }}. Calls to them fail. Run kvstore doctor
        for their names and the reasons.
      runbook_url: docs/runbooks/services.md#kvstoreservicedown
