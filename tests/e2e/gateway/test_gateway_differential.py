"""Generated requests reach an instance the same way through nginx and through the gateway.

The exceptions are those in "Differences from nginx" in ``docs/reference/gateway.md``.
"""

import asyncio
import random
import re
from collections import Counter
from pathlib import Path
from typing import Final
from urllib.parse import unquote_to_bytes

import pytest

from kvstore.routes.parsing.route_parser import read_route
from tests.e2e.nginx import NEEDS_NGINX, Proxy
from tests.kvstore.gateway.messages import Fields, Message, RecordingInstance, call_http1
from tests.kvstore.gateway.support import gateway
from tests.support.length import only_search

pytestmark = [pytest.mark.e2e, pytest.mark.both_loops, NEEDS_NGINX]

SETTINGS: Final = """
proxy_http_version 1.1;
proxy_set_header Host $http_host;
proxy_set_header X-Forwarded-For $remote_addr;
proxy_set_header X-Forwarded-Host $http_host;
proxy_set_header X-Forwarded-Proto $scheme;
"""
METHODS: Final = b"GET GET POST POST PUT PATCH DELETE OPTIONS PROPFIND LIST M-SEARCH".split()
VISIBLE: Final = [bytes([code]) for code in (*range(0x21, 0x7F), 0x80, 0xFF)]
PATH_TOKENS: Final = b"/ / / / / / a b Admin . .. ; ;id=1 %2e %2F %5c %20 %25 %41 %c3%a9 \xc3\xb6"
HEADER_NAMES: Final = b"""
    Accept accept-encoding Cookie Cookie User-Agent Referer Origin Range Cache-Control Via X-A x-a
    X_Under X.Dot Keep-Alive Proxy-Authorization Forwarded X-Forwarded-For X-Forwarded-Host
    X-Real-IP X-Request-Id X-Consumer traceparent
""".split()

GATEWAY_CONTROLS: Final = frozenset(
    b"cdn-loop forwarded proxy-authorization traceparent x-consumer x-real-ip x-request-id".split()
)
NGINX_DROPS: Final = re.compile(rb"[_.]")
AMBIGUOUS_PATH: Final = re.compile(
    rb"""
    \# | (/|%2F|\\)\.\.?; | (%2F|\\); | /;.*(/|%2F|\\) | %2F.*\\ | \\.*%2F
    | (/|%2F|\\)\.\.?(%2F|\\) | (%2F|\\)\.\.?(/|$)
    """,
    re.VERBOSE | re.IGNORECASE,
)


def _text(rng: random.Random, tokens: list[bytes], count_max: int) -> bytes:
    """Join random tokens, with an occasional arbitrary character."""
    count = rng.randint(0, count_max)
    return b"".join(rng.choice(tokens if rng.random() < 0.9 else VISIBLE) for _ in range(count))


def _generate(rng: random.Random) -> Message:
    target = b"/" + _text(rng, PATH_TOKENS.split(), 6)
    if rng.random() < 0.5:
        target += b"?" + _text(rng, [*VISIBLE, b"%00", b"%2F", b"/../", "ö".encode()], 10)
    if rng.random() < 0.1:
        # The path may be empty, but then nginx cuts the query at a #.
        target = b"http://shop.test" + re.sub(rb"^/(?=\?[^#]*$)", b"", target)
    headers = [(b"Host", b"shop.test")]
    for name in rng.choices(HEADER_NAMES, k=rng.randint(0, 6)):
        value = _text(rng, [*VISIBLE, b" ", b", ", b"a\tb"], 12).strip()
        headers.append((name, value))
    request = Message(rng.choice(METHODS) + b" " + target, headers)
    framing = rng.choice(["none", "length", "length", "chunked"])
    if framing != "none":
        request.body = rng.randbytes(rng.choice([0, 0, 1, 100, 5000, 100_000]))
    if framing == "length":
        headers.append((b"content-length", b"%d" % len(request.body)))
    elif framing == "chunked" and rng.random() < 0.5:
        request.trailers = [(b"x-sum", b"%d" % sum(request.body))]
    return request


