"""Tests for classifying a failed call as rejected or of unknown outcome."""

import asyncio
from collections.abc import Iterator
from random import Random
from typing import Final

import msgspec
import pytest

from kvstore.client.transport.aio import AsyncConnection, AsyncEndpoint, AsyncTransport
from kvstore.errors import ErrorKind
from kvstore.member.api.error_map import HTTP_STATUS
from kvstore.types import (
    CampaignRequest,
    CompactionRequest,
    DeleteRangeRequest,
    LeaseGrantRequest,
    LeaseKeepAliveRequest,
    LeaseRevokeRequest,
    LockRequest,
    ProclaimRequest,
    PutRequest,
    Record,
    ResignRequest,
    TxnRequest,
    UnlockRequest,
)
from tests.chaos.recording import RemoteClient, RemoteClients
from tests.checking.history import Outcome
from tests.kvstore.client.conftest import Script, encode_response

A: Final = "http://a:1"
B: Final = "http://b:1"
WRITES: Final[dict[str, Record]] = {
    "put": PutRequest(b"k", b"v"),
    "delete_range": DeleteRangeRequest(b"k"),
    "txn": TxnRequest([], [], []),
    "compact": CompactionRequest(3),
    "lease_grant": LeaseGrantRequest(5, 7),
    "lease_revoke": LeaseRevokeRequest(7),
    "lease_keep_alive": LeaseKeepAliveRequest(7),
    "lock": LockRequest(b"l", 7),
    "unlock": UnlockRequest(b"l/7"),
    "campaign": CampaignRequest(b"e", 7, b"v"),
    "proclaim": ProclaimRequest(None, b"v"),
    "resign": ResignRequest(None),
}
AFTER_A_PROPOSAL: Final = (
    ErrorKind.LEADER_CHANGED,
    ErrorKind.STOPPED,
    ErrorKind.TIMEOUT,
    ErrorKind.TIMEOUT_LEADER_FAIL,
    ErrorKind.TIMEOUT_CONNECTION_LOST,
    ErrorKind.TIMEOUT_WAIT_APPLIED,
    ErrorKind.CANCELED,
    ErrorKind.DEADLINE_EXCEEDED,
)
"""Errors that can be returned for a command that is in the log and may still commit."""
INSTEAD_OF_A_PROPOSAL: Final = (
    ErrorKind.NO_LEADER,
    ErrorKind.TOO_MANY_REQUESTS,
    ErrorKind.NO_SPACE,
    ErrorKind.LEASE_NOT_FOUND,
    ErrorKind.REQUEST_TOO_LARGE,
    ErrorKind.EMPTY_KEY,
    ErrorKind.COMPACTED,
    ErrorKind.NOT_SUPPORTED_FOR_LEARNER,
    ErrorKind.PERMISSION_DENIED,
    ErrorKind.CORRUPT,
)
"""Errors returned before proposing, or deterministically by an apply that changed nothing."""


@pytest.fixture
def script(monkeypatch: pytest.MonkeyPatch) -> Iterator[Script]:
    fake = Script()

    async def reconnect(
        _: AsyncTransport, endpoint: AsyncEndpoint, seconds: float, handshake_seconds: float = 0.0
    ) -> AsyncConnection:
        near = fake.connect(endpoint, seconds).socket
        reader, writer = await asyncio.open_connection(sock=near)
        return AsyncConnection(reader, writer, endpoint.host)

    monkeypatch.setattr(AsyncTransport, "reconnect", reconnect)
    yield fake
    fake.finish()


@pytest.fixture
def clients(script: Script) -> Iterator[RemoteClients]:
    remote = RemoteClients([A], 1, Random(1))
    yield remote
    remote.close()


@pytest.fixture
def client(clients: RemoteClients) -> RemoteClient:
    return RemoteClient(clients, "reader")


def _error_response(kind: ErrorKind) -> bytes:
    body = {"error": kind.message, "message": kind.message, "code": int(kind.code)}
    return encode_response(msgspec.json.encode(body), HTTP_STATUS[kind.code])


@pytest.mark.parametrize("method", WRITES)
@pytest.mark.parametrize("kind", AFTER_A_PROPOSAL)
def test_error_after_proposal_is_unknown(
    script: Script, clients: RemoteClients, client: RemoteClient, kind: ErrorKind, method: str
) -> None:
    script.on(A, _error_response(kind))
    number = client.number
    done = clients.do(client.call(WRITES[method]))
    assert done.outcome is Outcome.UNKNOWN
    assert done.client == number
    # The old call may still apply, so the client continues under a new number.
    assert client.number != number


@pytest.mark.parametrize("method", WRITES)
@pytest.mark.parametrize("kind", INSTEAD_OF_A_PROPOSAL)
def test_error_without_effect_is_rejected(
    script: Script, clients: RemoteClients, client: RemoteClient, kind: ErrorKind, method: str
) -> None:
    script.on(A, _error_response(kind))
    assert clients.do(client.call(WRITES[method])).outcome is Outcome.REJECTED


@pytest.mark.parametrize("kind", [*AFTER_A_PROPOSAL, *INSTEAD_OF_A_PROPOSAL])
def test_stream_error_is_classified_like_a_unary_error(
    script: Script, clients: RemoteClients, client: RemoteClient, kind: ErrorKind
) -> None:
    error = {"error": {"message": kind.message, "code": int(kind.code)}}
    script.on(A, encode_response(msgspec.json.encode(error) + b"\n"))
    done = clients.do(client.call(WRITES["lease_keep_alive"]))
    expected = Outcome.UNKNOWN if kind in AFTER_A_PROPOSAL else Outcome.REJECTED
    assert done.outcome is expected


@pytest.mark.parametrize("method", WRITES)
def test_timed_out_write_is_unknown(
    script: Script, clients: RemoteClients, client: RemoteClient, method: str
) -> None:
    script.on(A, Script.silence)
    done = clients.do(client.call(WRITES[method], timeout_seconds=0.2))
    assert done.outcome is Outcome.UNKNOWN
    assert done.returned_at == float("inf")


def test_client_switches_from_an_unavailable_member(script: Script) -> None:
    clients = RemoteClients([A, B], 1, Random(1))
    client = RemoteClient(clients, "reader")
    members_called = {clients.do(client.call(WRITES["put"])).member for _ in clients.members}
    assert members_called == {0, 1}
    clients.close()


def test_wait_spans_first_failure_to_next_response(
    script: Script, clients: RemoteClients, client: RemoteClient
) -> None:
    # An application error counts as being served.
    kinds = ErrorKind.TIMEOUT, ErrorKind.LEASE_NOT_FOUND, ErrorKind.LEASE_NOT_FOUND
    script.on(A, *map(_error_response, kinds))
    first, second, third = [clients.do(client.call(WRITES["put"])) for _ in range(3)]
    assert clients.waits["reader"] >= second.returned_at - first.called_at
    assert clients.waits["reader"] < third.returned_at - first.called_at


def test_lock_timeout_counts_as_served(
    script: Script, clients: RemoteClients, client: RemoteClient
) -> None:
    script.on(A, _error_response(ErrorKind.DEADLINE_EXCEEDED))
    clients.do(client.call(WRITES["lock"]))
    assert not clients.waits


def test_finish_raises_client_exception(clients: RemoteClients) -> None:
    clients.prefix = None  # type: ignore[assignment]
    clients.start_workload("bank")
    with pytest.raises(TypeError):
        clients.finish()
