"""Group commit for the reports that replace earlier ones.

After a shared change, every instance reports within seconds. With one command each, the log would
fall behind, and so would every read and renewal that waits for it. A writer has one transaction in
flight instead, and the reports that arrive in the meantime form the next one.
"""

import asyncio
from collections.abc import Callable
from typing import Final

import msgspec

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.rpc.context import Reply
from kvstore.member.rpc.records.rollouts import mod_revision
from kvstore.member.rpc.rollouts.transactions import put, unchanged
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.member.rpc.waiter import Tasks
from kvstore.store.apply import StateLimits
from kvstore.store.commands import Kind

BATCH_BYTES: Final = 64 * 1024
"""A transaction takes no further report once it has this size."""
BATCH_REPORTS_MAX: Final = StateLimits().watch_records_max
"""After a revision with more keys, every watcher would have to read the log."""
QUEUE_BYTES_MAX: Final = 16 * 1024 * 1024
DEFER_SECONDS_MAX: Final = 15.0
CHECK_SECONDS: Final = 0.1
REPLY_SECONDS_MAX: Final = 0.5
"""How long the sender of a report that may be deferred waits for a slow log."""


class _Update(msgspec.Struct):
    """A report's new value, which is written only while ``record`` is the key's latest version."""

    record: t.KeyValue
    value: bytes
    queued_at: float
    replies: list[Reply[bool]]

    @property
    def size_bytes(self) -> int:
        return len(self.record.key) + len(self.value)

    def reply(self, outcome: bool | KvError) -> None:
        replies, self.replies = self.replies, []
        for reply in replies:
            reply(outcome)


class ReportWriter:
    """A queue with the latest report of each instance.

    Args:
        should_defer: Returns whether other work goes first. Reports are then acknowledged before
            they are stored. If one is lost, its instance's next renewal stores it. With None,
            every sender waits for its write.
    """

    def __init__(
        self, access: SystemAccess, tasks: Tasks, should_defer: Callable[[], bool] | None = None
    ) -> None:
        self._access = access
        self._tasks = tasks
        self._should_defer = should_defer
        self._now = access.backend.loop.time
        self._queue: dict[bytes, _Update] = {}
        """The updates by key, oldest first. They stay here while they are in flight."""
        self._size_bytes = 0
        self._is_writing = False

    def has(self, key: bytes, value: bytes) -> bool:
        """Return whether a report is already queued or in flight."""
        return key in self._queue and self._queue[key].value == value

    def add(self, record: t.KeyValue, value: bytes, reply: Reply[bool]) -> None:
        """Replace a record's value. The reply is False if it has changed, or the queue is full."""
        if not self.has(record.key, value):
            self.discard(record.key)
            update = _Update(record, value, self._now(), [])
            if self._size_bytes + update.size_bytes > QUEUE_BYTES_MAX:
                reply(False)
                return
            self._queue[record.key] = update
            self._size_bytes += update.size_bytes
        update = self._queue[record.key]
        update.replies.append(reply)
        if self._is_deferring():
            update.reply(True)
        elif self._should_defer is not None:
            self._access.backend.loop.call_later(REPLY_SECONDS_MAX, update.reply, True)
        if not self._is_writing:
            self._is_writing = True
            self._tasks.start(self._write_all(), lambda _: None)

    def discard(self, key: bytes) -> None:
        """Drop an instance's queued report, because a later one supersedes it."""
        if (update := self._queue.get(key)) is not None:
            self._finish(update, outcome=True)

    def _is_deferring(self) -> bool:
        return self._should_defer is not None and self._should_defer()

    def _finish(self, update: _Update, *, outcome: bool | KvError) -> None:
        if self._queue.get(update.record.key) is update:
            del self._queue[update.record.key]
            self._size_bytes -= update.size_bytes
        update.reply(outcome)

    async def _write_all(self) -> None:
        try:
            while oldest := next(iter(self._queue.values()), None):
                if self._now() < oldest.queued_at + DEFER_SECONDS_MAX and self._is_deferring():
                    await asyncio.sleep(CHECK_SECONDS)
                else:
                    await self._write(self._next_batch())
        except KvError as error:
            # The others must not wait for one timeout after another.
            for update in list(self._queue.values()):
                self._finish(update, outcome=error)
        finally:
            self._is_writing = False

    def _next_batch(self) -> list[_Update]:
        """Return the oldest updates, and finish those that another write has overtaken."""
        store = self._access.store
        batch: list[_Update] = []
        overtaken, size_bytes = [], 0
        for key, update in self._queue.items():
            if size_bytes >= BATCH_BYTES or len(batch) >= BATCH_REPORTS_MAX:
                break
            if mod_revision(store, key) == update.record.mod_revision:
                batch.append(update)
                size_bytes += update.size_bytes
            else:
                overtaken.append(update)
        for update in overtaken:
            # The instance may have sent the same report to another member.
            current = store.get(update.record.key)
            self._finish(update, outcome=current is not None and current.value == update.value)
        return batch

    async def _write(self, batch: list[_Update]) -> None:
        """Store some updates. If one has been overtaken, they all stay in the queue."""
        txn = t.TxnRequest(
            [unchanged(each.record.key, each.record.mod_revision) for each in batch],
            [put(each.record.key, each.value, each.record.lease) for each in batch],
        )
        if batch and (await self._access.propose(Kind.TXN, txn)).succeeded:
            for update in batch:
                self._finish(update, outcome=True)
