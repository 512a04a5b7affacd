"""Every setting of etcd 3.4 to 3.7, with typical values.

Each is accepted, ignored with a warning, or rejected with a reason.
"""

import pytest

from kvstore.errors import ConfigError
from kvstore.member.config.server import settings
from kvstore.member.config.sources import load, variables
from kvstore.member.config.unsupported import UNSUPPORTED

# Each line has a flag and its values, separated by |. "" is an empty value.
ACCEPTED = """
name                              default | infra0 | n-1.example.com
data-dir                          /var/lib/etcd | infra0.etcd
wal-dir                           ""
snapshot-count                    10000 | 100000
snapshot-catchup-entries          5000 | 0
heartbeat-interval                100 | 200
election-timeout                  1000 | 5000
initial-election-tick-advance     true | false
listen-peer-urls                  http://localhost:2380 | http://0.0.0.0:2380,http://[::1]:7001
listen-client-urls                http://localhost:2379 | http://10.0.0.1:2379,http://127.0.0.1:4001
listen-client-urls                http://0.0.0.0:2379,http://0.0.0.0:2379 | unix:///run/etcd.sock
listen-client-http-urls           "" | http://localhost:2377
max-snapshots                     5 | 0
max-wals                          5 | 0
memory-mlock                      false
quota-backend-bytes               0 | 8589934592 | -1
backend-bbolt-freelist-type       map | array
backend-batch-interval            0s | 100ms
backend-batch-limit               0 | 10000
max-txn-ops                       128 | 10000
max-request-bytes                 1572864 | 10485760
max-concurrent-streams            4294967295 | 4096
grpc-keepalive-min-time           5s | 0
grpc-keepalive-interval           2h | 2h0m0s | 0s | 0
grpc-keepalive-timeout            20s | 0s
socket-reuse-port                 false
socket-reuse-address              false | true
enable-grpc-gateway               true
raft-read-timeout                 5s
raft-write-timeout                5s
feature-gates                     ""
initial-advertise-peer-urls       http://localhost:2380
initial-cluster                   default=http://localhost:2380 | a=http://a:2380,a=http://b:2380
initial-cluster-state             new | existing
initial-cluster-token             etcd-cluster | 012345
advertise-client-urls             http://localhost:2379 | https://node.example.com:2379
discovery                         ""
discovery-token                   ""
discovery-endpoints               ""
discovery-dial-timeout            2s
discovery-request-timeout         5s
discovery-keepalive-time          2s
discovery-keepalive-timeout       6s
discovery-insecure-transport      true
discovery-insecure-skip-tls-verify false
discovery-cert                    ""
discovery-key                     ""
discovery-cacert                  ""
discovery-user                    ""
discovery-password                ""
discovery-fallback                proxy | exit
discovery-proxy                   ""
discovery-srv                     ""
discovery-srv-name                ""
strict-reconfig-check             true | false | T | 0
pre-vote                          true
auto-compaction-retention         0 | 1 | 8 | 5m | 1000
auto-compaction-mode              periodic | revision
enable-v2                         false
enable-v2v3                       ""
v2-deprecation                    not-yet | write-only | gone
next-cluster-version-compatible   false
proxy                             off
proxy-failure-wait                5000
proxy-refresh-interval            30000
proxy-dial-timeout                1000
proxy-write-timeout               5000
proxy-read-timeout                0
cert-file                         /etc/etcd/server.crt
key-file                          /etc/etcd/server.key
client-cert-file                  ""
client-key-file                   ""
client-cert-auth                  false | true
client-crl-file                   "" | /etc/etcd/crl.pem
client-cert-allowed-hostname      "" | a.example.com,b.example.com
trusted-ca-file                   /etc/etcd/ca.crt
auto-tls                          false
peer-cert-file                    /etc/etcd/peer.crt
peer-key-file                     /etc/etcd/peer.key
peer-client-cert-file             ""
peer-client-key-file              ""
peer-client-cert-auth             false | true
peer-trusted-ca-file              /etc/etcd/ca.crt
peer-cert-allowed-cn              "" | etcd
peer-cert-allowed-hostname        "" | etcd.example.com
peer-auto-tls                     false
peer-crl-file                     "" | /etc/etcd/crl.pem
peer-skip-client-san-verification false | true
self-signed-cert-validity         1
cipher-suites                     "" | TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256
cipher-suites                     TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305
cors                              "" | * | https://app.example.com
host-whitelist                    "" | * | localhost,127.0.0.1
tls-min-version                   TLS1.2 | TLS1.3
tls-max-version                   "" | TLS1.3
auth-token                        simple | jwt,pub-key=a,priv-key=b,sign-method=RS256,ttl=10m
bcrypt-cost                       10 | 4
auth-token-ttl                    300
enable-pprof                      false
metrics                           basic | extensive
listen-metrics-urls               "" | http://0.0.0.0:2381
logger                            zap
log-outputs                       default | stderr
log-output                        default
log-level                         info | DEBUG | warning | fatal
log-format                        json | console
enable-log-rotation               false
log-rotation-config-json          {"maxsize": 100, "maxage": 0}
debug                             false
log-package-levels                ""
enable-distributed-tracing        false
distributed-tracing-address       localhost:4317
distributed-tracing-service-name  etcd
distributed-tracing-instance-id   ""
distributed-tracing-sampling-rate 0
warning-apply-duration            100ms
warning-unary-request-duration    300ms
initial-corrupt-check             false | true
corrupt-check-time                0s | 0 | 4h
compact-hash-check-enabled        false | true
compact-hash-check-time           1m
enable-lease-checkpoint           false | true
enable-lease-checkpoint-persist   false | true
compaction-batch-limit            1000
compaction-sleep-interval         10ms
watch-progress-notify-interval    10m | 5s | 0
txn-mode-write-with-shared-buffer true | false
bootstrap-defrag-threshold-megabytes 0 | 100
max-learners                      1 | 2
downgrade-check-time              5s
stop-grpc-service-on-defrag       false | true
force-new-cluster                 false
unsafe-no-fsync                   false
set-member-localaddr              false
"""

