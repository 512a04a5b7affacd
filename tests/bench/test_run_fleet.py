"""The benchmark's instances behave like a real ``kvstore run``."""

import contextlib
import itertools
import select
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

from bench import fleet_client
from bench.http_api import HttpApi
from tests.bench.recorder import Call, recording
from tests.e2e.cluster import Cluster
from tests.e2e.processes import wait_for

REPORT, VIEW = "/v3/config/report", "/v3/config/view"
AFTER_DELAYS = {"/v3/lease/keepalive", "/v3/cluster/member/list"}
"""A slow machine can cause these calls at any time."""
TTL_SECONDS = 12
OWN_VALUES = {"program", "service", "pending_service", "revision", "renewal", "reporter"}


class Client:
    """The calls of one client to two endpoints."""

    def __init__(self, stack: contextlib.ExitStack, member_url: str) -> None:
        self.calls: list[Call] = []
        self.endpoints = [stack.enter_context(recording(member_url, self.calls)) for _ in range(2)]
        self.urls = ",".join(f"http://{each.address}" for each in self.endpoints)
        self._phase_start = 0

    def begin_phase(self) -> None:
        self._phase_start = len(self.calls)

    def in_phase(self, path: str | None = None) -> list[Call]:
        calls = [each for each in self.calls[self._phase_start :] if each.path not in AFTER_DELAYS]
        return [each for each in calls if path in (None, each.path)]

    def last(self, path: str) -> Call:
        return next(each for each in reversed(self.calls) if each.path == path)

    def has_applied(self, count: int) -> bool:
        reports = [each.body for each in self.calls if each.path == REPORT]
        turns = [turn for turn, _ in itertools.groupby(each.get("turn") for each in reports)]
        return list(itertools.pairwise(turns)).count(("down", None)) >= count

    def is_idle(self) -> bool:
        has_health = any("health" in each.body.get("renewal", ()) for each in self.in_phase(REPORT))
        return has_health and sum(len(each.connections) for each in self.endpoints) == 2

    def fields(self) -> set[str]:
        return {name for each in self.in_phase() for name in _fields(each.path, each.body)}

    def report_values(self) -> set[tuple[str, object]]:
        items = (item for each in self.in_phase(REPORT) for item in each.body.items())
        return {(name, value) for name, value in items if name not in OWN_VALUES}

    def registration_steps(self) -> list[str]:
        """Return the calls up to the last write of the key, without heartbeats and retries."""
        paths = [each.path for each in self.in_phase() if each.path not in (REPORT, VIEW)]
        steps = [path for path, _ in itertools.groupby(paths)]
        return steps[: len(steps) - steps[::-1].index("/v3/kv/put")]


def _fields(name: str, value: Any) -> Iterator[str]:
    yield name
    if isinstance(value, dict):
        for key, each in value.items():
            yield from _fields(f"{name} {key}", each)


def _is_closed(connection: socket.socket) -> bool:
    return connection.fileno() < 0 or bool(select.select([connection], [], [], 0)[0])


@contextlib.contextmanager
def _started(command: Sequence[str]) -> Iterator[None]:
    with subprocess.Popen(command, stdin=subprocess.PIPE, cwd=Path(__file__).parents[2]) as process:
        try:
            yield
        finally:
            process.terminate()


@pytest.mark.long
def test_instances_behave_like_a_real_process(tmp_path: Path) -> None:
    with contextlib.ExitStack() as stack:
        fleet_client.build()
        cluster = stack.enter_context(contextlib.closing(Cluster(tmp_path, size=1)))
        cluster.start()
        (url,) = cluster.urls
        HttpApi(url).call("PATCH", "/v1/config?prefix=config/base/", version=0)
        HttpApi(url).call("PATCH", "/v1/config?prefix=config/web/", name="web")
        real, generated = both = [Client(stack, url) for _ in range(2)]

        def wait_for_both(what: str, condition: Callable[[Client], bool]) -> None:
            wait_for(f"run {what}", lambda: condition(real), 90)
            wait_for(f"the generator {what}", lambda: condition(generated), 90)

        def begin_phase() -> None:
            for each in both:
                each.begin_phase()

        program = stack.enter_context(recording(url, []))
        command = [
            *(sys.executable, "-m", "kvstore.cli", f"--endpoints={real.urls}", "run"),
            *("--prefix=config/base/", "--prefix=config/web/", f"--file={tmp_path}/config.json"),
            *("--instance=real", f"--ttl={TTL_SECONDS}", "--service=web", "--health=/"),
            *(f"--address={program.address}", "--", "sleep", "600"),
        ]
        stack.enter_context(_started(command))
        command = fleet_client.command(fleet_client.CURRENT, TTL_SECONDS)
        stack.enter_context(_started([*command, f"-urls={generated.urls}"]))
        wait_for_both("has started", lambda each: each.has_applied(1))
        assert generated.registration_steps() == real.registration_steps()
        fields = {each: each.fields() for each in both}

        begin_phase()
        HttpApi(url).call("PATCH", "/v1/config?prefix=config/base/", version=1)
        wait_for_both("has restarted", lambda each: each.has_applied(2))
        assert generated.registration_steps() == real.registration_steps()
        assert generated.report_values() == real.report_values()
        assert fields[generated] | generated.fields() == fields[real] | real.fields()

        begin_phase()
        wait_for_both("is idle on two connections", Client.is_idle)
        for each in both:
            assert {call.path for call in each.in_phase()} <= {REPORT, VIEW}

        # A slow member: the heartbeat moves on, and leaves its connection open.
        slow = {each: each.last(REPORT).endpoint for each in both}
        for endpoint in slow.values():
            endpoint.may_respond.clear()
        wait_for_both("has left", lambda each: each.last(REPORT).endpoint is not slow[each])
        for each in both:
            held = [call for call in each.in_phase(REPORT) if call.endpoint is slow[each]]
            assert not _is_closed(held[-1].connection)

        # A dead member: the heartbeat and the long poll use the other one.
        for each in both:
            slow[each].may_respond.set()
            next(other for other in each.endpoints if other is not slow[each]).kill()
        begin_phase()
        HttpApi(url).call("PATCH", "/v1/config?prefix=config/base/", version=2)
        wait_for_both("has asked for its turn", lambda each: "turn" in each.last(REPORT).body)
        for each in both:
            assert each.last(REPORT).endpoint is slow[each]
            assert each.last(VIEW).endpoint is slow[each]
