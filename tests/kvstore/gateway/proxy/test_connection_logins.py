"""A connection on which a client logs in with NTLM or Negotiate never serves another client."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import ExitStack, asynccontextmanager

import pytest

from kvstore.shared.http import client
from tests.kvstore.gateway.support import FakeInstance, Gateway, Reader, Writer, gateway

Send = Callable[..., Awaitable[int]]


@asynccontextmanager
async def site() -> AsyncIterator[tuple[Gateway, Send]]:
    """Provide a function that sends a user's request, and returns the instance's connection."""
    accepted: dict[Writer, int] = {}
    users: dict[str, tuple[Reader, Writer]] = {}

    async def respond(head: bytes, _: Reader, writer: Writer) -> None:
        number = accepted.setdefault(writer, len(accepted))
        writer.write(b"HTTP/1.1 %b X\r\nContent-Length: 1\r\n\r\n%d" % (head[5:8], number))

    async def send(user: str, status: int, scheme: str = "") -> int:
        if user not in users:
            users[user] = await front.open()
            stack.callback(users[user][1].close)
        reader, writer = users[user]
        login = f"Authorization: {scheme} abc\r\n" if scheme else ""
        writer.write(f"GET /{status} HTTP/1.1\r\nHost: web\r\n{login}\r\n".encode())
        await reader.readuntil(b"\r\n\r\n")
        return int(await reader.readexactly(1))

    async with gateway(await FakeInstance(respond).start()) as front:
        with ExitStack() as stack:
            yield front, send


@pytest.mark.parametrize("scheme", ["NTLM", "ntlm", "Negotiate", "nEGOTIATE", "Kerberos"])
@pytest.mark.parametrize("status", [200, 401, 503])
async def test_connection_with_a_login_is_not_shared(scheme: str, status: int) -> None:
    async with site() as (_, send):
        used = await send("ada", status, scheme)
        assert await send("bob", 200) != used
        assert await send("bob", 200, scheme) != used
        # The client may be a proxy, whose next request is another user's.
        assert await send("ada", 200) != used


async def test_interleaved_logins_keep_their_connections_until_they_are_complete() -> None:
    async with site() as (_, send):
        steps = [(user, status) for status in (401, 200, 200) for user in ("ada", "bob")]
        assert [await send(*step, "NTLM") for step in steps] == [0, 1, 0, 1, 2, 3]


@pytest.mark.parametrize("scheme", ["Bearer", "Basic", "Bearer NTLM"])
async def test_other_credentials_share_connections(scheme: str) -> None:
    async with site() as (_, send):
        assert await send("ada", 401, scheme) == await send("bob", 200, scheme)


async def test_unfinished_logins_are_limited_and_expire(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client, "IDLE_CONNECTIONS_MAX", 2)
    async with site() as (front, send):
        assert [await send(user, 401, "NTLM") for user in "abcba"] == [0, 1, 2, 1, 3]
        front.dispatcher.balancer.close_expired(front.dispatcher.now() + 61)
        assert await send("a", 401, "NTLM") == 4
