"""Tests that trigger each alert not covered by test_prometheus.py with a real fault.

The CPU alert is tested only in deploy/alerts-test.yaml, because saturating the CPU would disturb
other tests.
"""

from __future__ import annotations

import contextlib
import shutil
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import cycle
from pathlib import Path
from typing import Final
from urllib.error import HTTPError

import pytest

import kvstore.types as t
from kvstore.client import Client
from kvstore.errors import KvError
from kvstore.tools.doctor.diagnose import diagnose
from kvstore.types import calls
from tests.e2e.cluster import Cluster, free_ports
from tests.e2e.commands import Foreground
from tests.e2e.conftest import ClusterMaker, add_users
from tests.e2e.members import add_replica
from tests.e2e.processes import read_url, wait_for
from tests.e2e.prometheus import Prometheus, needs_prometheus
from tests.support.certificates import Authority

pytestmark = [pytest.mark.e2e, pytest.mark.long, needs_prometheus]

ROOT: Final = Path(__file__).resolve().parents[3]
FAULTY_MEMBER: Final = ROOT / "tests" / "e2e" / "monitoring" / "faulty_member"
SLOW_MEMBER: Final = ROOT / "tests" / "e2e" / "monitoring" / "slow_member"
TAMPERED: Final = ROOT / "tests" / "chaos" / "tampered"
SECONDS: Final = 60.0

PrometheusFactory = Callable[..., Prometheus]


@pytest.fixture
def new_prometheus(tmp_path: Path) -> Iterator[PrometheusFactory]:
    """Provide a factory for a Prometheus that scrapes a cluster and other jobs."""
    servers: list[Prometheus] = []

    def make(cluster: Cluster, window: str = "5s", **others: Sequence[str]) -> Prometheus:
        prometheus = Prometheus(tmp_path / f"prometheus{len(servers)}", cluster, window, **others)
        servers.append(prometheus)
        prometheus.start()
        return prometheus

    yield make
    for each in servers:
        each.discard()


def _hook_prefix(directory: Path, *variables: str) -> list[str]:
    """Return a command prefix that loads the ``sitecustomize`` in ``directory``."""
    return ["env", f"PYTHONPATH={directory}:{ROOT}", *variables]


def _try_to(call: Callable[[], object]) -> None:
    with contextlib.suppress(KvError, OSError):
        call()


def test_alerts_on_slow_disk(
    new_cluster: ClusterMaker, new_prometheus: PrometheusFactory, tmp_path: Path
) -> None:
    slow = tmp_path / "slow"
    cluster = new_cluster(trace=lambda name: _hook_prefix(TAMPERED, f"CHAOS_SLOW_DISK={slow}"))
    with cluster.client(5.0) as client:
        # A slow put is visible only relative to an earlier one. It may be the last to succeed,
        # because members with such slow disks may fail to elect a leader.
        client.put(b"a", b"1")
        prometheus = new_prometheus(cluster, "20s")
        slow.write_text("1.5")
        prometheus.wait_firing(
            {
                "KvstoreDiskHangs",
                "etcdGRPCRequestsSlow",
                "etcdHighCommitDurations",
                "etcdHighFsyncDurations",
            },
            SECONDS,
            lambda: _try_to(lambda: client.put(b"a", b"1")),
        )


def test_alerts_on_frequent_leader_changes(
    cluster: Cluster, new_prometheus: PrometheusFactory
) -> None:
    prometheus = new_prometheus(cluster)
    headers = [member.status().header for member in cluster.members]
    ids = cycle(header.member_id for header in headers if header is not None)

    def change() -> None:
        with cluster.leader().client() as client:
            _try_to(lambda: client.move_leader(next(ids)))

    prometheus.wait_firing({"etcdHighNumberOfLeaderChanges"}, SECONDS, change)


def test_alerts_on_member_stalls(cluster: Cluster, new_prometheus: PrometheusFactory) -> None:
    prometheus = new_prometheus(cluster)
    victim = cluster.followers()[0]

    def pause() -> None:
        victim.pause()
        time.sleep(0.4)
        victim.resume()
        time.sleep(0.1)

    prometheus.wait_firing({"KvstoreMemberStalls", "etcdMemberCommunicationSlow"}, SECONDS, pause)


