# promtool test rules deploy/slow-alerts-test.yaml
# Alerts that look back a day. They would be slow to test at the one-minute interval of alerts-test.yaml.
rule_files: [kvstore-alerts.yaml]
evaluation_interval: 1h

tests:
- name: Unfinished upgrade and a backup that shrank
  interval: 1h
  input_series:
  - {series: 'up{job="etcd", instance="a"}', values: 1x50}
  - {series: 'kvstore_version{job="etcd", instance="a", version="1"}', values: 1x50}
  - {series: 'kvstore_version{job="etcd", instance="b", version="1"}', values: 1x9 _x40}
  - {series: 'kvstore_version{job="etcd", instance="b", version="2"}', values: _x10 1x40}
  - {series: 'kvstore_backup_size_bytes{job="backup", instance="a"}', values: 1000x30 400x20}
  promql_expr_test:
  - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30h, exp_samples: []}
  - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
    eval_time: 40h
    exp_samples:
    - {labels: '{alertname="KvstoreBackupShrinks", severity="warning"}', value: 1}
    - {labels: '{alertname="KvstoreVersionsDiffer", severity="warning"}', value: 1}

- name: One cluster's backups do not hide that another's have stopped
  interval: 1h
  input_series:
  - {series: 'up{job="etcd", instance="a"}', values: 1x10}
  # One service keeps failing.
  - {series: 'kvstore_backup_last_success_timestamp_seconds{job="failing", instance="a"}', values: 0+3600x10}
  - {series: 'kvstore_backup_last_success_timestamp_seconds{job="failing", instance="b"}', values: 0x10}
  # One service is down.
  - {series: 'kvstore_backup_last_success_timestamp_seconds{job="down", instance="a"}', values: 0+3600x10}
  - {series: 'kvstore_backup_last_success_timestamp_seconds{job="down", instance="b"}', values: 0 stale}
  - {series: 'up{job="down", instance="b"}', values: 1 0x9}
  # One service has restarted, and cannot read its destination.
  - {series: 'kvstore_backup_last_success_timestamp_seconds{job="unknown", instance="a"}', values: 0+3600x10}
  - {series: 'kvstore_backup_last_success_timestamp_seconds{job="unknown", instance="b"}', values: 0 stale}
  - {series: 'kvstore_backup_failures_total{job="unknown", instance="b"}', values: 0x10}
  # The only service is no longer a target.
  - {series: 'kvstore_backup_last_success_timestamp_seconds{job="gone", instance="a"}', values: 0 stale}
  # The service has moved to another pod, or its metrics file to another machine.
  - {series: 'kvstore_backup_last_success_timestamp_seconds{job="new-pod", instance="a"}', values: 0 stale}
  - {series: 'kvstore_backup_last_success_timestamp_seconds{job="new-pod", instance="b"}', values: _ 3600+3600x9}
  - {series: 'kvstore_backup_last_success_timestamp_seconds{job="new-machine", instance="a"}', values: 0 stale}
  - {series: 'up{job="new-machine", instance="a"}', values: 1x10}
  - {series: 'kvstore_backup_last_success_timestamp_seconds{job="new-machine", instance="b"}', values: _ 3600+3600x9}
  promql_expr_test:
  - expr: count by (job) (ALERTS{alertname="KvstoreBackupOld", alertstate="firing"})
    eval_time: 10h
    exp_samples:
    - {labels: '{job="failing"}', value: 1}
    - {labels: '{job="down"}', value: 1}
    - {labels: '{job="unknown"}', value: 1}
    - {labels: '{job="gone"}', value: 1}

- name: A backup is compared with those of its own service
  interval: 1h
  input_series:
  - {series: 'up{job="etcd", instance="a"}', values: 1x30}
  - {series: 'kvstore_backup_size_bytes{job="small-shrinks", instance="large"}', values: 9000x30}
  - {series: 'kvstore_backup_size_bytes{job="small-shrinks", instance="small"}', values: 1000x20 400x9}
  - {series: 'kvstore_backup_size_bytes{job="large-stops", instance="large"}', values: 9000x20 stale}
  - {series: 'kvstore_backup_size_bytes{job="large-stops", instance="small"}', values: 1000x30}
  - {series: 'kvstore_backup_size_bytes{job="small-starts", instance="large"}', values: 9000x30}
  - {series: 'kvstore_backup_size_bytes{job="small-starts", instance="small"}', values: _x20 1000x10}
  - {series: 'kvstore_backup_size_bytes{job="moves", instance="a"}', values: 1000x20 stale}
  - {series: 'kvstore_backup_size_bytes{job="moves", instance="b"}', values: _x21 1000x9}
  - {series: 'kvstore_backup_size_bytes{job="moves-and-shrinks", instance="a"}', values: 1000x20 stale}
  - {series: 'kvstore_backup_size_bytes{job="moves-and-shrinks", instance="b"}', values: _x21 400x9}
  promql_expr_test:
  - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
    eval_time: 30h
    exp_samples:
    - {labels: '{alertname="KvstoreBackupShrinks", job="small-shrinks"}', value: 1}
    - {labels: '{alertname="KvstoreBackupShrinks", job="moves-and-shrinks"}', value: 1}
