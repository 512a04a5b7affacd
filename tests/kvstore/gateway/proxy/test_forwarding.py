"""Messages pass through unchanged, between any two HTTP versions."""

import pytest

from kvstore.gateway.proxy.relay import INTERIM_RESPONSES_MAX
from kvstore.gateway.telemetry.access_log import AccessLine, line
from kvstore.gateway.telemetry.recorder import Recorder
from kvstore.routes.headers.client_ip import read_networks
from kvstore.routes.parsing.route_parser import read_route
from kvstore.routes.services.instances import ServiceInstance
from tests.kvstore.gateway.messages import Fields, Message, RecordingInstance, call
from tests.kvstore.gateway.support import Gateway, gateway

EMPTY = (b"content-length", b"0")
LENGTH = (b"content-length", b"4")
ANNOUNCED = (b"trailer", b"x-sum")
SUM = (b"x-sum", b"1 2")
HINT = Message(b"103", [(b"link", b"</a.css>; rel=preload")])
SHOP = "path: /shop/*\nrewrite: {path: /*}"

any_client = pytest.mark.parametrize("client", ["http", "h2c"])
any_server = pytest.mark.parametrize("server", ["http", "h2c"])


def _route(front: Gateway, document: str) -> None:
    route = read_route("r", f"service: web\n{document}".encode())
    front.proxy.table = front.proxy.table.with_routes({"r": route})


async def _exchange(
    client: str, server: str, request: Message, response: Message | None = None, route: str = ""
) -> tuple[Message, Message]:
    """Return the request as the instance received it, and the response as the client did."""
    instance = await RecordingInstance(server, response).start()
    async with gateway(instance, protocol=server) as front:
        if route:
            _route(front, route)
        received = await call(front, client, request)
    [forwarded] = instance.requests
    return forwarded, received


@any_client
@any_server
@pytest.mark.parametrize("start", [b"POST /", b"DELETE /", "LIST /a?q=Köln#b".encode()])
async def test_method_query_and_zero_length_are_kept(client: str, server: str, start: bytes):
    forwarded, _ = await _exchange(client, server, Message(start, [EMPTY, (b"te", b"trailers")]))
    assert forwarded.start == start
    assert forwarded.values(b"content-length") == [b"0"]
    assert forwarded.values(b"te") == [b"trailers"]


@pytest.mark.parametrize(("start", "lengths"), [(b"POST /", [b"0"]), (b"GET /", [])])
async def test_empty_http2_post_gets_a_length(start: bytes, lengths: list[bytes]):
    forwarded, _ = await _exchange("h2c", "http", Message(start))
    assert forwarded.values(b"content-length") == lengths


@any_client
@any_server
@pytest.mark.parametrize("body", [b"", b"data"])
async def test_trailers_and_early_hints_are_forwarded(client: str, server: str, body: bytes):
    request = Message(b"POST /", [ANNOUNCED], body, [SUM])
    response = Message(b"200", [ANNOUNCED], body, [SUM], [Message(b"100"), HINT])
    forwarded, received = await _exchange(client, server, request, response)
    for message in (forwarded, received):
        assert (message.body, message.trailers, message.is_complete) == (body, [SUM], True)
        assert message.values(b"trailer") == [b"x-sum"]
    assert received.interim == [HINT]


@pytest.mark.parametrize(
    ("other", "headers"), [("http", [LENGTH, ANNOUNCED]), ("h2c", [LENGTH])], ids=["http", "h2c"]
)
async def test_http2_trailers_may_follow_a_body_of_known_length(other: str, headers: Fields):
    forwarded, _ = await _exchange("h2c", other, Message(b"PUT /", headers, b"data", [SUM]))
    response = Message(b"200", headers, b"data", [SUM])
    _, received = await _exchange(other, "h2c", Message(b"GET /"), response)
    for message in (forwarded, received):
        assert (message.body, message.trailers) == (b"data", [SUM])


@any_client
async def test_trailers_cannot_carry_reserved_headers(client: str):
    names = b"x-consumer x_consumer x-forwarded-for forwarded authorization x-tenant x-debug"
    request = Message(b"POST /", [], b"data", [*((name, b"1") for name in names.split()), SUM])
    route = "path: /*\nrewrite: {headers: {x-tenant: acme}, remove_headers: [x-debug]}"
    forwarded, _ = await _exchange(client, "http", request, route=route)
    assert forwarded.trailers == [SUM]


async def test_trailers_do_not_leak_into_the_next_request():
    instance = await RecordingInstance("h2c").start()
    async with gateway(instance, protocol="h2c") as front:
        start = b"POST / HTTP/1.1\r\nHost: %b\r\n"
        chunked = b"Transfer-Encoding: chunked\r\n\r\n0\r\nX-Sum: 1\r\n\r\n"
        other = await RecordingInstance().start()
        first = ServiceInstance("first", "0", f"127.0.0.1:{other.port}")
        front.proxy.table = front.proxy.table.with_instances({b"services/first/0": first})
        counted = b"Connection: close\r\nContent-Length: 1\r\n\r\na"
        await front.send(start % b"first" + chunked + start % b"web" + counted)
        await other.stop()
    assert [each.trailers for each in other.requests + instance.requests] == [
        [(b"x-sum", b"1")],
        [],
    ]


