"""A ``kvstore agent`` process, and a minimal client for Consul's HTTP API."""

import asyncio
import http.client
import json
import sys
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from kvstore.agent.cluster import Cluster
from kvstore.agent.instances import Node
from kvstore.agent.server import AgentSettings, running_agent
from kvstore.client import Client, prefix_end
from kvstore.types import PermissionType
from tests.e2e.cluster import free_ports
from tests.e2e.processes import Program

SECONDS = 60.0


class Reply(NamedTuple):
    """An HTTP response."""

    status: int
    headers: http.client.HTTPMessage
    body: bytes

    @property
    def consul_index(self) -> int:
        """The ``X-Consul-Index``."""
        return int(self.headers["X-Consul-Index"])

    def json(self) -> Any:
        """Decode the body of a successful response."""
        assert self.status == 200, (self.status, self.body)
        return json.loads(self.body)


class ConsulApi:
    """A client of an agent on loopback, with one connection per request."""

    def __init__(self, port: int, token: str = "") -> None:
        self.port = port
        self._headers = {"X-Consul-Token": token} if token else {}

    def start(
        self, method: str, path: str, body: object = b"", headers: Mapping[str, str] | None = None
    ) -> http.client.HTTPConnection:
        """Send a request without waiting for its response. A body that is not bytes is JSON."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=SECONDS)
        data = body if isinstance(body, bytes) else json.dumps(body).encode()
        connection.request(
            method, f"/v1/{path}", data or None, {**self._headers, **(headers or {})}
        )
        return connection

    def get(self, path: str, headers: Mapping[str, str] | None = None) -> Reply:
        """Send a GET request."""
        return finish(self.start("GET", path, headers=headers))

    def put(self, path: str, body: object = b"", headers: Mapping[str, str] | None = None) -> Reply:
        """Send a PUT request."""
        return finish(self.start("PUT", path, body, headers))

    def register(self, **service: object) -> None:
        """Register a service."""
        reply = self.put("agent/service/register", service)
        assert reply.status == 200, reply.body


def finish(connection: http.client.HTTPConnection) -> Reply:
    """Wait for the response to a request, and close its connection."""
    with closing(connection):
        response = connection.getresponse()
        return Reply(response.status, response.headers, response.read())


class Agent(Program):
    """An agent whose data directory and port persist across restarts."""

    def __init__(
        self, directory: Path, urls: Sequence[str], node: str = "host1", options: Sequence[str] = ()
    ) -> None:
        (self.port,) = free_ports(1)
        self.data_dir = directory / node
        self.api = ConsulApi(self.port)
        arguments = [
            *(sys.executable, "-m", "kvstore", "agent", f"--endpoints={','.join(urls)}"),
            *(f"--listen=127.0.0.1:{self.port}", f"--data-dir={self.data_dir}", f"--node={node}"),
            *options,
        ]
        super().__init__(f"agent {node}", arguments, directory / f"{node}.log")

    def start(self) -> None:
        """Start the agent, and wait until it listens."""
        super().start()
        self.wait_output("is listening on", SECONDS)


@contextmanager
def agent_thread(
    directory: Path, urls: Sequence[str], node: str = "host1", token_file: Path | None = None
) -> Iterator[ConsulApi]:
    """Run an agent in this process, where a test can lower its limits."""
    settings = AgentSettings(
        host="127.0.0.1",
        port=0,
        node=Node(node, "127.0.0.1"),
        datacenter="dc1",
        data_dir=directory / node,
        allowed_hosts=["consul.internal"],
        default_token_file=token_file,
    )
    port: Future[int] = Future()
    stop: Future[None] = Future()

    async def run() -> None:
        try:
            async with running_agent(settings, Cluster(urls, None, SECONDS)) as number:
                port.set_result(number)
                await asyncio.wrap_future(stop)
        except Exception as error:
            if port.done():
                raise
            port.set_exception(error)

    with ThreadPoolExecutor(1) as pool:
        done = pool.submit(asyncio.run, run())
        try:
            yield ConsulApi(port.result(SECONDS))
        finally:
            stop.set_result(None)
            done.result(SECONDS)


def token_for(root: Client, name: str, *, write: str = "", read: str = "") -> str:
    root.role_add(name)
    for kind, prefix in ((PermissionType.READWRITE, write), (PermissionType.READ, read)):
        if prefix:
            root.role_grant_permission(name, kind, prefix, prefix_end(prefix.encode()))
    return root.token_create(name, [name]).token
