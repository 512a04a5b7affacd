"""Real processes restart one at a time, and each verdict stays or says that it is unknown.

All conditions exist together, in one cluster with a gateway and an agent.
``tests/kvstore/member/test_restarts.py`` is the short form, with more rows for members.
"""

import json
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import pytest

from kvstore import connect
from kvstore import types as t
from kvstore.member.node.peer_notes import PULL_SECONDS
from kvstore.types import calls
from tests.e2e.agent import Agent
from tests.e2e.cluster import HOST, free_ports
from tests.e2e.monitoring.site import Site
from tests.e2e.processes import Program
from tests.e2e.prometheus import needs_prometheus
from tests.e2e.versions import Versions, run

pytestmark = [pytest.mark.e2e, pytest.mark.release]

SNAPSHOT_COUNT: Final = 20


class Setting(NamedTuple):
    """The processes, and the port of a backend that rejects connections."""

    site: Site
    agent: Agent
    dead_port: int


def reasons(site: Site) -> dict[str, str]:
    with site.client() as client:
        verdicts = client.call(calls.SERVICE_HEALTH, t.ServiceHealthRequest()).services
    return {each.service: each.reason for each in verdicts}


def read_once(site: Site) -> None:
    assert site.rest("PATCH", "config?prefix=shop/", b'{"port": 1}') == 200
    target = "config?prefix=shop/&format=env"
    assert site.rest("GET", target, member=site.cluster.members[1]) == 200


def lists_the_reader(site: Site) -> bool:
    with site.client() as client:
        readers = client.call(calls.CONFIG_READERS, t.ConfigReadersRequest(b"shop/")).readers
    return any(each.format == "env" for each in readers)


def take_backup(site: Site) -> None:
    assert "saved" in run(site.cluster.members[1], "snapshot", "save", f"{site.directory}/backup")


def knows_the_backup(site: Site) -> bool:
    return "no-backup" not in {each.id for each in site.doctor()}


def crash(site: Site) -> None:
    with site.client() as client:
        client.call(calls.HEALTH_REPORT, t.HealthReportRequest(b"services/mail/a", failure="crash"))


def expire(site: Site) -> None:
    assert site.rest("PUT", "services/billing/a?ttl=2s", b"127.0.0.1:1") == 201


def fail_checks(setting: Setting) -> None:
    value = json.dumps({"address": f"{HOST}:{setting.dead_port}", "health": "/up"}).encode()
    assert setting.site.rest("PUT", "services/sick/a?ttl=1h", value) == 201


def is_not_passing(setting: Setting) -> bool:
    with connect(",".join(setting.site.cluster.urls)) as db:
        return [each.status for each in db.instances("sick")] != ["passing"]


def miss_heartbeats(setting: Setting) -> None:
    setting.agent.api.register(Name="silent", Port=setting.dead_port, Check={"TTL": "1h"})


def agent_omits_it(setting: Setting) -> bool:
    api = setting.agent.api
    listed = api.get("health/service/silent").json()
    return len(listed) == 1 and api.get("health/service/silent?passing").json() == []


class Condition(NamedTuple):
    """A row of the table. ``holds`` is awaited once, and must then be true after each restart."""

    name: str
    cause: Callable[[Setting], object]
    holds: Callable[[Setting], bool]


CONDITIONS: Final = (
    Condition("reader", lambda it: read_once(it.site), lambda it: lists_the_reader(it.site)),
    Condition("backup", lambda it: take_backup(it.site), lambda it: knows_the_backup(it.site)),
    Condition(
        "crashed service",
        lambda it: crash(it.site),
        lambda it: reasons(it.site).get("mail") == "no instances, a failed: crash",
    ),
    Condition(
        "expired service",
        lambda it: expire(it.site),
        lambda it: reasons(it.site).get("billing") == "none serving, 1 expired",
    ),
    Condition(
        "alert",
        lambda _: None,
        lambda it: "KvstoreServiceDown" in it.site.prometheus.firing(),
    ),
    Condition("gateway's check", fail_checks, is_not_passing),
    Condition("agent's check", miss_heartbeats, agent_omits_it),
)


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with closing(Site(tmp_path)) as site:
        yield site


def outrun_the_logs(site: Site) -> None:
    """Write until each member's next start begins at a later snapshot."""
    for _ in range(3 * SNAPSHOT_COUNT):
        assert site.write()


@needs_prometheus
@pytest.mark.parametrize("end", [Program.stop, Program.kill], ids=["stop", "kill"])
def test_verdicts_outlast_the_restart_of_each_process(
    site: Site, end: Callable[[Program], object]
) -> None:
    cluster = site.start(window="30s", flags=[f"--snapshot-count={SNAPSHOT_COUNT}"])
    proxy_port, dead_port = free_ports(2)
    gateway = site.spawn("gateway", f"--listen={HOST}:{proxy_port}", "--workers=1")
    agent = Agent(site.directory, cluster.urls, options=[f"--advertise={HOST}"])
    site.stack.callback(agent.discard)
    agent.start()
    setting = Setting(site, agent, dead_port)
    for condition in CONDITIONS:
        condition.cause(setting)
        site.wait(condition.name, partial(condition.holds, setting))
    outrun_the_logs(site)
    if end is Program.kill:
        # A kill leaves no time to copy, so wait for the next routine pull.
        time.sleep(1.5 * PULL_SECONDS)
    for process in (*cluster.members, gateway, agent):
        end(process)
        if process in cluster.members:
            cluster.start()
        else:
            process.start()
        lost = [each.name for each in CONDITIONS if not each.holds(setting)]
        assert lost == [], f"after the restart of {process.name}"


def test_upgrade_keeps_the_readers_and_backups(site: Site) -> None:
    versions = Versions(site.directory)
    site.cluster = versions.cluster
    site.stack.callback(site.cluster.close)
    site.cluster.start()
    read_once(site)
    take_backup(site)
    for member in site.cluster.members:
        versions.upgrade(member)
        assert lists_the_reader(site)
        assert knows_the_backup(site)
    versions.roll_back(site.cluster.members[0])
    assert lists_the_reader(site)
    assert knows_the_backup(site)
