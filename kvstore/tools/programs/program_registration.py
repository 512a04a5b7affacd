"""A registration that passes a manual drain on to the one after its program's restart."""

from contextlib import suppress
from typing import Final

from kvstore.client import Instance, Item, KvError, Registration
from kvstore.client.discovery.drain import last_version
from kvstore.client.lowlevel import run
from kvstore.client.models import item_of
from kvstore.types import RangeRequest, calls
from kvstore.types.service_drain import mark_draining
from kvstore.types.service_instance import MARK

READ_SECONDS: Final = 2.0
"""The time limit for reading the key, which leaves time to deregister at another member."""


class ProgramRegistration(Registration):
    """Follows ``service drain`` and its undoing, because the key does not outlast a restart."""

    has_manual_drain = False
    """As last seen. Set it before the block to register the instance as drained."""

    def read_drain(self) -> None:
        """Update ``has_manual_drain``, which otherwise lags by up to one heartbeat."""
        with suppress(KvError):
            if stored := run(self._read_last_version()):
                self._note(stored)

    async def _read_last_version(self) -> Item | None:
        transport, key = self._transport, self.key.encode()
        response = await transport.invoke(calls.RANGE, RangeRequest(key), seconds=READ_SECONDS)
        if response.kvs:
            return item_of(response.kvs[0])
        return await last_version(transport, key, self._revision_seen, READ_SECONDS)

    def _note(self, stored: Item) -> None:
        instance = Instance.of(stored)
        # The drain before a restart overwrites the mark, but does not undo it.
        is_own_write = stored.value == self.value and stored.lease in (self.id, self._lease_seen)
        is_marked = MARK in instance.metadata or (self.has_manual_drain and is_own_write)
        self.has_manual_drain = instance.draining and is_marked

    def _restored(self, stored: Item | None) -> bytes:
        if stored is not None:
            self._note(stored)
        return super()._restored(stored)

    async def _establish(self) -> None:
        if self.id or not self.has_manual_drain:
            await super()._establish()
            return
        # Only the first write uses this value, so that the drain can be undone.
        own = self.value
        self.value = self._drained = mark_draining(own)
        try:
            await super()._establish()
        finally:
            self.value = own