async def test_interim_responses_are_limited_and_not_sent_to_http10_clients():
    response = Message(b"204", interim=[HINT] * (INTERIM_RESPONSES_MAX + 1))
    async with gateway(await RecordingInstance("http", response).start()) as front:
        received = await call(front, "http", Message(b"GET /"))
        assert (received.start, len(received.interim)) == (b"204", INTERIM_RESPONSES_MAX)
        assert (await front.send(b"GET /web/ HTTP/1.0\r\n\r\n")).startswith(b"HTTP/1.1 204")


@pytest.mark.parametrize(
    ("path", "rewrite", "target", "location", "expected", "prefix"),
    [
        ("/shop/*", "/*", b"/shop/old", b"/new", b"/shop/new", b"/shop"),
        ("/shop/*", "/*", b"/shop", b"/shop?a", b"/shop?a", b"/shop"),
        ("/shop/*", "/*", b"/shop/", b"/shopping", b"/shop/shopping", b"/shop"),
        ("/t/{id}/*", "/*", b"/t/7/old", b"http://web/new", b"http://web/t/7/new", b"/t/7"),
        ("/api/v1/*", "/v1/*", b"/api/v1/old", b"/v1/new", b"/api/v1/new", b"/api"),
        ("/shop/*", "/v1/*", b"/shop/old", b"/v1/new?a", b"/shop/new?a", b""),
        ("/shop/*", "/v1/*", b"/shop/old", b"/v10", b"/v10", b""),
        ("/*", "/app/*", b"/old", b"/app?a", b"/?a", b""),
        ("/*", "/app/*", b"/old", b"/app//other.test", b"/other.test", b""),
        ("/old", "/page", b"/old", b"/new", b"/new", b""),
    ],
)
async def test_redirects_reverse_the_rewrite(
    *, path: str, rewrite: str, target: bytes, location: bytes, expected: bytes, prefix: bytes
):
    response = Message(b"302", [(b"location", location), EMPTY])
    route = f"path: '{path}'\nrewrite: {{path: '{rewrite}'}}"
    forwarded, received = await _exchange(
        "http", "http", Message(b"GET " + target), response, route
    )
    assert received.values(b"location") == [expected]
    assert forwarded.values(b"x-forwarded-prefix") == ([prefix] if prefix else [])


@any_server
@pytest.mark.parametrize("status", [b"200", b"202", b"300", b"401"])
async def test_location_is_mapped_with_any_status(server: str, status: bytes):
    location = (b"location", b"/jobs/7")
    response = Message(status, [location, EMPTY], interim=[Message(b"104", [location])])
    _, received = await _exchange("http", server, Message(b"GET /shop/jobs"), response, SHOP)
    for message in (received, *received.interim):
        assert message.values(b"location") == [b"/shop/jobs/7"]


@pytest.mark.parametrize(
    ("location", "expected"), [(b"http://in.side/a", b"/a"), (b"/b/../a", b"/b/../a")]
)
async def test_only_the_host_is_mapped_if_the_path_is_kept(location: bytes, expected: bytes):
    response = Message(b"302", [(b"location", location), EMPTY])
    route = "path: /*\nrewrite: {host: in.side}"
    _, received = await _exchange("http", "http", Message(b"GET /"), response, route)
    assert received.values(b"location") == [expected]


async def test_route_can_turn_the_mapping_off():
    fields = [(b"location", b"/new"), (b"set-cookie", b"a=1; Path=/account")]
    response, route = Message(b"302", [*fields, EMPTY]), f"{SHOP}\nmap_urls: false"
    forwarded, received = await _exchange("http", "http", Message(b"GET /shop/a"), response, route)
    assert forwarded.values(b"x-forwarded-prefix") == [b"/shop"]
    assert [received.values(name) for name, _ in fields] == [[value] for _, value in fields]


@pytest.mark.parametrize(
    ("network", "route", "sent", "prefix"),
    [
        ("127.0.0.1", SHOP, [b"/api"], b"/api/shop"),
        ("127.0.0.1", "path: /*", [b"/api/"], b"/api"),
        ("127.0.0.1", SHOP, [b"/a, /b", b"/c"], b"/a/b/c/shop"),
        ("127.0.0.1", SHOP, [b"/"], b"/shop"),
        ("127.0.0.1", SHOP, [b"//other.test"], b"/shop"),
        ("127.0.0.1", SHOP, [b"/\\other.test"], b"/shop"),
        ("127.0.0.1", SHOP, [b"https://other.test"], b"/shop"),
        ("127.0.0.1", SHOP, [b"/a;Domain=test"], b"/shop"),
        ("127.0.0.1", SHOP, [b"/a", b"/%2e."], b"/shop"),
        ("10.0.0.0/8", SHOP, [b"/api"], b"/shop"),
    ],
)
async def test_trusted_prefix_precedes_ours(
    network: str, route: str, sent: list[bytes], prefix: bytes
):
    fields = [(b"location", b"/new"), (b"set-cookie", b"a=1; Path=/new"), EMPTY]
    instance = await RecordingInstance("http", Message(b"302", fields)).start()
    async with gateway(instance) as front:
        _route(front, route)
        front.proxy.trusted_proxies = read_networks([network])
        headers = [(b"x-forwarded-prefix", each) for each in sent]
        received = await call(front, "http", Message(b"GET /shop/old", headers))
    assert instance.requests[0].values(b"x-forwarded-prefix") == [prefix]
    assert received.values(b"location") == [prefix + b"/new"]
    assert received.values(b"set-cookie") == [b"a=1; Path=%b/new" % prefix]


