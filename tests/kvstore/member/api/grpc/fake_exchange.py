"""A fake gRPC client stream."""

import asyncio
from typing import Any

from kvstore.member.api.grpc.encode import encode
from kvstore.types.calls import CALLS
from tests.kvstore.member.api.grpc import oracle

ROWS = {row.rpc: row for row in CALLS}


class FakeExchange:
    """A fake client stream whose sending and reading the test controls."""

    def __init__(self, *messages, ends=True):
        self.coming: asyncio.Queue[Any] = asyncio.Queue()
        for message in messages:
            self.say(message)
        if ends:
            self.coming.put_nowait(None)
        self.sent = []
        self.room = asyncio.Event()
        self.room.set()
        self.claimed = False
        self.rests = 0
        self.error = None
        self.task: Any = None

    @property
    def is_open(self):
        return self.error is None

    def end(self, error):
        self.error = error
        self.task.cancel()

    async def drain(self):
        await self.room.wait()

    def say(self, message):
        self.coming.put_nowait(encode(message) if not isinstance(message, bytes) else message)

    async def receive(self, shortcut=None):
        message = await self.coming.get()
        if isinstance(message, Exception):
            raise message
        return message

    async def send(self, messages):
        self.write(messages)
        await self.room.wait()

    async def claim(self, bytes_max, bytes_min=1):
        await self.room.wait()
        self.claimed = True
        return bytes_max

    def waive(self):
        self.claimed = False

    def write(self, messages):
        assert all(isinstance(message, bytes) for message in messages)
        self.sent += messages
        self.waive()

    def write_long(self, chunks):
        assert all(chunks), "an empty chunk would never be sent"
        self.write([b"".join(chunks)])

    def mark_idle(self):
        self.rests += 1

    def received(self, path):
        record = ROWS[path].response
        return [oracle.to_record(record, oracle.class_of(record).FromString(m)) for m in self.sent]