def test_alerts_on_overload_and_logs_its_source(
    new_cluster: ClusterMaker, new_prometheus: PrometheusFactory
) -> None:
    cluster = new_cluster(size=1, trace=lambda name: _hook_prefix(SLOW_MEMBER))
    prometheus = new_prometheus(cluster)
    with contextlib.ExitStack() as stack:
        address = ("127.0.0.1", cluster.members[0].node.client_port)
        clients = [stack.enter_context(socket.create_connection(address, 30)) for _ in range(180)]

        def stampede() -> None:
            for client in clients:
                client.sendall(b"GET /version HTTP/1.1\r\nHost: 127.0.0.1\r\nX-Slow: 1\r\n\r\n")
            for client in clients:
                assert client.recv(4096).startswith(b"HTTP/1.1 200 ")

        prometheus.wait_firing({"KvstoreOverloaded"}, SECONDS, stampede)
    ((_, log),) = cluster.logs()
    assert "most often 127.0.0.1 (100%); by network 127.0.0.0/24 (100%)" in log


def test_alerts_on_writes_without_quorum(
    cluster: Cluster, new_prometheus: PrometheusFactory
) -> None:
    prometheus = new_prometheus(cluster)
    leader = cluster.leader()
    for member in cluster.followers():
        member.kill()

    def write(number: int) -> None:
        with leader.client(1.0) as client:
            _try_to(lambda: client.put(b"%d" % number, b"1"))

    with ThreadPoolExecutor(50) as pool:
        prometheus.wait_firing(
            {"etcdHighNumberOfFailedProposals"}, SECONDS, lambda: list(pool.map(write, range(50)))
        )


def test_alerts_on_member_rejected_by_peers(
    new_prometheus: PrometheusFactory, tmp_path: Path
) -> None:
    ours, theirs = Authority(tmp_path), Authority(tmp_path, "theirs")
    cert, key = ours.pair("client-side")

    def flags(name: str) -> list[str]:
        authority = theirs if name == "node3" else ours
        peer_cert, peer_key = authority.pair(name)
        return [
            f"--cert-file={cert}",
            f"--key-file={key}",
            f"--peer-cert-file={peer_cert}",
            f"--peer-key-file={peer_key}",
            f"--peer-trusted-ca-file={authority.file}",
        ]

    cluster = Cluster(
        tmp_path / "cluster", own_flags=flags, tls=ours.client("client"), peers_too=True
    )
    try:
        for member in cluster.members:
            member.start()
        new_prometheus(cluster).wait_firing({"KvstoreMembersDisconnected", "etcdNoLeader"}, SECONDS)
    finally:
        cluster.close()


def _corrupt(path: Path, start: int) -> None:
    with path.open("r+b") as file:
        file.seek(start)
        file.write(bytes(range(256)) * 2)


def test_alerts_on_corruption_while_running(
    new_cluster: ClusterMaker, new_prometheus: PrometheusFactory, tmp_path: Path
) -> None:
    slow = tmp_path / "slow"
    variables = f"CHAOS_SLOW_DISK={slow}", "CHAOS_SCRUB_PAUSE=1"
    cluster = new_cluster(trace=lambda name: _hook_prefix(TAMPERED, *variables))
    prometheus = new_prometheus(cluster, "20s")
    with cluster.client() as client:
        client.put(b"a", bytes(50_000))
    member = cluster.followers()[0]
    # The rewritten data takes a long time to become durable.
    slow.write_text("1")
    _corrupt(member.segments()[0], 20_480)
    prometheus.wait_firing({"KvstoreDiskDamagesFiles", "KvstoreFilesStayDamaged"}, SECONDS)


def test_alerts_on_corruption_while_stopped(
    cluster: Cluster, new_prometheus: PrometheusFactory
) -> None:
    prometheus = new_prometheus(cluster)
    with cluster.client() as client:
        for number in range(20):
            client.put(b"%d" % number, bytes(10_000))
    damaged, *others = cluster.members
    for member in cluster.members:
        member.kill()
    _corrupt(damaged.segments()[0], 20_480)
    damaged.start()
    prometheus.wait_firing({"KvstoreMemberRebuilding"}, SECONDS)
    for member in others:
        member.start()
    prometheus.wait_firing({"KvstoreMemberRebuilt"}, SECONDS)