def _path(request: Message) -> bytes:
    return request.start.partition(b" ")[2].partition(b"?")[0]


def _segments(request: Message) -> list[bytes]:
    """Return the decoded path segments."""
    return [unquote_to_bytes(segment) for segment in _path(request).split(b"/")[1:]]


def _resolved(segments: list[bytes]) -> list[bytes] | None:
    """Resolve dot segments and repeated slashes. Return None if the path escapes the root."""
    kept: list[bytes] = []
    for segment in segments:
        if segment == b"..":
            if not kept:
                return None
            kept.pop()
        elif segment not in (b"", b"."):
            kept.append(segment)
    return [*kept, b""] if segments[-1] in (b"", b".", b"..") else kept


def _is_ambiguous(request: Message) -> bool:
    path = re.sub(rb"(?i)%2e|%5c", lambda match: unquote_to_bytes(match[0]), _path(request))
    return bool(AMBIGUOUS_PATH.search(path)) or _resolved(_segments(request)) is None


def _headers(request: Message, *, is_chunked: bool) -> Fields:
    """Return the comparable headers. Only lines with the same name have a meaningful order."""
    ignored = GATEWAY_CONTROLS | {b"connection"}
    if is_chunked:
        ignored |= {b"content-length", b"transfer-encoding"}
    kept = [
        field
        for field in request.headers
        if field[0] not in ignored and not NGINX_DROPS.search(field[0])
    ]
    return sorted(kept, key=lambda field: field[0])


def _compare(sent: Message, expected: Message, actual: Message) -> None:
    assert actual.start.split()[0] == expected.start.split()[0]
    assert _segments(actual) == _resolved(_segments(expected))
    assert actual.start.partition(b"?")[2] == expected.start.partition(b"?")[2]
    is_chunked = bool(sent.body or sent.trailers) and not sent.values(b"content-length")
    assert _headers(actual, is_chunked=is_chunked) == _headers(expected, is_chunked=is_chunked)
    assert actual.body == expected.body == sent.body
    assert actual.trailers == sent.trailers


@pytest.mark.parametrize(("seed", "count"), [(0, 200), *only_search((n, 3000) for n in (1, 2, 3))])
async def test_requests_arrive_as_through_nginx(tmp_path: Path, seed: int, count: int) -> None:
    rng = random.Random(seed)
    outcomes: Counter[str] = Counter()
    instance = await RecordingInstance().start()
    nginx = Proxy(tmp_path, f"http://127.0.0.1:{instance.port}", SETTINGS)
    async with gateway(instance) as front:
        route = read_route("all", b"path: /*\nservice: web")
        front.proxy.table = front.proxy.table.with_routes({"all": route})

        async def forward(port: int, request: Message) -> Message | None:
            response = await call_http1(port, request)
            assert response.start in (b"200", b"400"), request.start
            return instance.requests.pop() if response.start == b"200" else None

        try:
            await asyncio.to_thread(nginx.start)
            for _ in range(count):
                request = _generate(rng)
                actual = await forward(front.port, request)
                expected = await forward(int(nginx.url.rpartition(":")[2]), request)
                if expected is None:
                    # nginx decodes %2F before it checks whether the path escapes the root.
                    assert actual is None or b"%2F" in _path(request), request.start
                    outcomes["invalid"] += 1
                elif _is_ambiguous(expected):
                    assert actual is None, request.start
                    outcomes["ambiguous"] += 1
                else:
                    assert actual is not None, request.start
                    _compare(request, expected, actual)
                    outcomes["equal"] += 1
        finally:
            nginx.discard()
    assert outcomes["equal"] > 0.7 * count
    assert outcomes["ambiguous"]
    assert outcomes["invalid"]
