import re

import pytest

from kvstore.routes.callers.headers import ReservedHeaders
from kvstore.routes.dry_run import build_request_head
from kvstore.routes.errors import GatewayError
from kvstore.routes.headers.request_headers import (
    GATEWAYS_MAX,
    forwarded_request_headers,
    forwarded_trailers,
)
from kvstore.routes.parsing.route_parser import read_route
from kvstore.routes.table.policy import Decision, Policy
from kvstore.shared.http.request_head import RequestHead


@pytest.mark.parametrize(
    ("headers", "host", "seen"),
    [
        (((b"host", b"shop.example.com"),), None, (b"shop.example.com", b"shop.example.com")),
        (((b"host", b"shop.example.com"),), b"in.side", (b"in.side", b"shop.example.com")),
        # HTTP/1.0 does not require a host.
        ((), None, (b"shop", b"shop")),
        ((), b"in.side", (b"in.side", b"shop")),
    ],
)
def test_client_host_is_forwarded(headers, host, seen):
    decision = Decision("", "shop", (), b"/", Policy(host=host))
    head = RequestHead(b"GET", b"/", (*headers, (b"x-forwarded-host", b"evil")))
    assert forwarded_request_headers(head, decision, None, ReservedHeaders()) == (
        b"Host: %b\r\nCDN-Loop: kvstore-gateway\r\nX-Forwarded-Host: %b\r\n" % seen
    )


def test_forwarding_loop_is_detected():
    decision = Decision("", "shop", (), b"/", Policy())
    loop, rounds = b"other", 0
    while True:
        lines = forwarded_request_headers(
            RequestHead(b"GET", b"/", ((b"cdn-loop", loop),)), decision, None, ReservedHeaders()
        )
        if isinstance(lines, GatewayError):
            break
        [loop] = re.findall(rb"CDN-Loop: (.*)\r\n", lines)
        rounds += 1
    assert (rounds, lines.status) == (GATEWAYS_MAX, 508)
    assert loop.startswith(b"other, kvstore-gateway")


@pytest.mark.parametrize("name", ["SCRIPT_NAME", "script_name", "Path_Info"])
@pytest.mark.parametrize("is_set", [False, True])
def test_only_the_route_can_set_a_header_that_changes_the_path(name: str, is_set: bool) -> None:
    rewrite = f"rewrite: {{headers: {{{name}: /route}}}}" if is_set else ""
    policy = read_route("shop", f"service: shop\n{rewrite}".encode()).policy
    head = build_request_head("GET", "http://shop/", [f"{name}: /client", "api_version: 2"])
    decision = Decision("shop", "shop", (), b"/", policy)
    lines = forwarded_request_headers(head, decision, None, ReservedHeaders(policy.without))
    assert isinstance(lines, bytes)
    assert b"/client" not in lines
    assert b"api_version: 2" in lines
    assert (f"{name}: /route".lower().encode() in lines.lower()) == is_set
    assert forwarded_trailers(f"{name}: /client\r\n".encode(), policy) == b""