def test_alerts_on_member_data_loss(
    new_cluster: ClusterMaker, new_prometheus: PrometheusFactory
) -> None:
    cluster = new_cluster(flags=["--replace-damaged-member"])
    prometheus = new_prometheus(cluster, "20s")
    lost = cluster.followers()[0]
    lost.kill()
    shutil.rmtree(lost.data_dir)
    lost.start()
    prometheus.wait_firing({"KvstoreMemberReplaced"}, SECONDS)
    lost.wait_ready(SECONDS)
    url = f"http://127.0.0.1:{free_ports(1)[0]}"
    with cluster.leader().client() as client:
        prometheus.wait_firing(
            {"KvstoreLearnerWaits"},
            SECONDS,
            # Rejected while the earlier replacement is still a learner, or if this member is up.
            lambda: _try_to(lambda: client.member_add([url], learner=True)),
        )


def test_alerts_on_stale_replica(
    new_cluster: ClusterMaker, new_prometheus: PrometheusFactory, tmp_path: Path
) -> None:
    cluster = new_cluster(size=1)
    add_replica(cluster, tmp_path)
    prometheus = new_prometheus(cluster)
    cluster.members[0].kill()
    prometheus.wait_firing({"KvstoreReplicaStale", "etcdInsufficientMembers"}, SECONDS)


def test_alerts_on_unreachable_issuer(
    new_cluster: ClusterMaker, new_prometheus: PrometheusFactory
) -> None:
    cluster = new_cluster(size=1)
    prometheus = new_prometheus(cluster)
    with cluster.client() as client, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{closed.getsockname()[1]}"
        client.issuer_set(t.TrustedIssuer("ci", url, ["kvstore"]))
        prometheus.wait_firing({"KvstoreIssuerKeysUnavailable"}, SECONDS)


def test_alerts_on_waiting_request_and_rollback(
    new_cluster: ClusterMaker, new_prometheus: PrometheusFactory
) -> None:
    cluster = new_cluster(size=1, flags=["--bcrypt-cost=4"])
    prometheus = new_prometheus(cluster)
    with cluster.client() as client:
        add_users(client)
    with Client(cluster.urls, user="root", password="root-secret") as root:
        root.policy_set(t.Policy(b"", require_approval=True))
        for key in (b"a", b"b"):
            changes = [t.RolloutChange(key)]
            rollout = t.Rollout(key, "0123abcd", changes, ["none"], 0, 1000, by_leader=True)
            root.call(calls.ROLLOUT_START, t.RolloutStartRequest(rollout))
        ending = t.RolloutUpdateRequest(b"a", "0123abcd", t.RolloutAction.ROLL_BACK, "0" * 8)
        root.call(calls.ROLLOUT_UPDATE, ending)
    prometheus.wait_firing({"KvstoreRolloutAwaitingApproval", "KvstoreRolloutRolledBack"}, SECONDS)


def test_alerts_on_paused_rollout_and_unusable_configuration(
    new_cluster: ClusterMaker, new_prometheus: PrometheusFactory
) -> None:
    cluster = new_cluster(size=1)
    prometheus = new_prometheus(cluster)
    report = t.ConfigReportRequest(t.Reporter([b"shop/"], "a", "1"), 1, error="bad", ttl=300)
    rollout = t.Rollout(b"shop/", "0123abcd", [t.RolloutChange(b"shop/rps")], ["1"], 0, 1000)
    with cluster.client() as client:
        client.call(calls.CONFIG_REPORT, report)
        client.call(calls.ROLLOUT_START, t.RolloutStartRequest(rollout))
    with pytest.raises(HTTPError, match="409"):
        read_url(f"{cluster.urls[0]}/v1/config?prefix=deleted/&required&format=json")
    alerts = {"KvstoreRolloutPaused", "KvstoreInstancesRejecting", "KvstoreDocumentUnreadable"}
    prometheus.wait_firing(alerts, SECONDS)


