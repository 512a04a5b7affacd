"""Tests for ``doctor`` and ``top`` with member failures and terminal resizing."""

import json
import signal
from typing import Any

import pytest

from kvstore.errors import KvError
from tests.e2e.busy_host import SLOW_DISK_IDS
from tests.e2e.cluster import Cluster
from tests.e2e.commands import KVSTORE, kvstore
from tests.e2e.processes import wait_for
from tests.e2e.terminal import Terminal
from tests.support.certificates import DAY, Authority

SECONDS = 20.0


def doctor(*arguments: str) -> tuple[int, dict[str, Any]]:
    done = kvstore("doctor", "-w", "json", *arguments)
    assert done.stderr == b""
    return done.returncode, json.loads(done.stdout)


def ids(report: dict[str, Any]) -> list[str]:
    return [problem["id"] for problem in report["problems"] if problem["id"] not in SLOW_DISK_IDS]


def test_doctor_tracks_cluster_from_healthy_to_down(cluster: Cluster) -> None:
    everywhere = f"--endpoints={','.join(cluster.urls)}"
    cluster.leader()
    code, report = doctor(everywhere)
    assert (code, ids(report)) == (0, [])
    assert [each["error"] for each in report["endpoints"]] == ["", "", ""]
    one, other, last = cluster.members
    one.kill()
    cluster.leader([other, last])
    code, report = doctor(f"--endpoints={last.client_url}")
    assert (code, ids(report)) == (1, ["quorum-at-risk", "member-down"])
    assert ids(doctor(everywhere)[1]) == ["quorum-at-risk", "member-down"]
    other.kill()
    wait_for("no majority", lambda: ids(doctor(everywhere)[1])[0] == "quorum-lost", SECONDS)
    last.kill()
    code, report = doctor(everywhere)
    assert (code, ids(report), report["members"]) == (1, ["no-endpoint"], [])
    assert "Start at least a majority" in report["problems"][0]["remedy"]


@pytest.mark.long
def test_doctor_reports_full_quota_and_how_to_free_space(new_cluster: Any) -> None:
    cluster = new_cluster(flags=["--quota-backend-bytes=200000"])
    endpoint = f"--endpoints={cluster.urls[0]}"
    with cluster.client() as client:
        for number in range(17):
            client.put(b"k%d" % number, bytes(10_000))
        for member in cluster.members:
            cluster.wait_caught_up(member)
        code, report = doctor(endpoint)
        assert (code, ids(report)) == (1, ["quota-fills-up"] * 3)
        client.put(b"more", bytes(10_000))
        with pytest.raises(KvError, match="database space exceeded"):
            client.put(b"large", bytes(20_000))
        wait_for("the alarm", lambda: "no-space" in ids(doctor(endpoint)[1]), SECONDS)
        assert "Delete keys and compact" in doctor(endpoint)[1]["problems"][0]["remedy"]


@pytest.mark.long
def test_doctor_checks_member_certificate(new_cluster: Any, authority: Authority) -> None:
    import datetime

    ends = datetime.datetime.now(datetime.UTC) + 5 * DAY
    cert, key = authority.pair("server", ends=ends)
    flags = [f"--cert-file={cert}", f"--key-file={key}"]
    cluster = new_cluster(size=1, flags=flags, tls=authority.client("client"))
    endpoint = f"--endpoints={cluster.urls[0]}"
    for trust in (f"--cacert={authority.file}", "--insecure-skip-tls-verify"):
        code, report = doctor(endpoint, trust)
        assert (code, ids(report)) == (1, ["certificate-ends"])
        assert 4 * 86400 < report["endpoints"][0]["certificate_seconds_left"] < 5 * 86400
    code, report = doctor(endpoint)
    assert (code, ids(report)) == (1, ["no-endpoint"])
    assert "not trusted" in report["problems"][0]["remedy"]


def top(cluster: Cluster, *options: str, **environ: str) -> Terminal:
    """Run ``kvstore top`` in a terminal."""
    return Terminal([*KVSTORE, "top", f"--endpoints={','.join(cluster.urls)}", *options], environ)


@pytest.mark.long
def test_top_survives_member_failure_and_resize(cluster: Cluster) -> None:
    with top(cluster, "--interval=300ms") as terminal:
        terminal.wait("leader")
        cluster.members[0].kill()
        terminal.wait("down")
        terminal.resize(12, 50)
        terminal.wait("node2", begin=len(terminal.text()))
        terminal.type("q", "")
        assert terminal.end() == 0


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_top_restores_terminal(shared_cluster: Cluster, number: signal.Signals) -> None:
    with top(shared_cluster, NO_COLOR="1") as terminal:
        terminal.wait("leader")
        terminal.process.send_signal(number)
        assert terminal.end() == 0


def test_top_prints_one_table_when_it_cannot_redraw(shared_cluster: Cluster) -> None:
    with top(shared_cluster, TERM="dumb") as terminal:
        terminal.wait(" leader ")
        assert terminal.end() == 0
