"""An in-memory member on a loopback port, and the four ways in which users reach it."""

import http.client
import io
import json
import shlex
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from typing import Any
from unittest import mock

import kvstore
from kvstore import types as t
from kvstore.client import Client, Store
from kvstore.errors import KvError, KvstoreError
from kvstore.member.api.json.encode import encode
from kvstore.member.api.limits import ApiLimits
from kvstore.member.node.replication.latency_trace import EntryTimes
from kvstore.member.server.server import ClientServer
from kvstore.member.server.slow_requests import SlowRequests
from kvstore.testing import MemoryServer
from kvstore.types.definitions import Definition, definition_key, encode_definition
from tests.e2e.cluster import free_ports

Run = Callable[..., tuple[int, bytes, str]]


class RejectedError(Exception):
    """An action failed. The message is what its user sees.

    Attributes:
        kind: The error's kind. It is None for a command, and for an error without a response.
    """

    def __init__(self, message: str, kind: str | None = None) -> None:
        super().__init__(message)
        self.kind = kind


class Site:
    """A member and its clients. Each way raises ``RejectedError`` if the action fails.

    Attributes:
        db: The Python client, for preparing and inspecting the store.
        client: The same connection, for policies, roles and other calls.
    """

    def __init__(self, server: MemoryServer, port: int, db: Store, run: Run) -> None:
        self.server = server
        self.url = f"http://127.0.0.1:{port}"
        self.db = db
        self.client = Client.of(db.transport)
        self._port = port
        self._run = run

    def rest(self, method: str, target: str, body: object = b"", **headers: str) -> Any:
        """Send a request, and return its response, decoded if it is JSON.

        A body that is not text or bytes is sent as JSON. ``If_Match`` is the header If-Match.
        """
        if not isinstance(body, str | bytes):
            body = json.dumps(body)
            headers.setdefault("Content_Type", "application/json")
        names = {name.replace("_", "-"): value for name, value in headers.items()}
        with closing(http.client.HTTPConnection("127.0.0.1", self._port, timeout=60)) as connection:
            connection.request(
                method, target, body.encode() if isinstance(body, str) else body, names
            )
            response = connection.getresponse()
            content = response.read()
        assert response.status < 500, content
        if response.status >= 400:
            error = json.loads(content)
            kind = None if target.startswith("/v3/") else error["kind"]
            raise RejectedError(f"{response.status}: {error['message']}", kind)
        return json.loads(content) if "json" in response.getheader("Content-Type", "") else content

    def console(self, method: str, target: str, body: object = b"", **headers: str) -> Any:
        """Send a request as the console's page does."""
        return self.rest(method, target, body, Origin=self.url, X_Kvstore_Console="1", **headers)

    def change(self, request: t.ChangeRequest) -> Any:
        """Make a change as the console's page does."""
        return self.console("POST", "/ui/change", json.loads(encode(request)))

    def cli(self, line: str, stdin: bytes = b"") -> str:
        """Run a command, and return its standard output followed by its standard error."""
        with mock.patch("sys.stdin", io.TextIOWrapper(io.BytesIO(stdin))):
            code, output, errors = self._run(f"--endpoints={self.url}", *shlex.split(line))
        if code:
            raise RejectedError(errors)
        return output.decode() + errors

    def python(self, action: Callable[[Store], object]) -> Any:
        """Call a function with the Python client, and return its result."""
        try:
            return action(self.db)
        except KvError as error:
            raise RejectedError(str(error), error.kind) from error
        except (KvstoreError, ValueError) as error:
            raise RejectedError(str(error)) from error

    def define(self, name: str, *layers: str, formats: str = "json") -> None:
        """Store a service's definition, so that writes are checked for it."""
        definition = Definition(layers, formats=tuple(formats.split()))
        self.client.put(definition_key(name), encode_definition(definition))

    def contents(self, prefix: str = "") -> dict[str, str]:
        """Return the values of the keys under a prefix, except reserved ones."""
        items = self.db.items(prefix)
        return {item.key: item.text for item in items if not item.key.startswith("__kvstore/")}


async def _listen(server: MemoryServer, port: int) -> ClientServer:
    listener = ClientServer(
        server.service,
        ApiLimits(),
        bytes,
        server.node.round_robin.new_budget,
        slow_requests=SlowRequests(3600.0, EntryTimes(time.monotonic)),
    )
    await listener.start([f"http://127.0.0.1:{port}"])
    return listener


@contextmanager
def open_site(run: Run) -> Iterator[Site]:
    """Start an empty member. ``run`` runs a command in this process."""
    (port,) = free_ports(1)
    with MemoryServer() as server:
        listener = server.run(_listen(server, port))
        try:
            with kvstore.connect(f"http://127.0.0.1:{port}", timeout=60) as db:
                yield Site(server, port, db, run)
        finally:
            server.run(listener.stop(0))