WITHOUT_EFFECT = """
auto-tls                          true
peer-auto-tls                     true
max-snapshots                     10
max-wals                          10
memory-mlock                      true
socket-reuse-port                 true
enable-grpc-gateway               false
raft-read-timeout                 10s
raft-write-timeout                10s
feature-gates                     StopGRPCServiceOnDefrag=true
max-txn-ops                       4294967295
max-request-bytes                 104857600
watch-progress-notify-interval    1ms
max-learners                      100
pre-vote                          false
enable-v2                         true
enable-v2v3                       /v2
next-cluster-version-compatible   true
enable-pprof                      true
logger                            capnslog
log-outputs                       stdout | systemd/journal | /var/log/etcd.log | stderr,/var/log/a
log-output                        stdout
enable-log-rotation               true
debug                             true
log-package-levels                etcdserver=DEBUG
unsafe-no-fsync                   true
set-member-localaddr              true
cluster-active-size               9
cluster-remove-delay              1800
cluster-sync-interval             5
config                            /etc/etcd.conf
force                             true
max-result-buffer                 1024
max-retry-attempts                3
peer-heartbeat-interval           100
peer-election-timeout             1000
retry-interval                    1
snapshot                          true
v                                 true
vv                                true
cipher-suites                     TLS_RSA_WITH_AES_128_GCM_SHA256,TLS_AES_128_GCM_SHA256
"""

REJECTED = """
wal-dir                           /wal
discovery                         https://discovery.etcd.io/token
discovery-token                   token
discovery-endpoints               http://a:2379
discovery-srv                     example.com
force-new-cluster                 true
proxy                             on | readonly
ca-file                           ca.pem
peer-ca-file                      ca.pem
"""

TLS = {
    "listen-client-urls": "https://localhost:2379",
    "listen-peer-urls": "https://localhost:2380",
    "cert-file": "c",
    "key-file": "k",
    "trusted-ca-file": "a",
    "peer-cert-file": "c",
    "peer-key-file": "k",
    "peer-trusted-ca-file": "a",
}
"""The settings that certificate flags depend on."""


def rows(table: str) -> list[tuple[str, str]]:
    found = []
    for line in table.strip().splitlines():
        flag, values = line.split(maxsplit=1)
        found += [(flag, value.strip().removeprefix('""')) for value in values.split(" | ")]
    return found


def warnings_of(flag: str, value: str) -> list[str]:
    """Return the warnings for one setting, given as a flag and as a variable."""
    is_about_tls = any(part in flag for part in ("cert", "-file", "cipher", "auto-tls"))
    others = {name: text for name, text in TLS.items() if name != flag} if is_about_tls else {}
    as_flag = load({**others, flag: value}, {}, lambda _: b"")
    as_variable = load(others, {variables(flag)[-1]: value}, lambda _: b"")
    if value:
        assert as_variable.config == as_flag.config
        assert len(as_variable.warnings) == len(as_flag.warnings)
    return as_flag.warnings


def test_typical_values_are_accepted():
    assert {
        (flag, value): found
        for flag, value in rows(ACCEPTED)
        if (found := warnings_of(flag, value))
    } == {}


def test_settings_without_effect_warn():
    for flag, value in rows(WITHOUT_EFFECT):
        (warning,) = warnings_of(flag, value)
        assert warning.startswith(f"--{flag}"), warning


@pytest.mark.parametrize(("flag", "value"), rows(REJECTED))
def test_unsafe_to_ignore_settings_are_rejected(flag, value):
    with pytest.raises(ConfigError, match=f"^--{flag}: {value} is not supported .*: .{{15,}}"):
        warnings_of(flag, value)


def test_tables_cover_every_known_etcd_setting():
    listed = {flag for table in (ACCEPTED, WITHOUT_EFFECT, REJECTED) for flag, _ in rows(table)}
    assert UNSUPPORTED.keys() - listed == {"discovery-config"}  # It exists only in files.
    assert listed <= UNSUPPORTED.keys() | settings().keys()
