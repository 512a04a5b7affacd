"""Clients that call the service through the gateways and record each outcome."""

import http.client
import random
import threading
import time
from collections.abc import Iterator, Mapping
from typing import Final, Literal

import msgspec

from tests.chaos.gateways.backend import HOST, SERVICE, await_response
from tests.chaos.members import hold

METHODS: Final = ("GET", "GET", "GET", "HEAD", "DELETE", "PUT", "POST", "POST", "POST")
WITH_BODY: Final = frozenset({"PUT", "POST"})
BODY_BYTES: Final = (0, 10, 3_000, 300_000)
REPLAY_BYTES: Final = 64 * 1024
"""The longest body with which the gateway retries an idempotent request."""
ABANDONED_SHARE: Final = 0.05
"""Requests that the client abandons partway through the body."""
LEAVE_SHARE: Final = 0.05
"""The probability that a client reconnects, possibly to another gateway."""
PAUSE_SECONDS: Final = 0.04
RESPONSE_SECONDS: Final = 25.0
OK: Final = 200

type Outcome = Literal["ok", "abandoned", "rejected", "lost", "cut", "wrong"]


class Call(msgspec.Struct):
    """One request, timed on the monotonic clock.

    Attributes:
        name: A unique request name.
        method: The HTTP method.
        size: The body size.
        gateway: The gateway that was called.
        connected_at: When the connection was opened.
        began: When the request was sent.
        ended: When the response arrived or the call failed.
        outcome: ``ok``; ``abandoned`` by the client mid-body; ``rejected`` with an error status;
            connection ``lost`` before the response or ``cut`` during it; or ``wrong``: the response
            was late, belonged to another request or was silently truncated.
        status: The response status, or 0 if there was no response.
        detail: Additional diagnostics.
    """

    name: str
    method: str
    size: int
    gateway: str
    connected_at: float
    began: float
    ended: float = 0.0
    outcome: Outcome = "lost"
    status: int = 0
    detail: str = ""

    @property
    def is_repeatable(self) -> bool:
        """Whether the gateway may retry the request."""
        return self.method != "POST" and self.size <= REPLAY_BYTES


def call_until(
    over: threading.Event, number: int, ports: Mapping[str, int], seed: int
) -> list[Call]:
    """Run one client that makes one call at a time.

    Args:
        over: Set to stop the client.
        number: A unique client number.
        ports: The gateway ports by name.
        seed: The random seed.
    """
    rng = random.Random(f"{seed} {number}")
    calls: list[Call] = []
    while not over.is_set():
        gateway = rng.choice(list(ports))
        connection = http.client.HTTPConnection(HOST, ports[gateway], RESPONSE_SECONDS)
        connected_at = time.monotonic()
        is_healthy = True
        while is_healthy and not over.is_set():
            method = rng.choice(METHODS)
            size = rng.choice(BODY_BYTES) if method in WITH_BODY else 0
            now = time.monotonic()
            call = Call(f"{number}-{len(calls)}", method, size, gateway, connected_at, now)
            calls.append(call)
            try:
                _send(connection, call, rng)
            except TimeoutError:
                call.outcome, call.detail = "wrong", "timed out waiting for a response"
            except (OSError, http.client.HTTPException) as error:
                call.detail = f"{type(error).__name__}: {error}"
            call.ended = time.monotonic()
            is_healthy = call.outcome in ("ok", "rejected") and rng.random() > LEAVE_SHARE
            hold(rng, 0, PAUSE_SECONDS)
        connection.close()
    return calls


def _send(connection: http.client.HTTPConnection, call: Call, rng: random.Random) -> None:
    path = f"/{SERVICE}/{call.name}"
    body = (call.name * (call.size // len(call.name) + 1)).encode()[: call.size]
    if body and rng.random() < ABANDONED_SHARE:
        connection.putrequest(call.method, path)
        connection.putheader("Content-Length", str(len(body)))
        connection.endheaders(body[: len(body) // 2])
        hold(rng, 0, PAUSE_SECONDS)
        call.outcome = "abandoned"
        return
    # Without a length, http.client uses chunked encoding.
    in_chunks = bool(body) and rng.choice((True, False))
    sent = _chunks(body, rng) if in_chunks else body or None
    connection.request(call.method, path, sent, encode_chunked=in_chunks)
    response = connection.getresponse()
    call.status, call.outcome = response.status, "cut"
    received = response.read()
    if response.status != OK:
        call.outcome, call.detail = "rejected", received.decode(errors="replace").strip()
        return
    expected = b"" if call.method == "HEAD" else await_response(call.method, call.name, body)
    is_correct = response.headers["X-Name"] == call.name and received == expected
    call.outcome = "ok" if is_correct else "wrong"
    if not is_correct:
        call.detail = f"{len(received)} bytes of {len(expected)}: {received[:80]!r}"


def _chunks(body: bytes, rng: random.Random) -> Iterator[bytes]:
    size = len(body) // 3 + 1
    for at in range(0, len(body), size):
        hold(rng, 0, 0.01)
        yield body[at : at + size]