async def test_redirect_from_a_bare_prefix_keeps_the_trusted_prefix():
    async with gateway(await RecordingInstance().start()) as front:
        _route(front, SHOP)
        front.proxy.trusted_proxies = read_networks(["127.0.0.1"])
        headers = [(b"x-forwarded-prefix", b"/api"), (b"accept", b"text/html")]
        received = await call(front, "http", Message(b"GET /shop", headers))
    assert received.values(b"location") == [b"/api/shop/"]


@pytest.mark.parametrize(
    ("location", "expected"), [("/new/*", b"/api/new/a"), ("https://b.test/*", b"https://b.test/a")]
)
async def test_fixed_redirect_to_a_path_keeps_the_trusted_prefix(location, expected):
    async with gateway(await RecordingInstance().start()) as front:
        _route(
            front, f"path: /old/*\nrespond: {{status: 301, headers: {{location: '{location}'}}}}"
        )
        front.proxy.trusted_proxies = read_networks(["127.0.0.1"])
        request = Message(b"GET /old/a", [(b"x-forwarded-prefix", b"/api")])
        received = await call(front, "http", request)
    assert received.values(b"location") == [expected]


async def test_forwarding_headers_are_kept_only_from_a_trusted_proxy():
    sent = {
        b"x-forwarded-proto": b"https",
        b"x-forwarded-host": b"www.test",
        b"x-forwarded-port": b"443",
        b"x-request-id": b"Root=1-abc",
    }
    response = Message(b"302", [(b"location", b"https://www.test/new"), EMPTY])
    instance = await RecordingInstance("http", response).start()
    async with gateway(instance) as front:
        _route(front, "path: /shop/*\nrewrite: {path: /*}")
        locations = []
        # The second request has the same bytes, so it reuses the first one's cached head.
        for network in ("127.0.0.1", "10.0.0.0/8"):
            front.proxy.trusted_proxies = read_networks([network])
            received = await call(front, "http", Message(b"GET /shop/old", list(sent.items())))
            locations += received.values(b"location")
    trusted, untrusted = instance.requests
    assert [trusted.values(name) for name in sent] == [[value] for value in sent.values()]
    *rest, [request_id] = (untrusted.values(name) for name in sent)
    assert rest == [[b"http"], [b"web"], []]
    assert request_id in untrusted.values(b"traceparent")[0]
    assert locations == [b"https://www.test/shop/new", b"https://www.test/new"]


async def test_rate_limit_ignores_the_port_of_a_forwarded_address():
    async with gateway(await RecordingInstance().start()) as front:
        _route(front, "path: /*\nrate_limit: {requests: 1, per: 1h, by: address}")
        front.proxy.trusted_proxies = read_networks(["127.0.0.1"])
        statuses = [
            (await call(front, "http", Message(b"GET /", [(b"x-forwarded-for", address)]))).start
            for address in (b"192.0.2.7:1", b"192.0.2.7:2", b"192.0.2.8:1")
        ]
    assert statuses == [b"200", b"429", b"200"]


@pytest.mark.parametrize(("network", "logged"), [("127.0.0.1", "Root=1-abc"), ("10.0.0.0/8", "")])
async def test_access_log_has_only_a_trusted_request_id(
    monkeypatch: pytest.MonkeyPatch, network: str, logged: str
):
    lines: list[AccessLine] = []
    monkeypatch.setattr(Recorder, "end", lambda _, outcome: lines.append(line(outcome)))
    async with gateway(await RecordingInstance().start()) as front:
        front.proxy.trusted_proxies = read_networks([network])
        await call(front, "http", Message(b"GET /", [(b"x-request-id", b"Root=1-abc")]))
    assert [each.request_id for each in lines] == [logged]


async def test_cookie_path_gets_the_prefix_that_each_request_lost():
    response = Message(b"200", [(b"Set-Cookie", b"a=1; Path=/account"), EMPTY])
    async with gateway(await RecordingInstance("http", response).start()) as front:
        _route(front, "path: /shop/*\nrewrite: {path: /*}")
        received = [await call(front, "http", Message(it)) for it in (b"GET /shop/a", b"GET /a")]
    cookies = [each.values(b"set-cookie") for each in received]
    assert cookies == [[b"a=1; Path=/shop/account"], [b"a=1; Path=/account"]]
