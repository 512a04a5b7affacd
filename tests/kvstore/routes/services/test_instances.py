"""Parsing of instance registrations in all supported formats."""

import json
from random import Random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.routes.services.instances import InvalidInstance, ServiceInstance, read_instance
from kvstore.types.service_drain import clear_draining, mark_draining
from kvstore.types.service_instance import normalized, stored_instance

KEY = b"services/shop/1"


@pytest.mark.parametrize(
    ("value", "address", "protocol"),
    [
        (b"10.0.0.7:8080", "10.0.0.7:8080", "http"),
        (b"10.0.0.7:8080\r\n", "10.0.0.7:8080", "http"),
        (b"\xef\xbb\xbf10.0.0.7:8080", "10.0.0.7:8080", "http"),
        ("10.0.0.7:8080\n".encode("utf-16"), "10.0.0.7:8080", "http"),
        (b'"10.0.0.7:8080"', "10.0.0.7:8080", "http"),
        (b"shop_1:80", "shop_1:80", "http"),
        (b"[::1]:80", "[::1]:80", "http"),
        (b"http://10.0.0.7:8080/", "10.0.0.7:8080", "http"),
        (b"http://shop", "shop:80", "http"),
        (b"http://[::1]", "[::1]:80", "http"),
        (b"https://10.0.0.7:8443", "10.0.0.7:8443", "http"),
        (b"HTTPS://shop/", "shop:443", "http"),
        (b"grpcs://10.0.0.7:8080", "10.0.0.7:8080", "grpc"),
        (b'{"address":"a:1","protocol":"https"}', "a:1", "http"),
        (b'{"Op":0,"Addr":"https://a:1","Metadata":{"protocol":"grpc"}}', "a:1", "grpc"),
        (b"grpc://10.0.0.7:8080", "10.0.0.7:8080", "grpc"),
        (b'{"Op":0,"Addr":"10.0.0.7:8080","Metadata":null}', "10.0.0.7:8080", "http"),
        (b'{"Op":0,"Addr":"a:1","Metadata":{"protocol":"grpc"}}', "a:1", "grpc"),
        (b'{"address":"a:1","protocol":"h2c"}', "a:1", "h2c"),
        (b'{"address":"a:1","protocol":"HTTP"}', "a:1", "http"),
        (b'{"Name":"shop","IP":"10.0.0.7","Port":8080}', "10.0.0.7:8080", "http"),
    ],
)
def test_address_formats_are_parsed(value: bytes, address: str, protocol: str) -> None:
    entry = read_instance(KEY, value)
    assert isinstance(entry, ServiceInstance), entry
    assert (entry.service, entry.name) == ("shop", "1")
    assert (entry.address, entry.protocol) == (address, protocol)


def test_attributes_come_from_fields_or_go_metadata() -> None:
    ours = (
        b'{"address":"a:1","weight":3,"zone":"eu","version":"1.10","tags":["blue"],'
        b'"health":"/healthz","metadata":{"team":"x"},"draining":true}'
    )
    assert read_instance(KEY, ours) == ServiceInstance(
        "shop", "1", "a:1", "http", 3, "eu", "1.10", ("blue",), "/healthz", {"team": "x"}, True
    )
    go = b'{"Op":0,"Addr":"a:1","Metadata":{"Weight":"3","Version":2,"more":{"a":[1]}}}'
    entry = read_instance(KEY, go)
    assert isinstance(entry, ServiceInstance)
    assert (entry.weight, entry.version, entry.metadata["more"]) == (3, "2", '{"a":[1]}')


@pytest.mark.parametrize(
    ("value", "name"),
    [
        (b"http://a:1", ""),
        (b"https://a.b.:1", "a.b"),
        (b"https://[::1]:1", "::1"),
        (
            b'{"address":"10.0.0.7:1","protocol":"https","server_name":"shop.internal"}',
            "shop.internal",
        ),
        (b'{"Addr":"https://10.0.0.7:1","Metadata":{"server_name":"shop"}}', "shop"),
        (b'{"address":"https://a:1","protocol":"http","health":"https://a:1/up"}', "a"),
        (b'{"address":"a:1","protocol":"grpcs"}', "a"),
    ],
)
def test_tls_name_is_the_host_or_the_server_name(value: bytes, name: str):
    entry = read_instance(KEY, value)
    assert isinstance(entry, ServiceInstance), entry
    assert entry.tls_name == name


def test_instance_name_may_contain_slashes() -> None:
    entry = read_instance(b"services/shop/grpc/a:1", b"a:1")
    assert isinstance(entry, ServiceInstance)
    assert entry.name == "grpc/a:1"


