"""Tests for ``curl -N …?watch`` through nginx configured with only ``proxy_pass``."""

import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from kvstore.client import connect, op
from tests.e2e.cluster import Cluster
from tests.e2e.nginx import NEEDS_NGINX, Proxy
from tests.e2e.processes import wait_for

pytestmark = [pytest.mark.e2e, NEEDS_NGINX]

WAIT_SECONDS: Final = 20.0
EVENT: Final = re.compile(r"^event: (\w+)\ndata: (.*)\n(?:id: (\d+)\n)?\n", re.MULTILINE)


class CurlWatch:
    """A watching ``curl -N`` process and its output."""

    def __init__(self, url: str, output: Path, *options: str) -> None:
        self._output = output
        with output.open("wb") as sink:
            self.process = subprocess.Popen(["curl", "-sSN", *options, url], stdout=sink)
        wait_for("the watch has begun", self._output.read_bytes, WAIT_SECONDS)

    def events(self) -> list[tuple[str, str, str]]:
        """Return the type, key and optional ID of each event."""
        matches = EVENT.findall(self._output.read_text())
        return [(event, json.loads(data)["key"], number) for event, data, number in matches]

    def wait_events(self, count: int) -> list[tuple[str, str, str]]:
        """Wait for ``count`` events."""
        wait_for(f"{count} events", lambda: len(self.events()) >= count, WAIT_SECONDS)
        return self.events()


@pytest.fixture
def proxy(shared_cluster: Cluster, tmp_path: Path) -> Iterator[Proxy]:
    server = Proxy(tmp_path, shared_cluster.urls[0])
    try:
        server.start()
        yield server
    finally:
        server.discard()


def test_watch_through_nginx_is_unbuffered_and_resumes_after_restart(
    proxy: Proxy, shared_cluster: Cluster, tmp_path: Path
) -> None:
    url = f"{proxy.url}/v1/kv/proxied/?prefix&watch"
    with connect(shared_cluster.urls) as db:
        first = CurlWatch(url, tmp_path / "first")
        revisions, seen = [], []
        for count in (1, 2, 3):
            revisions.append(db.put(f"proxied/{count}", "x"))
            # Wait for each event before the next write, to show that nothing is buffered.
            seen = first.wait_events(count)
        assert seen == [("put", f"proxied/{n}", str(revisions[n - 1])) for n in (1, 2, 3)]

        proxy.stop()
        first.process.wait(WAIT_SECONDS)
        both = db.txn(then=[op.put("proxied/4", "x"), op.delete("proxied/1")]).revision
        proxy.start()

        last_id = seen[-1][2]
        second = CurlWatch(url, tmp_path / "second", "-H", f"Last-Event-ID: {last_id}")
        last = db.put("proxied/5", "x")
        assert second.wait_events(3) == [
            ("put", "proxied/4", ""),
            ("delete", "proxied/1", str(both)),
            ("put", "proxied/5", str(last)),
        ]
        proxy.stop()
        second.process.wait(WAIT_SECONDS)


@pytest.mark.long
def test_v3_watch_and_conditional_write_pass_a_compressing_nginx(
    shared_cluster: Cluster, tmp_path: Path
) -> None:
    proxy = Proxy(tmp_path, shared_cluster.urls[0], "gzip on; gzip_types *;")

    def curl(*options: str) -> str:
        command = ["curl", "-sS", "-o", "/dev/null", *options, f"{proxy.url}/v1/kv/gzip"]
        return subprocess.check_output(command, text=True, timeout=WAIT_SECONDS)

    try:
        proxy.start()
        create = '{"create_request":{"key":"Z3ppcA=="}}'
        watch = CurlWatch(f"{proxy.url}/v3/watch", tmp_path / "watch", "-d", create)
        curl("-X", "PUT", "-d", "v" * 100)
        wait_for("the event", lambda: "events" in (tmp_path / "watch").read_text(), WAIT_SECONDS)
        tag = re.findall(r"ETag: (.*)", curl("--compressed", "-D", "-"))[0]
        assert tag.startswith("W/")
        write = ("-X", "PUT", "-d", "new", "-H", f"If-Match: {tag}", "-w", "%{http_code}")
        assert [curl(*write), curl(*write)] == ["200", "412"]
        proxy.stop()
        watch.process.wait(WAIT_SECONDS)
    finally:
        proxy.discard()
