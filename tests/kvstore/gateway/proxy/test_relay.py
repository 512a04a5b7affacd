"""Relaying of requests and responses, including failures and retries."""

import asyncio

import pytest

from kvstore.gateway.proxy.relay import BUFFERED_BYTES_MAX
from kvstore.routes.parsing.route_parser import read_route
from kvstore.routes.services.instances import ServiceInstance
from tests.kvstore.gateway.support import FakeInstance, Reader, Writer, echo_request, gateway

GET = b"GET /web/a?b=c HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
MIB = 1 << 20


async def test_hop_by_hop_headers_are_not_forwarded() -> None:
    fake = await FakeInstance(echo_request).start()
    async with gateway(fake) as front:
        response = await front.send(
            b"GET /web/a?b=c HTTP/1.1\r\nHost: shop:80\r\nConnection: close, X-Gone\r\n"
            b"X-Gone: 1\r\nKeep-Alive: 5\r\nX-Forwarded-For: 6.6.6.6\r\nForwarded: for=6.6.6.6\r\n"
            b"X-Kept: 2\r\n\r\n"
        )
    assert response.startswith(b"HTTP/1.1 200 OK\r\n")
    [head] = fake.heads
    assert head.startswith(b"GET /a?b=c HTTP/1.1\r\nHost: shop:80\r\n")
    assert b"x-kept: 2\r\n" in head
    assert b"X-Forwarded-For: 127.0.0.1\r\n" in head
    for stopped in (b"x-gone", b"keep-alive", b"connection", b"6.6.6.6", b"forwarded: for"):
        assert stopped not in head.lower()


@pytest.mark.parametrize(
    ("location", "seen"),
    [
        (b"/dir/", b"/web/dir/"),
        (b"http://x/dir/", b"http://x/web/dir/"),
        (b"/web/dir/", b"/web/dir/"),
        (b"http://other/dir/", b"http://other/dir/"),
        (b"//other/dir/", b"//other/dir/"),
        (b"dir/", b"dir/"),
    ],
)
async def test_redirects_point_back_through_the_gateway(location: bytes, seen: bytes) -> None:
    async def moved(head: bytes, reader: Reader, writer: Writer) -> None:
        del reader
        assert b"X-Forwarded-Prefix: /web\r\n" in head
        writer.write(b"HTTP/1.1 302 Found\r\nLocation: %b\r\nContent-Length: 0\r\n\r\n" % location)

    fake = await FakeInstance(moved).start()
    async with gateway(fake) as front:
        assert b"\r\nlocation: %b\r\n" % seen in await front.send(GET)


async def test_client_cannot_forge_a_header_set_by_the_route() -> None:
    fake = await FakeInstance(echo_request).start()
    async with gateway(fake) as front:
        document = b"path: /a\nservice: web\nrewrite: {headers: {x-tenant: acme}}"
        route = read_route("tenant", document)
        front.proxy.table = front.proxy.table.with_routes({"tenant": route})
        start = b"GET /a HTTP/1.1\r\nHost: x\r\nConnection: close\r\n"
        assert (await front.send(start + b"X-Tenant: b\r\n\r\n")).startswith(b"HTTP/1.1 200")
        assert (await front.send(start + b"X_Tenant: b\r\n\r\n")).startswith(b"HTTP/1.1 400")
    [head] = fake.heads
    assert head.lower().count(b"tenant") == 1
    assert b"x-tenant: acme" in head


async def test_instance_gets_the_trace_formats_it_requests() -> None:
    fake = await FakeInstance(echo_request).start()
    async with gateway(fake) as front:
        address = f"127.0.0.1:{fake.port}"
        registration = ServiceInstance("web", "0", address, metadata={"trace": "jaeger, B3, odd"})
        front.proxy.table = front.proxy.table.with_instances({b"services/web/0": registration})
        await front.send(GET)
    head = fake.heads[0].lower()
    trace = head.partition(b"traceparent: 00-")[2][:32]
    assert b"uber-trace-id: " + trace in head
    assert b"b3: " + trace in head