@pytest.mark.parametrize(
    ("key", "value", "reason"),
    [
        (b"services/shop", b"a:1", "services/<service>/<instance>"),
        (b"services//1", b"a:1", "services/<service>/<instance>"),
        (b"services/\xff/1", b"a:1", "UTF-8"),
        (KEY, b"", "host:port"),
        (KEY, b"a", "host:port"),
        (KEY, b":80", "host:port"),
        (KEY, b"a:0", "from 1 to 65535"),
        (KEY, b"a:http", "from 1 to 65535"),
        (KEY, b"a b:80", "not a valid host name"),
        (KEY, b"a..b:80", "not a valid host name"),
        (KEY, b"a" * 64 + b".b:80", "not a valid host name"),
        (KEY, b"a\r\nx-evil: 1:80", "not a valid host name"),
        (KEY, b"10.0.0.256:80", "not a valid host name"),
        (KEY, b"10.0.0.7.1:80", "not a valid host name"),
        (KEY, b"10.0.0.08:80", "not a valid host name"),
        (KEY, b"224.0.0.1:80", "multicast or broadcast"),
        (KEY, b"255.255.255.255:80", "multicast or broadcast"),
        (KEY, b"[ff02::1]:80", "multicast or broadcast"),
        (KEY, b"::1:80", "needs brackets"),
        (KEY, b"[::z]:80", "::z"),
        (KEY, b"0.0.0.0:80", "is a wildcard address"),
        (KEY, b"[::]:80", "is a wildcard address"),
        (KEY, b"a:80/api", "use a route to add one"),
        (KEY, b'{"address":"https://a:80","server_name":"b c"}', "not a valid host name"),
        (KEY, b"udp://a:80", "'udp'"),
        (KEY, b"\xff\x00", "UTF-8"),
        (KEY, b"{", "not JSON"),
        (KEY, b'{"a":' * 100_000, "not JSON"),
        (KEY, b'["a:1"]', "the port must be"),
        (KEY, b"[" * 100_000, "host:port"),
        (KEY, b"{}", "missing address"),
        (KEY, b'{"address":["a:1"]}', "address must be a quoted string"),
        (KEY, b'{"address":"a:1","weight":-1}', "weight must be a non-negative integer"),
        (KEY, b'{"address":"a:1","weight":true}', "weight must be a non-negative integer"),
        (KEY, b'{"address":"a:1","version":1.10}', "version must be a quoted string"),
        (KEY, b'{"address":"a:1","tags":"blue"}', "tags must be a list"),
        (KEY, b'{"address":"a:1","health":"healthz"}', "health must be a path"),
        (KEY, b'{"address":"a:1","health":"http://b:1/"}', "health must be a path"),
        (KEY, b'{"address":"a:1","health":"/a b"}', "health must be a path"),
        (KEY, b'{"address":"a:1","health":"/a\\r\\nX: y"}', "health must be a path"),
        (KEY, b'{"address":"a:1","draining":"perhaps"}', "true or false"),
    ],
)
def test_invalid_registration_is_reported_with_the_reason(
    key: bytes, value: bytes, reason: str
) -> None:
    entry = read_instance(key, value)
    assert isinstance(entry, InvalidInstance), entry
    assert entry.key == key
    assert reason in entry.reason
    assert len(entry.reason) <= 300


_NAMES = ("Addr", "address", "port", "weight", "version", "tags", "metadata", "draining", "health")
_VALUES: tuple[Any, ...] = (
    None,
    True,
    0,
    -1,
    10**30,
    1.5,
    "",
    "a:1",
    "/x",
    [],
    ["a"],
    {},
    {"weight": "1"},
    {"a": [{}]},
)


@given(st.integers(0, 2**32), st.binary(max_size=20))
def test_arbitrary_values_never_raise(seed: int, noise: bytes) -> None:
    rng = Random(seed)
    fields = {name: rng.choice(_VALUES) for name in rng.sample(_NAMES, rng.randrange(5))}
    for value in (
        noise,
        json.dumps(fields).encode(),
        json.dumps({"addr": "a:1", **fields}).encode(),
    ):
        assert isinstance(read_instance(KEY, value), ServiceInstance | InvalidInstance)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-32"])
@pytest.mark.parametrize("text", ["10.0.0.7:80\r\n", '{"address": "10.0.0.7:80"}'])
def test_members_and_gateways_read_and_drain_an_encoded_instance_alike(text, encoding):
    key, value = b"services/shop/1", text.encode(encoding)
    instance = ServiceInstance("shop", "1", "10.0.0.7:80")
    assert read_instance(key, value) == stored_instance(key, value) == instance
    assert normalized(key, value) == b'{"address":"10.0.0.7:80"}'
    drained = stored_instance(key, mark_draining(value))
    assert drained is not None
    assert (drained.address, drained.draining) == ("10.0.0.7:80", True)
    assert clear_draining(mark_draining(value)) == text.encode()
