"""Tests with a real Prometheus: rules and dashboards find their metrics, and alerts fire."""

from __future__ import annotations

import datetime
import json
import re
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final

import pytest
import yaml

from kvstore.client import Client
from kvstore.errors import KvError
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import ClusterMaker
from tests.e2e.processes import wait_for
from tests.e2e.prometheus import RULES, Prometheus, needs_prometheus
from tests.support.certificates import Authority
from tests.support.chart import DEPLOY

pytestmark = [pytest.mark.e2e, needs_prometheus]

QUOTA_BYTES: Final = 2_000_000
VALUE: Final = bytes(50_000)
DASHBOARDS: Final = ("cluster", "member")
NAME: Final = re.compile(r"\b(?:kvstore|etcd|grpc_server|process)_\w+")
BACKUP_METRICS: Final = "kvstore_backup_"
CREDENTIAL_METRICS: Final = {
    "kvstore_token_seconds_left",
    "kvstore_client_certificate_seconds_left",
}
"""Absent here, because no client has a credential that expires."""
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
    with cluster.client(2.0) as client:
        prometheus.wait_firing(SOON)
        early = prometheus.firing().keys() & (FULL | WITHOUT_QUORUM)
        assert early <= {"etcdExcessiveDatabaseGrowth"}

        def fail_write() -> None:
            with pytest.raises(KvError):
                client.put(b"more", b"")

        fill(client)
        # A rate needs failures in two scrapes, and those of the fill may all precede the first.
        prometheus.wait_firing(FULL, on_poll=fail_write)

    rules = [
        rule
        for path in RULES
        for group in yaml.safe_load(path.read_text())["groups"]
        for rule in group["rules"]
    ]
    queries = _queries()
    read = set(NAME.findall("\n".join([*queries, *(rule["expr"] for rule in rules)])))
    missing = {name for name in read - prometheus.names() if not name.startswith(BACKUP_METRICS)}
    assert missing == CREDENTIAL_METRICS
    for query in queries:
        if BACKUP_METRICS not in query:
            wait_for(query, partial(prometheus.query, query), SAMPLE_SECONDS)

    for member in cluster.followers():
        member.kill()
    prometheus.wait_firing(WITHOUT_QUORUM)
