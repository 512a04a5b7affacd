"""Helpers that exhaust a member's quota or disk, or corrupt its state."""

import asyncio
from typing import Any

import pytest

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.types import PutRequest
from tests.support.host import Host

QUOTA = 100_000
QUOTAS = {"quota_backend_bytes": QUOTA}
LARGE = bytes(10_000)
CHECKED = {"corrupt_check_time_ms": 1000}
VALUE = bytes(4000)
PUTS_MAX = 100


async def fill_quota(host: Host) -> None:
    """Write until the quota is exceeded."""
    for number in range(20):
        responded = host.begin("put", t.PutRequest(b"k%02d" % number, LARGE))
        await asyncio.wait([responded])
        if responded.exception() is not None:
            assert responded.exception() == ErrorKind.NO_SPACE.error()
            return
    raise AssertionError("the quota holds nothing back")


def plant(host: Host) -> None:
    """Apply a put on this member only."""
    host.machine._put(PutRequest(b"planted", b"%d" % host.number))


async def fill_disk(host: Host, through: Host) -> None:
    """Take all free space from ``host``, and write until it notices."""
    host.disk.capacity_bytes = host.disk.used_bytes()
    for number in range(PUTS_MAX):
        if host.node.wal.disk_full:
            return
        await through.put(b"k%d" % number, VALUE)
        await asyncio.sleep(0.02)
    raise AssertionError("the disk never fills up")


async def error_of(call: Any) -> KvError:
    with pytest.raises(KvError) as raised:
        await call
    return raised.value