def test_alerts_on_member_crash(
    new_cluster: ClusterMaker, new_prometheus: PrometheusFactory
) -> None:
    cluster = new_cluster(size=1)
    prometheus = new_prometheus(cluster, "5m")
    member = cluster.members[0]
    starts = "changes(process_start_time_seconds[5m])"
    for number in range(1, 5):
        member.kill()
        member.start()
        member.wait_ready()
        wait_for(
            "the restart is reported", partial(prometheus.query, f"{starts} >= {number}"), SECONDS
        )
    prometheus.wait_firing({"KvstoreMemberRestarts"}, SECONDS)


def test_alerts_on_buggy_member_with_different_version(
    new_cluster: ClusterMaker, new_prometheus: PrometheusFactory
) -> None:
    cluster = new_cluster(
        flags=["--corrupt-check-time=1s"],
        trace=lambda name: _hook_prefix(FAULTY_MEMBER) if name == "node3" else [],
    )
    prometheus = new_prometheus(cluster, "20s")
    with cluster.members[2].client() as client:
        prometheus.wait_firing(
            {"KvstoreFilesRunOut", "KvstoreInternalErrors", "KvstoreVersionsDiffer"},
            SECONDS,
            lambda: _try_to(lambda: client.get(b"fails", b"faint", serializable=True)),
        )
    healthy = cluster.members[0].status().header
    assert healthy is not None
    with cluster.leader().client() as client:
        _try_to(lambda: client.move_leader(healthy.member_id))
    with cluster.members[0].client() as client:
        prometheus.wait_firing(
            {"KvstoreMembersDiffer"}, SECONDS, lambda: client.put(b"differs", b"1")
        )


def test_alerts_on_client_overload(
    new_cluster: ClusterMaker, new_prometheus: PrometheusFactory
) -> None:
    cluster = new_cluster(size=1, flags=["--max-connections=60", "--bcrypt-cost=13"])
    prometheus = new_prometheus(cluster)
    member = cluster.leader()
    with member.client() as client:
        client.user_add("root", "secret")
        client.role_add("root")
        client.user_grant_role("root", "root")
        client.auth_enable()

    def login(number: int) -> None:
        # Distinct names, because identical logins share one check. The last ones time out.
        with member.client() as client:
            _try_to(lambda: client.authenticate(f"user{number}", "wrong"))

    with ThreadPoolExecutor(40) as pool:
        prometheus.wait_firing(
            {"KvstoreRequestsRefused"},
            SECONDS,
            lambda: list(pool.map(login, range(40))),
        )
    address = "127.0.0.1", member.node.client_port
    with contextlib.ExitStack() as stack:

        def connect() -> None:
            if len(opened) < 100:
                opened.append(stack.enter_context(socket.create_connection(address)))

        opened: list[socket.socket] = []
        prometheus.wait_firing({"KvstoreConnectionsRefused"}, SECONDS, connect)


def test_alerts_on_full_disk(tmp_path: Path, new_prometheus: PrometheusFactory) -> None:
    volume = tmp_path / "volume"
    volume.mkdir()
    mount = 'mount -t tmpfs -o size=64m tmpfs "$0" && exec "$@"'
    on_small_volume = ["unshare", "--map-root-user", "--mount", "sh", "-c", mount, str(volume)]
    if subprocess.run([*on_small_volume, "true"], capture_output=True, check=False).returncode:
        pytest.skip("needs mount namespaces")
    with contextlib.closing(Cluster(volume, size=1, trace=lambda _: on_small_volume)) as cluster:
        cluster.start()
        prometheus = new_prometheus(cluster)
        assert "KvstoreDiskFull" not in prometheus.firing()
        # The volume is mounted only in the member's namespace.
        mounted = Path(f"/proc/{cluster.members[0].pid}/root{volume}")
        with contextlib.suppress(OSError):
            (mounted / "filler").write_bytes(bytes(64 << 20))
        with cluster.client(2.0) as client:
            put = partial(_try_to, partial(client.put, b"a", bytes(500_000)))
            prometheus.wait_firing({"KvstoreDiskFull"}, SECONDS, put)


