"""A registration that passes a manual drain on to the one after its program's restart."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from kvstore.client import Instance, Item, KvError, Registration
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
        request = RangeRequest(self.key.encode())
        with suppress(KvError):
            for each in run(self._transport.invoke(calls.RANGE, request, seconds=READ_SECONDS)).kvs:
                self._note(item_of(each))

    def _note(self, stored: Item) -> None:
        instance = Instance.of(stored)
        # The drain before a restart overwrites the mark, but does not undo it.
        is_marked = self.has_manual_drain or MARK in instance.metadata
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
