"""Fixtures that run the command line against a fake client or an in-memory server."""

import contextlib
import logging
import socket
from collections.abc import Iterator
from typing import Any, ClassVar
from unittest.mock import AsyncMock, patch

import msgspec
import pytest

from kvstore.cli.common import global_options
from kvstore.cli.main import main
from kvstore.client import Client
from kvstore.client.base import ClientMethods
from kvstore.client.transport import json_codec
from kvstore.client.transport.sync import Endpoint
from kvstore.errors import Code, KvError
from kvstore.member.config.sources import CLIENT_VARIABLES
from kvstore.types import AuthStatusResponse, MemberListResponse, StatusResponse, calls


class FakeTransport:
    def __init__(self, endpoints, call=None):
        self._call = call
        self.endpoints = [Endpoint(url) for url in endpoints]
        self.timeout_seconds = 5.0
        self.login = self.tls = self.tracker = None

    async def invoke(self, row, request, **_):
        """Act as an empty store that lacks the engine. Only writes get canned responses."""
        if row is calls.CHANGE:
            raise KvError(Code.UNIMPLEMENTED, "unknown method")
        if row in (calls.PUT, calls.DELETE_RANGE):
            return self._call(row, request)
        return row.response()

    def follow(self, tracker):
        self.tracker = tracker

    def refresh(self):
        pass


class FakeClient:
    """Returns canned responses, and records its calls."""

    responses: ClassVar[dict[str, Any]]
    calls: ClassVar[list[Any]]

    def __init__(self, endpoints, timeout, **login):
        self.transport = FakeTransport(endpoints, self.call)
        self.calls.append(("connect", tuple(endpoints), timeout, *login.values()))

    def call(self, row, request, endpoint=None):
        """Dispatch a call, in its JSON form, to the method that is named after its row."""
        return getattr(self, row.method)(msgspec.json.decode(json_codec.encode(request)))

    def clone(self, endpoints=()):
        return type(self)(endpoints or [found.url for found in self.transport.endpoints], 0)

    def __enter__(self):
        return self

    def __exit__(self, *error):
        pass

    def __getattr__(self, name):
        def call(*args, **kwargs):
            self.calls.append((name, args, kwargs))
            response = self.responses[name]
            if isinstance(response, list):
                response = response.pop(0)
            if isinstance(response, Exception):
                raise response
            return response

        return call


@pytest.fixture
def fake(monkeypatch):
    class Fake(FakeClient):
        responses: ClassVar[dict[str, Any]] = {
            "status": StatusResponse(),
            "member_list": MemberListResponse(),
            "auth_status": AuthStatusResponse(enabled=True),
        }
        calls: ClassVar[list[Any]] = []

    monkeypatch.setattr(global_options, "Client", Fake)
    # Canned responses have no state from which to compute warnings.
    monkeypatch.setattr("kvstore.changes.consequences._warnings", AsyncMock(return_value=[]))
    monkeypatch.setattr("kvstore.changes.consequences.keys._GATEWAY_DOCUMENTS", ())
    for name in CLIENT_VARIABLES:
        monkeypatch.delenv(name, raising=False)
    return Fake


@pytest.fixture
def root():
    """Yield the root logger, and restore it afterward."""
    logger = logging.getLogger()
    before = logger.handlers[:], logger.level
    yield logger
    logger.handlers[:], level = before
    logger.setLevel(level)


@contextlib.contextmanager
def forbidding(endpoint: str) -> Iterator[None]:
    """Block connections to a ``HOST:PORT``, and fail the test if the block attempts one."""
    connect, attempts = socket.socket.connect, []
    message = f"the command would connect to {endpoint}; use the fixture db or fake"

    def checked_connect(self: socket.socket, address: Any) -> None:
        if isinstance(address, tuple) and f"{address[0]}:{address[1]}" == endpoint:
            attempts.append(address)
            self.close()
            pytest.fail(message)
        connect(self, address)

    with patch.object(socket.socket, "connect", checked_connect):
        yield
    assert not attempts, message  # The failure may have ended only another thread.


@pytest.fixture
def run(capfdbinary, root):
    del root  # Server commands reconfigure it.

    def run(*arguments):
        # A developer's own cluster may listen there.
        with forbidding(global_options.DEFAULT_ENDPOINT):
            code = main(list(arguments))
        captured = capfdbinary.readouterr()
        return code, captured.out, captured.err.decode()

    return run


def ask_in_memory(store, monkeypatch):
    """Point commands at a store's server, with the store's credentials."""

    class InMemory(Client):
        def __init__(self, *_, **__):
            ClientMethods.__init__(self, store.transport)

        def __exit__(self, *error):
            pass

    monkeypatch.setattr(global_options, "Client", InMemory)
    for name in CLIENT_VARIABLES:
        monkeypatch.delenv(name, raising=False)


@pytest.fixture
def db(kvstore_server, monkeypatch):
    """Yield a store on an in-memory server that the commands also use."""
    with kvstore_server.connect() as store:
        ask_in_memory(store, monkeypatch)
        yield store
