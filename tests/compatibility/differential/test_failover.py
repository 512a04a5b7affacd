"""Bursts of a caller's requests fail over at least as well as with the previous release's client.

The members are 30 ms away, and the client starts on the broken one. ``pytest -s`` prints the
completed calls and the seconds of each burst.
"""

import contextlib
import json
import socket
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest

from tests.e2e.client import bursts
from tests.e2e.cluster import HOST, Cluster
from tests.e2e.processes import Member, environment
from tests.e2e.versions import PREVIOUS_RELEASE, ROOT, source_of

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(900)]

ROUND_TRIP_SECONDS = 0.03


@contextlib.contextmanager
def broken(member: Member, state: str) -> Iterator[None]:
    with contextlib.ExitStack() as stack:
        if state == "frozen":
            member.pause()
            stack.callback(member.resume)
        elif state != "running":
            member.stop()
        if state == "gone":
            # The kernel drops connection attempts once a listener's queue is full.
            address = HOST, urlsplit(member.client_url).port or 0
            stack.enter_context(socket.create_server(address, backlog=0))
            stack.enter_context(socket.create_connection(address))
        yield


def send_bursts(source: Path, urls: list[str]) -> Any:
    command = [sys.executable, "-P", bursts.__file__, str(ROUND_TRIP_SECONDS), *urls]
    variables = {"PYTHONPATH": str(source), "KVSTORE_ENDPOINT_ORDER": "listed"}
    return json.loads(subprocess.check_output(command, env=environment() | variables))


@pytest.mark.parametrize("state", ["running", "stopped", "frozen", "gone"])
def test_burst_completes_as_many_calls_as_before(tmp_path: Path, state: str) -> None:
    sources = source_of(PREVIOUS_RELEASE, tmp_path / "source"), ROOT
    with contextlib.closing(Cluster(tmp_path / "nodes")) as cluster:
        cluster.start()
        first, second = cluster.followers()
        urls = [each.client_url for each in (first, second, cluster.leader())]
        with broken(first, state), ThreadPoolExecutor() as pool:
            old, new = pool.map(send_bursts, sources, (urls, urls))
    for name in old:
        sys.stdout.write(f"\n{state}, {name}: before {old[name]}, now {new[name]}")
    for name, results in new.items():
        # A write that a frozen member has received has an unknown outcome, and is not sent again.
        # It also keeps its connection until the timeout, so only the next burst can fail over.
        has_unknown_outcomes = state == "frozen" and name.endswith("put")
        completed, _ = results[-1 if has_unknown_outcomes else 0]
        assert completed == bursts.CALLS, f"{name}: {results}, and before {old[name]}"
