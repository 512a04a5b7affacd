"""Tests with a real Prometheus: rules and dashboards find their metrics, and alerts fire."""

import datetime
import json
import re
import signal
import ssl
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from threading import Timer
from typing import Final
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
import yaml

from kvstore.client import Client, Tls
from kvstore.errors import KvError
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import ClusterMaker
from tests.e2e.processes import Program, wait_for
from tests.e2e.prometheus import RULES, Prometheus, needs_prometheus
from tests.support.certificates import Authority
from tests.support.chart import DEPLOY

pytestmark = [pytest.mark.e2e, needs_prometheus]

QUOTA_BYTES: Final = 2_000_000
VALUE: Final = bytes(50_000)
DASHBOARDS: Final = ("cluster", "member")
NAME: Final = re.compile(r"\b(?:kvstore|etcd|grpc_server|process)_\w+")
BACKUP_METRICS: Final = "kvstore_backup_"
ABSENT_METRICS: Final = {
    "kvstore_replica_memory_used_ratio",
    "kvstore_token_seconds_left",
    "kvstore_client_certificate_seconds_left",
}
"""Absent here, because there is no replica, and no client has a credential that expires."""
SAMPLE_SECONDS: Final = 10.0
SOON: Final = {"KvstoreCertificateExpires"}
FULL: Final = {
    "KvstoreAlarmRaised",
    "KvstoreQuotaFillsUp",
    "etcdDatabaseQuotaLowSpace",
    "etcdExcessiveDatabaseGrowth",
    "etcdHighNumberOfFailedGRPCRequests",
}
WITHOUT_QUORUM: Final = {"etcdInsufficientMembers", "etcdMembersDown", "etcdNoLeader"}


@pytest.fixture
def cluster(new_cluster: ClusterMaker, authority: Authority) -> Cluster:
    """Start three members with a small quota and certificates that expire in two days."""
    ends = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=2)
    cert, key = authority.pair("node", ends=ends)
    flags = [f"--cert-file={cert}", f"--key-file={key}", f"--quota-backend-bytes={QUOTA_BYTES}"]
    cluster: Cluster = new_cluster(flags=flags, tls=authority.client("client"))
    return cluster


@pytest.fixture
def prometheus(cluster: Cluster, tmp_path: Path) -> Iterator[Prometheus]:
    server = Prometheus(tmp_path / "prometheus", cluster)
    try:
        server.start()
        yield server
    finally:
        server.discard()


def _queries() -> list[str]:
    """Return the queries of both dashboards, with variables substituted."""
    boards = [json.loads((DEPLOY / f"{name}-dashboard.json").read_text()) for name in DASHBOARDS]
    queries = [
        target["expr"]
        for board in boards
        for panel in board["panels"]
        for target in panel["targets"]
    ]
    return [
        re.sub(r"\$(job|instance)", ".*", it).replace("$__rate_interval", "5s") for it in queries
    ]


def fill(client: Client) -> None:
    """Write until the quota is exceeded."""
    for number in range(2 * QUOTA_BYTES // len(VALUE)):
        try:
            client.put(b"%d" % number, VALUE)
        except KvError as error:
            assert "database space exceeded" in error.message  # noqa: PT017 - the test continues
    assert client.alarm_list().alarms


@pytest.mark.long
def test_alerts_fire_on_full_quota_and_quorum_loss(
    cluster: Cluster, prometheus: Prometheus
) -> None:
    assert cluster.tls is not None
    context = ssl.create_default_context(cafile=cluster.tls.ca_file)
    with cluster.client(2.0) as client:
        prometheus.wait_firing(SOON)
        early = prometheus.firing().keys() & (FULL | WITHOUT_QUORUM)
        assert early <= {"etcdExcessiveDatabaseGrowth"}

        def fail_write() -> None:
            with pytest.raises(KvError):
                client.put(b"more", b"")
            for member in cluster.members:
                put = Request(f"{member.client_url}/v1/kv/more", b"", method="PUT")
                with pytest.raises(HTTPError, match="429") as raised:
                    urlopen(put, timeout=10, context=context)
                raised.value.close()

        fill(client)
        # A rate needs failures in two scrapes, and those of the fill may all precede the first.
        prometheus.wait_firing(FULL, on_poll=fail_write)
        _check_queries(prometheus, fail_write)

    prometheus.wait_firing({"etcdGRPCRequestsSlow"}, on_poll=partial(_delete_slowly, cluster))
    for member in cluster.followers():
        member.kill()
    prometheus.wait_firing(WITHOUT_QUORUM)


@pytest.mark.long
def test_alert_fires_if_an_unreadable_ca_file_drops_all_targets(
    authority: Authority, tmp_path: Path
) -> None:
    alert, ca_file = "KvstoreMembersNotScraped", tmp_path / "missing.pem"
    prometheus = Prometheus(
        tmp_path / "prometheus", Cluster(tmp_path, tls=Tls(ca_file=str(ca_file)))
    )
    try:
        # Prometheus.start would wait for the targets.
        Program.start(prometheus)
        prometheus.wait_output("error creating new scrape pool")
        prometheus.wait_firing({alert})

        ca_file.write_bytes(Path(authority.client("client").ca_file).read_bytes())
        prometheus.send_signal(signal.SIGHUP)
        prometheus.wait_firing({"etcdMembersDown"})
        wait_for("the alert resolves", lambda: alert not in prometheus.firing(), SAMPLE_SECONDS)
    finally:
        prometheus.discard()


def _delete_slowly(cluster: Cluster) -> None:
    """Delete a key while the followers are paused for less than an election timeout."""
    leader = cluster.leader()
    timers = []
    for member in set(cluster.members) - {leader}:
        member.pause()
        timers.append(Timer(0.5, member.resume))
        timers[-1].start()
    with leader.client() as client, suppress(KvError):
        client.delete(b"more")
    for timer in timers:
        timer.join()


def _check_queries(prometheus: Prometheus, traffic: Callable[[], None]) -> None:
    """Check that the rules' metrics exist, and that every panel shows something."""

    def samples(query: str) -> object:
        if not (result := prometheus.query(query)):
            traffic()
        return result

    rules = [
        rule
        for path in RULES
        for group in yaml.safe_load(path.read_text())["groups"]
        for rule in group["rules"]
    ]
    queries = _queries()
    read = set(NAME.findall("\n".join([*queries, *(rule["expr"] for rule in rules)])))
    missing = {name for name in read - prometheus.names() if not name.startswith(BACKUP_METRICS)}
    assert missing == ABSENT_METRICS
    for query in queries:
        if BACKUP_METRICS not in query:
            wait_for(query, partial(samples, query), SAMPLE_SECONDS)
