"""The stored form of a registration."""

from typing import Any

import pytest

from kvstore.client import Instance
from kvstore.routes.services.instances import ServiceInstance, read_instance
from kvstore.testing import MemoryServer
from tests.e2e.cluster import free_ports


def test_tcp_health_check_is_stored_in_the_metadata() -> None:
    address = f"127.0.0.1:{free_ports(1)[0]}"
    with MemoryServer() as server, server.connect() as db, db.register("db", address, health="tcp"):
        assert db.instances("db") == [Instance(name=address, address=address, health="tcp")]
        (item,) = db.items("services/")
    assert item.value == b'{"address":"%b","metadata":{"health_check":"tcp"}}' % address.encode()
    for value in (item.value, b'{"address":"a:1","health":"tcp"}'):
        instance = read_instance(item.key_bytes, value)
        assert isinstance(instance, ServiceInstance)
        assert instance.health == "tcp"


@pytest.mark.parametrize(
    ("address", "details", "message"),
    [
        ("0.0.0.0:80", {}, "wildcard address"),
        ("0:80", {}, "wildcard address"),
        ("http://[::]:80", {}, "wildcard address"),
        ("[::ffff:0.0.0.0]:80", {}, "wildcard address"),
        ("10.0.0.256:80", {}, "not a valid host"),
        ("10.0.0.7", {}, "must be host:port"),
        ("http://a:1/api", {}, "must not have a path"),
        ("a:1", {"health": "healthz"}, "health must be a path"),
        ("a:1", {"protocol": "redis"}, "grpc or tcp"),
    ],
)
def test_registration_that_gateways_would_ignore_is_rejected(
    address: str, details: dict[str, Any], message: str
) -> None:
    with MemoryServer() as server, server.connect() as db, pytest.raises(ValueError, match=message):
        db.register("web", address, **details)
