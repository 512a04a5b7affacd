"""``put(ttl=)`` writes a key that expires."""

import pytest

from kvstore.client import Client, ConflictError

pytest_plugins = ["kvstore.testing.fixtures"]


async def test_key_expires_unless_it_is_written_again(kvstore_server):
    async with kvstore_server.aconnect() as db:
        await db.put("expires", "1", ttl=30)
        await db.put("extended", "1", ttl=30)
        await db.put("extended", "2", ttl=600)
        kvstore_server.advance(60)
        assert await db.get("expires") is None
        assert (await db.get("extended")).text == "2"


def test_conflict_or_invalid_ttl_leaves_no_lease(kvstore_server):
    with kvstore_server.connect() as db:
        db.put("key", "1")
        with pytest.raises(ConflictError):
            db.put("key", "2", if_revision=0, ttl=30)
        with pytest.raises(ValueError, match="positive integer"):
            db.put("key", "2", ttl=0)
        with db.lease(30) as lease, pytest.raises(ValueError, match="not both"):
            db.put("key", "2", ttl=30, lease=lease)
        assert Client.of(db.transport).lease_list().leases == []
        assert db.get("key").text == "1"
