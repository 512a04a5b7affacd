"""``X-Forwarded-For`` is believed only from trusted proxies."""

import pytest

from kvstore.errors import ConfigError
from kvstore.routes.headers.client_ip import Origin, origin_of, read_networks
from kvstore.shared.http.peer import Peer
from kvstore.shared.http.request_head import RequestHead

TRUSTED = read_networks(["10.0.0.0/8", "::1"])


@pytest.mark.parametrize(
    ("peer", "forwarded_for", "address", "chain"),
    [
        (b"6.6.6.6", b"1.1.1.1", b"6.6.6.6", b"6.6.6.6"),
        (b"10.0.0.1", b"", b"10.0.0.1", b"10.0.0.1"),
        (b"10.0.0.1", b"1.1.1.1", b"1.1.1.1", b"1.1.1.1, 10.0.0.1"),
        # Only the last entry was added by a proxy; the client forged the first.
        (b"10.0.0.1", b"9.9.9.9, 1.1.1.1", b"1.1.1.1", b"9.9.9.9, 1.1.1.1, 10.0.0.1"),
        (b"10.0.0.1", b"1.1.1.1,10.0.0.2", b"1.1.1.1", b"1.1.1.1, 10.0.0.2, 10.0.0.1"),
        (b"::1", b"10.0.0.3", b"10.0.0.3", b"10.0.0.3, ::1"),
        (b"10.0.0.1", b"unknown", b"unknown", b"unknown, 10.0.0.1"),
        (b"10.0.0.1", b"1.1.1.1:50001", b"1.1.1.1", b"1.1.1.1:50001, 10.0.0.1"),
        (b"::1", b"[2001:DB8:0::1]:7", b"2001:db8::1", b"[2001:DB8:0::1]:7, ::1"),
        (b"::1", b"1.1.1.1, 10.0.0.2:80", b"1.1.1.1", b"1.1.1.1, 10.0.0.2:80, ::1"),
        (b"::ffff:10.0.0.1", b"1.1.1.1", b"1.1.1.1", b"1.1.1.1, ::ffff:10.0.0.1"),
        (b"::1", b"\xff", b"\\xff", b"\xff, ::1"),
    ],
)
def test_client_is_the_last_untrusted_address(
    peer: bytes, forwarded_for: bytes, address: bytes, chain: bytes
):
    head = RequestHead(
        b"GET", b"/", ((b"x-forwarded-for", forwarded_for), (b"x-forwarded-proto", b"https"))
    )
    origin = origin_of(Peer(peer), head, TRUSTED)
    assert origin[:2] == (address, chain)
    assert origin.is_tls == (peer != b"6.6.6.6")
    assert origin_of(Peer(peer), head, ()) == Origin(peer, peer, is_tls=False)


@pytest.mark.parametrize(
    ("name", "value", "expected"),
    [
        (b"x-forwarded-proto", b"HTTPS, http", {"is_tls": True}),
        (b"x-forwarded-proto", b"wss", {"is_tls": True}),
        (b"x-forwarded-host", b"www.test:8443, lb", {"host": b"www.test:8443"}),
        (b"x-forwarded-host", b"www.test/path", {}),
        (b"x-forwarded-port", b"443", {"port": b"443"}),
        (b"x-forwarded-port", b"https", {}),
        (b"x-request-id", b"a" * 200, {"request_id": b"a" * 200}),
        (b"x-request-id", b"a" * 201, {}),
        (b"x-request-id", b"a b", {}),
    ],
)
def test_valid_headers_are_kept_only_from_a_trusted_proxy(name, value, expected):
    head = RequestHead(b"GET", b"/", ((name, value),))
    direct = Origin(b"::1", b"::1", is_tls=False)
    assert origin_of(Peer(b"::1"), head, TRUSTED) == direct._replace(is_trusted=True, **expected)
    assert origin_of(Peer(b"::1"), head, TRUSTED[:1]) == direct


def test_invalid_network_is_rejected():
    with pytest.raises(ConfigError, match=r"such as 10\.0\.0\.0/8, not 'lb'"):
        read_networks(["lb"])
