"""Tests for the PROXY header parser."""

import ipaddress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.shared.http.proxy_protocol import HEADER_BYTES_MAX, ProxyHeaderError, parse_header
from tests.support.proxy_protocol import SIGNATURE, v2


def v1(address, port):
    return f"PROXY TCP{address.version} {address} {address} {port} 443\r\n".encode()


addresses = st.ip_addresses().filter(lambda each: not getattr(each, "ipv4_mapped", None))
ports = st.integers(0, 65535)
headers = st.builds(v1, addresses, ports) | st.builds(v2, addresses, ports, st.binary(max_size=9))


@given(st.sampled_from([v1, v2]), addresses, ports, st.binary(max_size=20))
def test_header_is_parsed_as_soon_as_it_is_complete(encode, address, port, following):
    header = encode(address, port)
    assert [parse_header(header[:size]) for size in range(len(header))] == [None] * len(header)
    assert parse_header(header + following) == (len(header), (str(address), port), False)


@given(headers, st.integers(0, 110), st.integers(0, 3), st.binary(max_size=4), st.binary())
def test_damaged_header_is_decided_within_the_limit(header, position, removed, inserted, rest):
    data = header[:position] + inserted + header[position + removed :] + rest
    limit = HEADER_BYTES_MAX if data.startswith(SIGNATURE) else 107
    try:
        result = parse_header(data.ljust(limit, b"x"))
    except ProxyHeaderError:
        return
    assert result is not None
    assert result.size <= limit
    if result.client is not None:
        assert str(ipaddress.ip_address(result.client[0])) == result.client[0]
        assert 0 <= result.client[1] <= 65535


@given(st.binary(min_size=1).filter(lambda data: data[0] not in b"P\r"))
def test_other_traffic_is_rejected_at_its_first_byte(data):
    with pytest.raises(ProxyHeaderError, match="no PROXY header"):
        parse_header(data[:1])


@pytest.mark.parametrize(
    "header",
    [
        b"POST / HTTP/1.1\r\n",
        b"PROXY TCP4 1.2.3.4 1.2.3.4 1 2\n",
        b"PROXY TCP4 ::1 ::1 1 2\r\n",
        b"PROXY TCP4 1.2.3.04 1.2.3.4 1 2\r\n",
        b"PROXY TCP4 1.2.3.4 1.2.3.4 65536 2\r\n",
        b"PROXY UNKNOWN " + b"x" * 93,
        SIGNATURE + b"\x11\x11\x00\x0c",
        SIGNATURE + b"\x21\x11\x00\x0b",
        SIGNATURE + b"\x21\x41\x00\x0c",
        SIGNATURE + b"\x21\x11\xff\xff",
    ],
)
def test_malformed_header_is_rejected_without_waiting(header):
    with pytest.raises(ProxyHeaderError):
        parse_header(header)


@pytest.mark.parametrize(
    "header", [b"PROXY UNKNOWN\r\n", b"PROXY UNKNOWN a b\r\n", SIGNATURE + b"\x20\x00\x00\x02ab"]
)
def test_health_check_has_no_client(header):
    assert parse_header(header + b"GET") == (len(header), None, False)


def test_mapped_address_is_reported_as_ipv4():
    header = v2(ipaddress.ip_address("::ffff:203.0.113.7"), 5)
    assert parse_header(header) == (len(header), ("203.0.113.7", 5), False)


@pytest.mark.parametrize(
    ("extensions", "is_tls"),
    [
        (b"\x20\0\5\1\0\0\0\0", True),
        (b"\1\0\2h2\4\0\0\x20\0\5\7\0\0\0\0", True),
        (b"\x20\0\5\0\0\0\0\0", False),
        # The client chooses the value of other extensions, such as the server name.
        (b"\2\0\4\x20\0\5\1", False),
        (b"\x20\0\5", False),
    ],
)
def test_tls_is_read_from_the_ssl_extension(extensions, is_tls):
    header = parse_header(v2(ipaddress.ip_address("192.0.2.7"), 1, extensions) + b"\1")
    assert header is not None
    assert header.is_tls is is_tls
