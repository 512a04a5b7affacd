# Example Prometheus configuration: `prometheus --config.file=deploy/prometheus.yaml`. Remove the jobs for
# components that you do not run.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [etcd-alerts.yaml, kvstore-alerts.yaml, gateway-alerts.yaml]

alerting:
  alertmanagers:
  - static_configs:
    - targets: ["127.0.0.1:9093"]

scrape_configs:
- job_name: etcd # alerts and dashboards, including etcd's own, select jobs whose name contains "etcd"
  # For a cluster with TLS, such as one from `kvstore init`:
  # scheme: https
  # tls_config:
  #   ca_file: /etc/prometheus/kvstore-ca.pem # the cluster's ca.pem
  #   # Only if the members require client certificates:
  #   cert_file: /etc/prometheus/kvstore-client.pem
  #   key_file: /etc/prometheus/kvstore-client-key.pem
  static_configs:
  - targets: ["127.0.0.1:2379", "127.0.0.1:22379", "127.0.0.1:32379"]
# Keep `kvstore-backup` and `kvstore-gateway` in these names, or no alert reports that the process is down.
- job_name: kvstore-backup # `kvstore backup --every … --listen-metrics-urls http://HOST:9379`
  static_configs:
  - targets: ["127.0.0.1:9379"]
- job_name: kvstore-gateway # `kvstore gateway --listen-metrics HOST:9100`
  static_configs:
  - targets: ["127.0.0.1:9100"]
