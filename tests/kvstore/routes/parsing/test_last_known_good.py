"""Lookup of a document's last valid version."""

from kvstore.client import AsyncStore
from kvstore.routes.parsing.last_known_good import last_valid_value
from kvstore.testing import MemoryServer


async def write(db: AsyncStore, key: str, *values: str) -> None:
    for value in values:
        await db.put(key, value, force=True)


async def test_last_valid_version_is_found_in_the_history() -> None:
    key, valid, invalid = "gateway/routes/shop", "path: /a\nservice: shop", "path: /a\nservce: shop"
    with MemoryServer() as server:
        async with server.aconnect() as db:
            await write(db, key, invalid, valid + " ", valid, invalid, invalid)
            assert await last_valid_value(db, key.encode()) == valid.encode()
            await db.delete(key)
            assert await last_valid_value(db, key.encode()) is None
            # Versions from before a deletion are not used.
            await write(db, key, invalid)
            assert await last_valid_value(db, key.encode()) is None
