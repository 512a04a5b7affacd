"""The benchmark's instances make the same calls as a real ``kvstore run``."""

import contextlib
import json
import subprocess
import sys
import threading
import urllib.request
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from bench.http_api import HttpApi
from tests.e2e.cluster import Cluster
from tests.e2e.processes import wait_for

REPORT, VIEW = "/v3/config/report", "/v3/config/view"
TTL = "--ttl=60"
"""With this TTL, a slow machine causes no separate keep-alive."""


class Recorder(ThreadingHTTPServer):
    """A proxy that records one client's calls. It also passes that client's health checks."""

    def __init__(self, member_url: str) -> None:
        super().__init__(("127.0.0.1", 0), Relay)
        self.member_url = member_url
        self.address = f"127.0.0.1:{self.server_port}"
        # With one endpoint, a client would not follow the members.
        self.urls = [f"http://{host}:{self.server_port}" for host in ("127.0.0.1", "localhost")]
        self.calls: list[tuple[str, dict[str, Any]]] = []

    def has_applied(self, count: int) -> bool:
        reports = [body for path, body in self.calls if path == REPORT and "service" in body]
        return len({body.get("revision") for body in reports} - {None}) >= count

    def has_renewed_health(self) -> bool:
        return any("health" in body.get("renewal", ()) for _, body in self.calls)

    def paths(self, start: int) -> list[str]:
        return [path for path, _ in self.calls[start:]]

    def fields(self) -> set[tuple[str, str]]:
        return {(path, field) for path, body in self.calls for field in body}


class Relay(BaseHTTPRequestHandler):
    server: Recorder

    def do_GET(self) -> None:
        if self.path != "/":
            self.server.calls.append((self.path, {}))
        self._respond(b"")

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.server.calls.append((self.path, json.loads(body)))
        url = self.server.member_url + self.path
        with contextlib.suppress(OSError), urllib.request.urlopen(url, body) as response:
            self._respond(response.read())

    def _respond(self, body: bytes) -> None:
        self.send_response_only(200)
        self.end_headers()
        self.wfile.write(body)


@contextlib.contextmanager
def recording(member_url: str) -> Iterator[Recorder]:
    with Recorder(member_url) as recorder:
        threading.Thread(target=recorder.serve_forever).start()
        try:
            yield recorder
        finally:
            recorder.shutdown()


@contextlib.contextmanager
def started(*arguments: str) -> Iterator[None]:
    command, root = [sys.executable, "-m", *arguments], Path(__file__).parents[2]
    with subprocess.Popen(command, stdin=subprocess.PIPE, cwd=root) as process:
        try:
            yield
        finally:
            process.terminate()


@pytest.mark.long
def test_instances_make_the_calls_of_a_real_process(tmp_path: Path) -> None:
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(contextlib.closing(Cluster(tmp_path, size=1)))
        cluster.start()
        (url,) = cluster.urls
        HttpApi(url).call("PATCH", "/v1/config?prefix=config/base/", version=0)
        HttpApi(url).call("PATCH", "/v1/config?prefix=config/web/", name="web")
        real, generated = both = [stack.enter_context(recording(url)) for _ in range(2)]
        command = [
            *("kvstore.cli", f"--endpoints={','.join(real.urls)}", "run", "--instance=real", TTL),
            *("--prefix=config/base/", "--prefix=config/web/", f"--file={tmp_path}/config.json"),
            *("--service=web", f"--address={real.address}", "--health=/", "--", "sleep", "600"),
        ]
        stack.enter_context(started(*command))
        stack.enter_context(started("bench.run_instances", TTL, *generated.urls))
        wait_for("both are idle", lambda: all(each.has_renewed_health() for each in both), 90)

        starts = {each: len(each.calls) for each in both}
        wait_for(
            "three heartbeats",
            lambda: all(each.paths(starts[each]).count(REPORT) >= 3 for each in both),
            60,
        )
        for each in both:
            assert set(each.paths(starts[each])) <= {REPORT, VIEW}

        HttpApi(url).call("PATCH", "/v1/config?prefix=config/base/", version=1)
        wait_for("both have restarted", lambda: all(each.has_applied(2) for each in both), 60)
        assert generated.fields() == real.fields()