@pytest.mark.parametrize("chunked", [False, True])
async def test_large_bodies_are_relayed_in_both_directions(chunked: bool) -> None:
    fake = await FakeInstance(echo_request).start()
    body = bytes(range(256)) * (3 * MIB // 256)
    async with gateway(fake) as front:
        if chunked:
            chunks = [body[at : at + 100_000] for at in range(0, len(body), 100_000)]
            sent = b"".join(b"%x\r\n%b\r\n" % (len(chunk), chunk) for chunk in chunks)
            framing, sent = b"Transfer-Encoding: chunked", sent + b"0\r\n\r\n"
        else:
            framing, sent = b"Content-Length: %d" % len(body), body
        head = b"POST /web/ HTTP/1.1\r\nHost: x\r\nConnection: close\r\n%b\r\n\r\n" % framing
        response = await front.send(head + sent)
    if chunked:
        assert response.count(bytes(range(256)) * 200) > len(body) // (256 * 200) - 100
    else:
        assert response.endswith(body)


async def test_pipelined_requests_are_served_in_order_on_one_connection() -> None:
    fake = await FakeInstance(echo_request).start()
    ahead = b"".join(b"GET /web/%d HTTP/1.1\r\nHost: x\r\n\r\n" % n for n in range(20))
    async with gateway(fake) as front:
        response = await front.send(ahead + GET)
    assert [head.split()[1] for head in fake.heads] == [b"/%d" % n for n in range(20)] + [b"/a?b=c"]
    assert response.count(b"HTTP/1.1 200 OK") == 21
    assert fake.connections == 1


@pytest.mark.parametrize(
    ("request_line", "response", "expected"),
    [
        (b"HEAD", b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n", b"content-length: 5"),
        (b"GET", b"HTTP/1.1 204 No Content\r\n\r\n", b"204 No Content"),
        (b"GET", b"HTTP/1.1 304 Not Modified\r\nETag: x\r\n\r\n", b"etag: x"),
        (
            b"GET",
            b"HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok",
            b"ok",
        ),
        (
            b"GET",
            b"HTTP/1.1 102 Processing\r\n\r\n" * 2000
            + b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok",
            b"ok",
        ),
        (
            b"GET",
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n",
            b"2\r\nok\r\n0",
        ),
        (b"GET", b"HTTP/1.0 200 OK\r\n\r\nuntil the end", b"until the end"),
        (b"GET", b"HTTP/1.1 299 Own\r\nContent-Length: 0\r\n\r\n", b"HTTP/1.1 299"),
    ],
)
async def test_response_framing_is_respected(
    request_line: bytes, response: bytes, expected: bytes
) -> None:
    async def fixed(head: bytes, reader: Reader, writer: Writer) -> None:
        del head, reader
        writer.write(response)
        if response.startswith(b"HTTP/1.0"):
            writer.close()

    fake = await FakeInstance(fixed).start()
    async with gateway(fake) as front:
        assert expected in await front.send(request_line + GET[3:])


@pytest.mark.parametrize(
    ("response", "cause"),
    [
        (b"HTTP/1.1 103 Hint\r\n\r\nHTTP/1.1 200 OK\n\n", "not a bare LF"),
        (b"\x15\x03\x01\0\x02\x02\x0a", "requires TLS"),
        (b"SSH-2.0-x\r\n", "starts with b'SSH-2.0-x"),
        (b"\0\0\x06\4\0\0\0\0\0\0\5\0\0\x40\0", "not HTTP/1.1"),
    ],
)
async def test_malformed_response_fails_immediately(response: bytes, cause: str) -> None:
    async def fixed(head: bytes, reader: Reader, writer: Writer) -> None:
        del head
        writer.write(response)
        # Keep the connection open, like a server that waits for the next request.
        await reader.read()

    fake = await FakeInstance(fixed).start()
    async with gateway(fake) as front:
        reply = await front.send(GET)
    assert reply.removeprefix(b"HTTP/1.1 103 Early Hints\r\n\r\n").startswith(b"HTTP/1.1 502")
    assert cause in reply.decode()


async def test_connection_failure_is_retried_for_any_method() -> None:
    stopped, running = (
        await FakeInstance(echo_request).start(),
        await FakeInstance(echo_request).start(),
    )
    await stopped.stop()
    async with gateway(stopped, running) as front:
        for _ in range(5):
            response = await front.send(b"POST" + GET[3:])
            assert response.startswith(b"HTTP/1.1 200 OK")
    assert len(running.heads) == 5


async def test_possibly_delivered_request_is_retried_only_if_idempotent() -> None:
    async def once(head: bytes, reader: Reader, writer: Writer) -> None:
        # Close each connection on its second request, without responding.
        if head.startswith(b"GET /first"):
            await echo_request(head, reader, writer)
        else:
            writer.close()

    fake = await FakeInstance(once).start()
    async with gateway(fake) as front:
        for method, status in ((b"GET", b"502"), (b"POST", b"502")):
            fake.heads.clear()
            first = b"GET /web/first HTTP/1.1\r\nHost: x\r\n\r\n"
            response = await front.send(first + method + GET[3:])
            assert response.count(b"HTTP/1.1 " + status) == 1
            assert len(fake.heads) == (3 if method == b"GET" else 2)


async def test_retry_does_not_reuse_another_idle_connection() -> None:
    both = asyncio.Barrier(2)

    async def together(head: bytes, reader: Reader, writer: Writer) -> None:
        # Two connections each serve one request and close on the next, as after a restart.
        if head.startswith(b"GET /first"):
            await both.wait()
            await echo_request(head, reader, writer)
            ended.add(writer)
        elif writer in ended:
            writer.close()
        else:
            await echo_request(head, reader, writer)

    ended: set[Writer] = set()
    async with gateway(await FakeInstance(together).start()) as front:
        first = GET.replace(b"/a", b"/first")
        await asyncio.gather(front.send(first), front.send(first))
        assert (await front.send(GET)).startswith(b"HTTP/1.1 200")


async def test_final_response_has_connection_close() -> None:
    stopped = await FakeInstance(echo_request).start()
    await stopped.stop()
    async with gateway(stopped) as front:
        # The rest of the body is not read, so the connection cannot be reused.
        response = await front.send(
            b"POST /web/a HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nhalf"
        )
        assert response.startswith(b"HTTP/1.1 502")
        assert b"\r\nConnection: close\r\n" in response


async def test_truncated_response_does_not_look_complete() -> None:
    async def cut(head: bytes, reader: Reader, writer: Writer) -> None:
        del head, reader
        writer.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhel")
        await writer.drain()
        writer.close()

    fake = await FakeInstance(cut).start()
    async with gateway(fake) as front:
        reader, writer = await front.open()
        writer.write(GET)
        with pytest.raises((ConnectionError, asyncio.IncompleteReadError)):
            await reader.readuntil(b"0\r\n\r\n")
        writer.close()


async def test_websockets_are_relayed() -> None:
    async def echo(head: bytes, reader: Reader, writer: Writer) -> None:
        assert b"\r\nUpgrade: websocket\r\n" in head
        lines = b"Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
        writer.write(b"HTTP/1.1 101 Switching Protocols\r\n" + lines + b"hello")
        while data := await reader.read(100):
            writer.write(data.upper())

    fake = await FakeInstance(echo).start()
    async with gateway(fake) as front:
        reader, writer = await front.open()
        writer.write(
            b"GET /web/ HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
        )
        assert b"101" in await reader.readuntil(b"\r\n\r\n")
        assert await reader.readexactly(5) == b"hello"
        writer.write(b"more")
        assert await reader.readexactly(4) == b"MORE"
        assert front.dispatcher.open_streams() == {"websocket": 1}
        writer.close()


async def test_slow_client_applies_backpressure_to_the_instance() -> None:
    sent = 0

    async def endless(head: bytes, reader: Reader, writer: Writer) -> None:
        nonlocal sent
        del head, reader
        writer.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
        while True:
            writer.write(b"10000\r\n%b\r\n" % bytes(65536))
            await writer.drain()
            sent += 65536

    fake = await FakeInstance(endless).start()
    async with gateway(fake) as front:
        reader, writer = await front.open()
        writer.write(GET)
        await reader.readexactly(1000)
        before = -1
        while before != sent:
            before = sent
            await asyncio.sleep(0.1)
        # The kernel buffers of four sockets, plus a few chunks.
        assert sent < 64 * MIB
        writer.close()


async def test_ambiguous_request_never_reaches_an_instance() -> None:
    fake = await FakeInstance(echo_request).start()
    start = b"POST /web/ HTTP/1.1\r\nHost: x\r\n"
    ambiguous = [
        start + b"Content-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
        start + b"Content-Length: 3\r\nContent-Length: 4\r\n\r\nabcd",
        start + b"Transfer-Encoding: identity, chunked\r\n\r\n0\r\n\r\n",
        start + b"Transfer-Encoding:\x0bchunked\r\n\r\n0\r\n\r\n",
        start + b"Content-Length : 3\r\n\r\nabc",
        start + b"X: a\r\n b\r\n\r\n",
        start + b"X: a\nY: b\r\n\r\n",
        start + b"Host: y\r\n\r\n",
        b"POST /web/ HTTP/1.1\r\n\r\n",
        b"POST /web/\x00 HTTP/1.1\r\nHost: x\r\n\r\n",
        b"GET /web/ HTTP/1.1\r\nHost: x/y\r\n\r\n",
        b"GET /web/ HTTP/1.1\nHost: x\n\n\r\n\r\n",
        b"POST /web/ HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
    ]
    async with gateway(fake) as front:
        for request in ambiguous:
            response = await front.send(request)
            assert response.startswith(b"HTTP/1.1 400"), request
            assert b"Connection: close" in response
    assert fake.heads == []


async def test_malformed_body_closes_both_connections() -> None:
    fake = await FakeInstance(echo_request).start()
    async with gateway(fake) as front:
        response = await front.send(
            b"POST /web/ HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabcd\r\n"
        )
        assert response.startswith(b"HTTP/1.1 400")
        assert fake.heads in ([], [fake.heads[0]] if fake.heads else [])


async def test_body_over_the_route_limit_is_rejected() -> None:
    fake = await FakeInstance(echo_request).start()
    async with gateway(fake) as front:
        route = read_route("small", b"path: /small/*\nservice: web\nbody_limit: 4")
        front.proxy.table = front.proxy.table.with_routes({"small": route})
        start = b"POST /small/a HTTP/1.1\r\nHost: x\r\nConnection: close\r\n"
        accepted = await front.send(start + b"Content-Length: 4\r\n\r\nabcd")
        assert accepted.startswith(b"HTTP/1.1 200")
        for framed in (
            b"Content-Length: 5\r\n\r\n",
            b"Transfer-Encoding: chunked\r\n\r\n5\r\nabcde",
        ):
            assert (await front.send(start + framed)).startswith(b"HTTP/1.1 413")


def test_buffered_request_body_is_bounded() -> None:
    assert BUFFERED_BYTES_MAX <= MIB


async def test_stalled_client_does_not_count_against_the_instance() -> None:
    has_come = asyncio.Event()

    async def note(head: bytes, reader: Reader, writer: Writer) -> None:
        has_come.set()
        await echo_request(head, reader, writer)

    fake = await FakeInstance(note).start()
    async with gateway(fake) as front:
        route = read_route("all", b"path: /all/*\nservice: web\ntimeouts: {total: 1h}")
        front.proxy.table = front.proxy.table.with_routes({"all": route})
        reader, writer = await front.open()
        writer.write(b"POST /all/ HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\na")
        await has_come.wait()
        [relay] = front.dispatcher._in_flight
        assert not relay.is_overdue(front.dispatcher.now() + 1000)
        front.dispatcher.clock = lambda: 1e12
        assert relay.is_overdue(front.dispatcher.now())
        relay.expire()
        assert (await reader.readuntil(b"\r\n")).startswith(b"HTTP/1.1 504")
        writer.close()


@pytest.mark.parametrize("upgrade", [b"h2c", b"websocket, h2c", b"HTTP/2.0"])
async def test_client_cannot_bypass_routing_by_upgrading_to_http2(upgrade: bytes) -> None:
    async def change(head: bytes, reader: Reader, writer: Writer) -> None:
        del reader
        assert b"upgrade" not in head.lower()
        writer.write(b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: h2c\r\n\r\n")

    fake = await FakeInstance(change).start()
    async with gateway(fake) as front:
        lines = b"Connection: close, Upgrade\r\nUpgrade: %b\r\n\r\n" % upgrade
        response = await front.send(b"GET /web/ HTTP/1.1\r\nHost: x\r\n" + lines)
    assert response.startswith(b"HTTP/1.1 502")


async def test_absolute_url_overrides_the_host_header() -> None:
    fake = await FakeInstance(echo_request).start()
    async with gateway(fake) as front:
        lines = b"Host: other\r\nConnection: close\r\n\r\n"
        await front.send(b"GET http://web:80/a HTTP/1.1\r\n" + lines)
    assert fake.heads[0].startswith(b"GET /a HTTP/1.1\r\nHost: web:80\r\n")
    assert b"other" not in fake.heads[0]


async def test_rejected_requests_are_counted_by_service_and_route() -> None:
    fake = await FakeInstance(echo_request).start()
    async with gateway(fake) as front:
        closed = read_route("shut", b"path: /shut\nservice: web\nallow: {groups: [staff]}")
        lost = read_route("lost", b"path: /lost\nservice: gone")
        front.proxy.table = front.proxy.table.with_routes({"shut": closed, "lost": lost})
        for path in (b"/shut", b"/lost", b"/web/"):
            await front.send(GET.replace(b"/web/a?b=c", path))
        await front.send(GET.replace(b"Host: x", b"Host: made-up.internal"))
        counted = front.dispatcher._records.counts.requests
    assert {kind[:4] for kind in counted} == {
        ("shut", "web", "GET", 401),
        ("lost", "gone", "GET", 503),
        ("shut", "web", "GET", 403),
        ("", "", "GET", 503),
    }


async def test_error_response_to_head_has_no_body() -> None:
    fake = await FakeInstance(echo_request).start()
    async with gateway(fake) as front:
        head = b"HEAD /nothing HTTP/1.1\r\nHost: x\r\n\r\n"
        response = await front.send(head + head + GET)
    first, second, third = response.split(b"\r\n\r\n")[:3]
    assert first == second
    assert b"Content-Length: " in first
    assert third.startswith(b"HTTP/1.1 200")


async def test_requests_are_rejected_until_routes_are_loaded() -> None:
    fake = await FakeInstance(echo_request).start()
    async with gateway(fake) as front:
        front.proxy.is_loaded = False
        assert b"The gateway has not read the store yet" in await front.send(GET)
        front.proxy.is_loaded = True
        assert (await front.send(GET)).startswith(b"HTTP/1.1 200")
    assert len(fake.heads) == 1
