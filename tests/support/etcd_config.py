"""A sample etcd configuration file."""


def read_nothing(path: str) -> bytes:
    raise AssertionError(f"{path} was read")


# The unsupported settings in etcd's sample file.
SAMPLE = """
name: 'default'
data-dir:
wal-dir:
snapshot-count: 10000
max-snapshots: 5
max-wals: 5
cors:
discovery:
discovery-fallback: 'proxy'
discovery-proxy:
discovery-srv:
initial-cluster:
initial-cluster-token: 'etcd-cluster'
strict-reconfig-check: false
enable-pprof: false
proxy: 'off'
proxy-failure-wait: 5000
proxy-read-timeout: 0
client-transport-security:
  cert-file:
  key-file: ''
  client-cert-auth: false
peer-transport-security:
  auto-tls: false
self-signed-cert-validity: 1
log-level: debug
logger: zap
log-outputs: [stderr]
force-new-cluster: false
auto-compaction-mode: periodic
auto-compaction-retention: "0"
cipher-suites: []
tls-min-version: 'TLS1.2'
pre-vote: true
experimental-watch-progress-notify-interval: 5s
"""
