"""The configurations of ``docs/operations/load-balancer.md``, in front of a secure cluster."""

import re
import shutil
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from http.client import HTTPException, HTTPResponse, HTTPSConnection
from pathlib import Path
from typing import Final

import pytest

from bench.proxies import NGINX
from kvstore.cli.serve.processes import port_is_free
from tests.e2e.cluster import HOST, free_ports
from tests.e2e.init_site import NAMES, Site
from tests.e2e.processes import READY_SECONDS, Program, wait_for

pytestmark = pytest.mark.skipif(
    not all(map(shutil.which, ("nginx", "haproxy"))), reason="needs nginx and haproxy"
)

GUIDE: Final = (Path(__file__).parents[3] / "docs/operations/load-balancer.md").read_text()
PUBLIC_NAME: Final = "kvstore.example.com"
LONG_POLL_SECONDS: Final = 65
"""Longer than nginx's default timeout, and than HAProxy's for clients."""


class Balancer:
    """A running load balancer, and its client."""

    def __init__(self, name: str, site: Site, stack: ExitStack) -> None:
        (self._port,) = free_ports(1)
        self._context = site.context
        self._token = site.run("token", "create", name, "--write=/", "--read=/").strip()
        directory = site.directory.parent / name
        directory.mkdir()
        shutil.copy(site.directory / "ca.pem", directory)
        # Any certificate for the public name will do.

        shutil.copy(site.directory / "n1" / "server.pem", directory / "site.pem")

        (config,) = re.findall(rf"(?s)```{name}\n(.*?)```", GUIDE)
        config = config.replace("/etc/kvstore-proxy", str(directory))
        config = re.sub(r" :?443 ", f" {HOST}:{self._port} ", config)
        for number, member in enumerate(NAMES, 1):
            config = config.replace(f"10.0.0.{number}:2379", f"{HOST}:{site.ports[member]}")
        file = directory / "config"
        if name == "nginx":
            file.write_text(NGINX.format(directory=directory, servers=config))
            command = ["nginx", "-g", "master_process off;", "-e", "stderr", "-c", str(file)]
        else:
            file.write_text(config)
            command = ["haproxy", "-db", "-f", str(file)]
        program = Program(name, command, directory / "log")
        stack.callback(program.discard)
        program.start()
        wait_for(f"{name} listens", lambda: not port_is_free(HOST, self._port), READY_SECONDS)

    @contextmanager
    def open(self, method: str, target: str, body: bytes = b"") -> Iterator[HTTPResponse]:
        connection = HTTPSConnection(PUBLIC_NAME, context=self._context)
        plain = socket.create_connection((HOST, self._port), 2 * LONG_POLL_SECONDS)
        connection.sock = self._context.wrap_socket(plain, server_hostname=PUBLIC_NAME)
        with closing(connection):
            connection.request(method, target, body, {"Authorization": f"Bearer {self._token}"})
            yield connection.getresponse()

    def call(self, method: str, target: str, body: bytes = b"") -> tuple[int, bytes]:
        with self.open(method, target, body) as response:
            return response.status, response.read()

    def serves_all_requests(self) -> bool:
        return all(self.call("GET", "/v1/kv/%2Fquiet") == (200, b"1") for _ in range(6))


@pytest.mark.release
def test_requests_polls_and_streams_work_while_members_fail(tmp_path: Path) -> None:
    with ExitStack() as stack:
        site = Site(tmp_path / "prod", stack, f"--tls-san={PUBLIC_NAME}")
        site.start(*NAMES)
        nginx, haproxy = balancers = [Balancer(name, site, stack) for name in ("nginx", "haproxy")]
        site.run("put", "/quiet", "1")

        for number, balancer in enumerate(balancers):
            large = bytes(1_400_000)
            assert balancer.call("PUT", f"/v1/kv/%2Fa%2F%2F{number}", large)[0] == 201
            assert site.run("get", f"/a//{number}", "--keys-only").split() == [f"/a//{number}"]
            assert balancer.call("GET", f"/v1/kv/%2Fa%2F%2F{number}") == (200, large)
            with balancer.open("GET", "/v1/kv/%2Fchanging?watch") as stream:
                site.run("put", "/changing", str(number))
                assert b"event: put\n" in iter(stream.readline, b"")

        with nginx.open("GET", "/v1/kv/%2Fquiet") as response:
            revision = response.headers["X-Kvstore-Revision"]
        poll = f"/v1/kv/%2Fquiet?wait={LONG_POLL_SECONDS}s&revision={revision}"
        with ThreadPoolExecutor(6) as pool:
            polls = pool.map(partial(Balancer.call, method="GET", target=poll), balancers * 3)
            assert list(polls) == [(304, b"")] * 6
        assert [balancer.serves_all_requests() for balancer in balancers] == [True, True]

        site.members["n1"].kill()
        wait_for("a leader", haproxy.serves_all_requests, READY_SECONDS)
        assert [balancer.serves_all_requests() for balancer in balancers] == [True, True]

        # HAProxy ends the streams of members that hang.
        with haproxy.open("GET", "/v1/kv/%2Fquiet?watch") as stream:
            assert stream.status == 200
            for name in ("n2", "n3"):
                site.members[name].pause()
                stack.callback(site.members[name].resume)
            with suppress(HTTPException, ConnectionError):
                stream.read()
            # If the other member is not marked down yet, this request ends when it is.
            with suppress(HTTPException, ConnectionError):
                haproxy.call("GET", "/v1/kv/%2Fquiet")
            assert haproxy.call("GET", "/v1/kv/%2Fquiet")[0] == 503