def test_alerts_on_full_audit_log_disk(
    new_cluster: ClusterMaker, new_prometheus: PrometheusFactory
) -> None:
    cluster = new_cluster(size=1, flags=["--audit-log=/dev/full"])
    prometheus = new_prometheus(cluster)
    with cluster.client() as client:
        prometheus.wait_firing({"KvstoreAuditLinesLost"}, SECONDS, lambda: client.put(b"a", b"1"))


def test_alerts_on_early_compaction(
    new_cluster: ClusterMaker, new_prometheus: PrometheusFactory, tmp_path: Path
) -> None:
    (tmp_path / "sitecustomize.py").write_text(
        "from kvstore.member.node.maintenance import early_compaction\n"
        "early_compaction.KEEP_SECONDS = 1.0\n"
    )
    flags = ["--auto-compaction-near-quota", f"--quota-backend-bytes={1 << 20}"]
    cluster = new_cluster(size=1, flags=flags, trace=lambda _: _hook_prefix(tmp_path))
    prometheus = new_prometheus(cluster)
    with cluster.client() as client:
        put = partial(client.put, b"a", bytes(100_000))
        prometheus.wait_firing({"KvstoreCompactsEarly"}, SECONDS, partial(_try_to, put))


def test_alerts_on_expiring_token(
    new_cluster: ClusterMaker, new_prometheus: PrometheusFactory
) -> None:
    cluster = new_cluster(size=1, flags=["--bcrypt-cost=4"])
    with cluster.client() as client:
        token = client.token_create("web", ["root"], 86_400).token
        client.user_add("root", "top")
        client.user_grant_role("root", "root")
        client.auth_enable()
    prometheus = new_prometheus(cluster)
    with Client(cluster.urls, 10, token=token) as web:
        prometheus.wait_firing({"KvstoreTokenExpires"}, SECONDS, lambda: web.put(b"a", b"1"))


def test_alerts_on_expiring_client_certificate(
    new_cluster: ClusterMaker, new_prometheus: PrometheusFactory, authority: Authority
) -> None:
    cert, key = authority.pair("node")
    flags = [f"--cert-file={cert}", f"--key-file={key}", f"--trusted-ca-file={authority.file}"]
    cluster = new_cluster(
        size=1, flags=[*flags, "--client-cert-optional"], tls=authority.client("admin")
    )
    tls = authority.client("web", ends=datetime.now(UTC) + timedelta(days=2))
    with Client(cluster.urls, 10, tls=tls) as web:
        web.put(b"a", b"1")
    new_prometheus(cluster).wait_firing({"KvstoreClientCertificateExpires"}, SECONDS)
    with cluster.client() as admin:
        titles = [each.title for each in diagnose(admin, cluster=False).problems]
    assert any("client certificate of 'web'" in each for each in titles)


def test_alerts_on_shrinking_and_failing_backups(
    new_cluster: ClusterMaker, new_prometheus: PrometheusFactory, tmp_path: Path
) -> None:
    cluster = new_cluster(size=1)
    ports = free_ports(3)

    def service(number: int) -> Foreground:
        url = f"http://127.0.0.1:{ports[number]}"
        arguments = ["backup", f"--to={tmp_path / str(number)}", "--every=1s", "--keep=3"]
        arguments += [f"--endpoints={','.join(cluster.urls)}", f"--listen-metrics-urls={url}"]
        return Foreground(arguments, tmp_path / f"backup{number}")

    one, other, missing = ([f"127.0.0.1:{port}"] for port in ports)
    prometheus = new_prometheus(cluster, "10s", first=one, second=other, kvstore_backup=missing)
    with contextlib.ExitStack() as stack, cluster.client() as client:
        for number in range(10):
            client.put(b"%d" % number, bytes(100_000))
        stack.callback(service(0).discard)
        wait_for(
            "a backup", lambda: prometheus.query("kvstore_backup_size_bytes > 1000000"), SECONDS
        )
        header = client.delete(b"0", b"a").header
        assert header is not None
        client.compact(header.revision)
        prometheus.wait_firing({"KvstoreBackupShrinks"}, SECONDS)

        for member in cluster.members:
            member.kill()
        stack.callback(service(1).discard)
        expected = {"KvstoreBackupFails", "KvstoreBackupOld", "KvstoreBackupServiceDown"}
        prometheus.wait_firing(expected, SECONDS)
