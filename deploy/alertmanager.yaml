# Example Alertmanager configuration. Fill in your addresses, then run `amtool check-config` on it.
# An alert's runbook_url is a path in this repository; the template below prefixes it with the URL of your copy.
# If another label identifies your clusters, add it to `group_by` and to every `equal`. Otherwise, one cluster's
# alerts suppress another's.
global:
  smtp_smarthost: mail.example.com:587
  smtp_from: alertmanager@example.com

route:
  receiver: team
  # Send one notification for all of a cluster's concurrent alerts.
  group_by: [job, namespace, cluster, env, kvstore_release]
  group_wait: 30s
  group_interval: 5m
  repeat_interval: 12h
  routes:
  - receiver: on-call
    matchers: [severity="critical"]
    repeat_interval: 1h

inhibit_rules:
# When an alert has two thresholds, the critical one suppresses the warning.
- source_matchers: [severity="critical"]
  target_matchers: [severity="warning"]
  equal: [alertname, job, namespace, cluster, env, instance, grpc_method, operation, flag]
- source_matchers: [alertname="etcdHighFsyncDurations"]
  target_matchers: [alertname="etcdHighCommitDurations"]
  equal: [job, namespace, cluster, env, instance]
- source_matchers: [alertname="etcdDatabaseQuotaLowSpace"]
  target_matchers: [alertname=~"KvstoreQuotaFillsUp|etcdExcessiveDatabaseGrowth"]
  equal: [job, namespace, cluster, env, instance]
- source_matchers: [alertname="KvstorePrefixQuotaReached"]
  target_matchers: [alertname="KvstorePrefixQuotaFillsUp"]
  equal: [job, namespace, cluster, env]
- source_matchers: [alertname="KvstoreDiskFull"]
  target_matchers: [alertname="KvstoreDiskNearlyFull"]
  equal: [job, namespace, cluster, env, instance]
# Without a quorum, request failures are expected on every member.
- source_matchers: [alertname="etcdInsufficientMembers"]
  target_matchers: [alertname=~"etcdMembersDown|etcdNoLeader|etcdHighNumberOfFailed.+|KvstoreRESTRequests.+|KvstoreMemberNotReady"]
  equal: [job, namespace, cluster, env]

receivers:
- name: team
  email_configs:
  - to: team@example.com
    headers: &subject
      Subject: "{{ .CommonLabels.job }}: {{ range .Alerts }}{{ .Annotations.summary }} {{ end }}"
    html: ""
    text: &text |-
      {{ range .Alerts }}{{ .Status }}: {{ .Annotations.summary }}
      {{ .Annotations.description }}
      https://git.example.com/kvstore/blob/main/{{ .Annotations.runbook_url }}

      {{ end }}

- name: on-call
  email_configs:
  - to: on-call@example.com
    headers: *subject
    html: ""
    text: *text
