"""The cache of the addresses of instances' host names."""

from __future__ import annotations

import asyncio
from contextlib import closing
from unittest.mock import Mock

import pytest

from kvstore.gateway.discovery import host_addresses
from kvstore.gateway.discovery.host_addresses import STALE_SECONDS, HostAddresses

OLD, NEW = (bytes([10, 0, 0, 1]),), (bytes([10, 0, 0, 2]),)


async def settled(hosts: HostAddresses, host: str) -> tuple[bytes, ...]:
    hosts.get(host)
    await asyncio.wait(hosts.take_missing())
    return hosts.get(host)


async def test_addresses_survive_a_resolver_outage_but_not_a_removal(caplog):
    clock, lookup = Mock(return_value=0), Mock(side_effect=[OLD, OSError(), NEW, ()])
    with closing(HostAddresses(lookup, clock)) as hosts:
        for expected in (OLD, OLD, NEW, ()):
            assert not caplog.text
            assert await settled(hosts, "db.test") == expected
            clock.return_value += STALE_SECONDS
    assert "cannot resolve the instance host db.test" in caplog.text


async def test_expired_addresses_are_refreshed_without_waiting():
    clock, lookup = Mock(return_value=0), Mock(side_effect=[OLD, NEW])
    with closing(HostAddresses(lookup, clock)) as hosts:
        await settled(hosts, "db.test")
        clock.return_value = 5
        assert (hosts.get("db.test"), hosts.take_missing()) == (OLD, set())
        clock.return_value = STALE_SECONDS
        assert await settled(hosts, "db.test") == NEW
    assert lookup.call_count == 2


async def test_oldest_host_is_forgotten(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(host_addresses, "HOSTS_MAX", 2)
    with closing(HostAddresses(lambda _: OLD, lambda: 0)) as hosts:
        for host in "abc":
            await settled(hosts, host)
        assert [hosts.get(host) for host in "abc"] == [(), OLD, OLD]
