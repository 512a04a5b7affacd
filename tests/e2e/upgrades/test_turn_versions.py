"""``--max-down`` while members and ``run`` of the previous release run beside the current ones."""

import sys
from contextlib import ExitStack
from itertools import permutations
from pathlib import Path

import pytest

from kvstore import connect
from kvstore import types as t
from kvstore.types import calls
from tests.e2e.cluster import Cluster, free_ports
from tests.e2e.conftest import ClusterMaker
from tests.e2e.processes import Member, Program, wait_for
from tests.e2e.versions import PREVIOUS_RELEASE, source_of

pytestmark = [pytest.mark.e2e, pytest.mark.long]

WAIT_SECONDS = 90.0
PROGRAM = """trap 'echo down >>"$0"; exit' TERM; sleep 0.5; echo "$MODE" >>"$0"
while :; do sleep 0.1; done"""
"""Appends a line to a shared file when it stops, and its value when it has started."""


@pytest.fixture
def former(tmp_path: Path) -> list[str]:
    """The words that make a command run the previous release."""
    source = source_of(PREVIOUS_RELEASE, tmp_path / "former")
    return ["env", "PYTHONSAFEPATH=1", f"PYTHONPATH={source}"]


@pytest.fixture
def mixed(new_cluster: ClusterMaker, former: list[str]) -> Cluster:
    """A cluster whose first member runs the previous release."""
    cluster = new_cluster(trace=lambda name: former if name.endswith("1") else [])
    old, *current = cluster.members
    assert old.source not in [each.source for each in current]
    return cluster


def report(member: Member, name: str, turn: str = "") -> str:
    reporter = t.Reporter([b"shop/", f"hosts/{name}/".encode()], name, "s")
    request = t.ConfigReportRequest(reporter, 1, ttl=300, reload="restart", turn=turn)
    request.program, request.service = "npm", "shop"
    with member.client() as client:
        client.call(calls.RANGE, t.RangeRequest(b"catch up"))
        return client.call(calls.CONFIG_REPORT, request).turn


def test_members_of_both_releases_count_the_same_turns(mixed: Cluster) -> None:
    for first, second in permutations(mixed.members, 2):
        for name in "ab":
            report(first, name)
        assert [report(first, "a", "wanted") for _ in range(2)] == ["waiting", "down"]
        assert [report(second, "b", "wanted") for _ in range(2)] == ["waiting", "waiting"]
        for name in "ab":
            report(first, name)


def test_runs_of_both_releases_restart_one_at_a_time(
    mixed: Cluster, former: list[str], tmp_path: Path
) -> None:
    (events := tmp_path / "events").touch()
    with ExitStack() as stack, connect(mixed.urls) as db:
        db.put("shop/mode", "old")
        for number, port in enumerate(free_ports(4)):
            options = f"--prefix=shop/ --prefix=hosts/{number}/ --optional=hosts/{number}/ "
            options += f"--instance=i{number} --service=shop --address=127.0.0.1:{port} "
            options += "--ready=true --min-uptime=1s --min-drain=0s"
            command = [*(former if number % 2 else []), sys.executable, "-m", "kvstore"]
            command += [f"--endpoints={mixed.urls[number % 3]}", "run", *options.split()]
            command += ["--", "sh", "-c", PROGRAM, str(events)]
            program = Program(f"run-{number}", command, tmp_path / f"run-{number}.log")
            program.start()
            stack.callback(program.discard)
            stack.callback(program.stop)
        wait_for("four instances", lambda: len(db.instances("shop")) == 4, WAIT_SECONDS)
        db.put("shop/mode", "new")
        wait_for("the new value", lambda: events.read_text().count("new") == 4, WAIT_SECONDS)
        assert events.read_text().split() == ["old"] * 4 + ["down", "new"] * 4
