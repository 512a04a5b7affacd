"""The stored form of a registration."""

from __future__ import annotations

from kvstore.client import Instance
from kvstore.gateway.discovery.instances import ServiceInstance, read_instance
from kvstore.testing import MemoryServer


def test_tcp_health_check_is_stored_in_a_form_that_older_gateways_accept() -> None:
    with MemoryServer() as server, server.connect() as db, db.register("db", "a:1", health="tcp"):
        assert db.instances("db") == [Instance(name="a:1", address="a:1", health="tcp")]
        (item,) = db.items("services/")
    assert item.value == b'{"address":"a:1","metadata":{"health_check":"tcp"}}'
    for value in (item.value, b'{"address":"a:1","health":"tcp"}'):
        instance = read_instance(item.key_bytes, value)
        assert isinstance(instance, ServiceInstance)
        assert instance.health == "tcp"
