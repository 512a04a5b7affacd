"""Rollouts that real gateways judge, also together with processes of the previous release."""

import contextlib
import os
import re
import subprocess
import sys
import threading
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from kvstore import connect
from tests.e2e.cluster import free_ports
from tests.e2e.commands import kvstore
from tests.e2e.conftest import ClusterMaker
from tests.e2e.processes import wait_for
from tests.e2e.versions import PREVIOUS_RELEASE, source_of

pytestmark = [pytest.mark.e2e, pytest.mark.long]

SERVER = """
import http.server, os, sys
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(500 if os.environ["MODE"] == "bad" else 200)
        self.end_headers()
    def log_message(self, *_):
        pass
http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
"""
WAIT_SECONDS = 90.0


def wait(what: str, condition: Callable[[], object]) -> None:
    wait_for(what, condition, WAIT_SECONDS, interval=0.2)


def free_address() -> str:
    return f"127.0.0.1:{free_ports(1)[0]}"


class Fleet:
    """Processes of this version or of the previous release."""

    def __init__(self, url: str, directory: Path, stack: contextlib.ExitStack) -> None:
        self.url, self._directory, self._stack = url, directory, stack
        self._former = source_of(PREVIOUS_RELEASE, directory / "former")

    def start(self, *arguments: str, is_old: bool = False) -> subprocess.Popen[str]:
        source = {"PYTHONSAFEPATH": "1", "PYTHONPATH": str(self._former)} if is_old else {}
        process = subprocess.Popen(
            [sys.executable, "-m", "kvstore", "--endpoints", self.url, *arguments],
            env=os.environ | source,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        self._stack.enter_context(process)
        self._stack.callback(process.terminate)
        return process

    def output(self, *arguments: str, is_old: bool = False) -> str:
        return self.start(*arguments, is_old=is_old).communicate(timeout=WAIT_SECONDS)[0]

    def query(self, *arguments: str) -> str:
        """Run a command of this version without starting a process, which suits polling."""
        return kvstore("--endpoints", self.url, *arguments).stdout.decode()

    def serve(self, name: str, *, is_old: bool = False) -> None:
        address = free_address()
        options = (
            f"--prefix shop/ --instance {name} --min-uptime 0s --service shop --address {address}"
        )
        program = (sys.executable, "-c", SERVER, address.partition(":")[2])
        self.start("run", *options.split(), "--", *program, is_old=is_old)
        listing = ("rollout", "status", "shop/")
        wait(
            f"the report of {name}",
            lambda: any(name in e and "applied" in e for e in self.query(*listing).splitlines()),
        )

    def gateway(self, *, is_old: bool = False) -> None:
        """Start a gateway, and keep sending requests through it."""
        address, done = free_address(), threading.Event()
        self.start("gateway", "--listen", address, "--workers", "1", is_old=is_old)

        def send() -> None:
            opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            while not done.wait(0.02):
                try:
                    opener.open(f"http://{address}/shop/", timeout=5).close()
                except OSError as error:
                    getattr(error, "close", bool)()

        (thread := threading.Thread(target=send)).start()
        self._stack.callback(thread.join)
        self._stack.callback(done.set)
        with connect(self.url) as db:
            wait("a gateway", lambda: [*db.items("gateway/members/")])

    def folder(self, mode: str) -> str:
        (folder := self._directory / mode).mkdir(exist_ok=True)
        (folder / "mode").write_text(mode)
        return str(folder)

    def roll_out(self, mode: str, *options: str, is_old: bool = False) -> str:
        return self.output("rollout", self.folder(mode), "--prefix=shop/", *options, is_old=is_old)


@pytest.fixture
def fleet(new_cluster: ClusterMaker, tmp_path: Path) -> Iterator[Fleet]:
    url = new_cluster(size=1, flags=["--bcrypt-cost=4"]).members[0].client_url
    with contextlib.ExitStack() as stack:
        with connect(url) as db:
            db.put("shop/mode", "good")
        yield Fleet(url, tmp_path, stack)


def test_failing_requests_roll_back_unless_health_is_ignored(fleet: Fleet) -> None:
    fleet.gateway()
    fleet.serve("shop-1")
    fleet.serve("shop-2")
    assert " on stable instances" in fleet.roll_out("bad", "--bake", "60s")
    assert "was committed" in fleet.roll_out("bad", "--bake", "2s", "--steps", "1", "--no-health")


def test_program_that_reads_a_rendered_file_is_judged(fleet: Fleet, tmp_path: Path) -> None:
    fleet.gateway()
    server = SERVER.replace('os.environ["MODE"] == "bad"', '"bad" in open(sys.argv[2]).read()')
    for name in ("shop-1", "shop-2"):
        address, file = free_address(), tmp_path / name
        render = f"render --format json --prefix shop/ --service shop/{name}"
        fleet.start(*render.split(), str(file))
        wait_for("the file", file.exists, WAIT_SECONDS)
        register = f"service register --name shop --instance {name} --address {address}"
        program = (sys.executable, "-c", server, address.partition(":")[2], str(file))
        fleet.start(*register.split(), "--when-ready", "--", *program)

    def is_ready() -> bool:
        registered = fleet.query("get", "--prefix", "services/shop/", "--count-only")
        return int(registered) == fleet.query("rollout", "status").count("applied") == 2

    wait("both instances", is_ready)
    assert " on stable instances" in fleet.roll_out("bad", "--bake", "60s")


def test_instances_gateways_and_commands_of_the_previous_release_keep_working(fleet: Fleet) -> None:
    fleet.gateway(is_old=True)
    fleet.serve("shop-1", is_old=True)
    fleet.serve("shop-2")
    output = fleet.roll_out("second", "--bake", "2s", "--steps", "1", "--require-traffic")
    assert re.search(r"in total: shop: \d+ of \d+ requests failed on canaries", output), output
    assert "was committed" in fleet.output("rollout", "list", "shop/", is_old=True)
    assert " on stable instances" in fleet.roll_out("bad", "--bake", "60s", is_old=True)
